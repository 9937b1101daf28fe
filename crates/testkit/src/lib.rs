//! Shared test harness: [`Cluster`] and [`Node`] run real server processes, [`Request`] sends raw HTTP
//! requests, and [`until`] polls for a condition.
//!
//! The Rust items of this crate are internal and may change in any release.

// Only its features are needed.
use rs_registry_workspace_hack as _;

mod acknowledged;
// A feature of the core crate would make Cargo compile the server a second time for its tests.
#[path = "../../core/src/registry/arbitrary.rs"]
pub mod arbitrary;
mod clients;
mod cluster;
pub mod dev;
mod faketime;
pub mod golden;
mod http;
mod http2;
mod liveness;
pub mod night;
mod node;
pub mod normalize;
mod ports;
mod probes;
mod process;
mod registry;
mod safety;
pub mod steps;
pub mod test_ca;
mod test_dir;
pub mod test_issuer;
pub mod users;
pub mod webhook;

pub use arbitrary::search_size;
pub use clients::{ClientResponse, FailoverClient, Operation, OperationLoad, ReaderPool, client_runtime};
pub use cluster::Cluster;
pub use http::{Connection, Credentials, Request, Response, exchange, gzip, retry_on_eintr};
pub use http2::{Frame, FrameConnection};
pub use node::{
    ClusterView, Node, NodeBinary, NodeSpec, RELEASED, SERVER, ServerProcess, Timers, worker_threads,
};
pub use ports::{free_addr, free_addr_at, is_free, nextest_slot, own_subnet};
pub use probes::unconfined_probe_networks;
pub use process::{
    ChildProcess, StopOnDrop, cpu_time, env_value, peak_resident_kib, repository_root, resident_kib, run,
    run_err, run_ok, status_kib, until, until_within, wait_for_loopback,
};
pub use registry::{Applications, Document, MetricSamples, applications};
pub use test_dir::{TestDir, copy_dir};
