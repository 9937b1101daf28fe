//! Copies the registry of running Eureka servers into this cluster, once or continuously.
//!
//! A `source` reads one server's full registry or delta. `merge` compares all sources with this cluster
//! and produces tasks. The `writer` sends them to a node as Eureka peer replication batches. `once`
//! runs a single pass, and `follow` repeats it, with `ownership` for the instances that have moved.
//!
//! A dry run also accepts a saved dump, and runs the
//! pre-migration `check` instead of writing. A bootstrapping node reads its [`InitialRegistry`] here too.

mod check;
mod compare;
mod follow;
mod initial_registry;
mod merge;
mod once;
mod ownership;
mod renewals;
mod source;
mod update_reader;
mod writer;

pub(crate) use check::check;
pub(crate) use compare::Comparison;
pub(crate) use follow::ContinuousImport;
pub use initial_registry::{InitialRegistry, StaleFileError};
pub(crate) use once::{Import, ImportError, SourceOutcome};
pub use source::instance_path;
pub(crate) use source::{CONNECT_TIMEOUT, Dump, Freshness, ImportSource, SERVICE_PATH};
pub(crate) use writer::{BatchWriter, NodeError, WriteError};
