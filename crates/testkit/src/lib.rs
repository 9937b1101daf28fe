//! Shared test harness: [`Cluster`] and [`Node`] run real server processes, [`Request`] sends raw HTTP
//! requests, and [`until`] polls for a condition.
//!
//! The Rust items of this crate are internal and may change in any release.

mod build_output;
pub mod certificates;
mod cluster;
mod commands;
mod connection;
mod deadline;
mod directory;
mod document;
mod http;
mod many_readers;
mod node;
mod ports;
mod process;
mod registry;
mod samples;
mod stream;
pub mod test_ca;
pub mod users;

pub use cluster::Cluster;
pub use commands::{run, run_err, run_ok};
pub use connection::{Connection, exchange};
pub use deadline::{until, until_within};
pub use directory::TestDir;
pub use document::Document;
pub use http::{Credentials, Request, Response};
pub use many_readers::ManyReaders;
pub use node::{ClusterView, Node, NodeBinary, NodeSpec, RELEASED, SERVER};
pub use ports::{free_addr, free_addr_at};
pub use process::{cpu_time, resident_kib};
pub use registry::{Applications, applications};
pub use samples::MetricSamples;
pub use stream::retry_on_eintr;
