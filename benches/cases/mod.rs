//! Benchmark cases shared by `hot` (wall time) and `instructions` (instruction counts).

mod commands;
mod node;
mod service;
mod shown;

pub use commands::{batch, command_of_renewal, register, registration, renewal};
pub use node::{Entry, Node};
pub use service::Service;
pub use shown::{Shown, app_fragment, xml_body};

/// Commands per log entry under load.
pub const BATCH: usize = 64;

const PER_APP: usize = 100;
