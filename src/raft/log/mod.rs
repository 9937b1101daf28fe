//! The Raft log on disk.
//!
//! `store` implements openraft's storage traits, `contents` indexes the log, and `record` defines the record
//! format. `writer` appends records to the `active_segment` and reports when they are durable. `torn_tail`
//! repairs the end of the log after a crash.

mod active_segment;
mod contents;
mod error;
mod files;
mod record;
mod store;
mod torn_tail;
mod writer;

pub use error::LogError;
pub use store::{LOG_FILE_BYTES, LogStore, NodeLog};
