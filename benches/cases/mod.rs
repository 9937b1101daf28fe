//! Benchmark cases shared by `hot` (wall time) and `instructions` (instruction counts).

mod commands;
mod node;
mod service;
mod shown;

pub use commands::{batch, decode_registration, encode_renewal_request, registration, renewal};
pub use node::{BenchNode, Entry};
pub use service::SyntheticInstance;
pub use shown::{ViewFixture, app_fragment, xml_body};

/// Commands per log entry under load.
pub const BATCH_SIZE: usize = 64;

const INSTANCES_PER_APP: usize = 100;
