//! The Raft log on disk.
//!
//! `store` implements openraft's storage traits, `contents` indexes the log, and `record` defines the record
//! format. `writer` appends records to the active segment and reports when they are durable. `torn_tail`
//! repairs the end of the log after a crash.

mod contents;
mod files;
mod record;
mod store;
mod torn_tail;
mod writer;

use std::io;
use std::path::PathBuf;

use rs_registry_core::cluster::FormatError;
pub(super) use store::LogSegments;
pub use store::{LOG_FILE_BYTES, LogStore, NodeLog};

use crate::storage::fix_hint;

/// A failure that makes the log unusable. The remedy for corruption depends on the cluster, so `node` adds it.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(
        "the Raft log is corrupt: the record at byte {offset} of {} was synced but is unreadable ({reason})",
        file.display()
    )]
    Corrupt { file: PathBuf, offset: u64, reason: String },
    #[error(
        "cannot {action} Raft log path {}: {cause}; {}, then restart this node",
        path.display(), fix_hint(cause)
    )]
    Io { action: &'static str, path: PathBuf, cause: io::Error },
    #[error(
        "cannot open the Raft log in {}: {cause}; {}, then restart this node", dir.display(), fix_hint(cause)
    )]
    Open { dir: PathBuf, cause: io::Error },
    #[error("the Raft log in {}: {cause}", dir.display())]
    Format { dir: PathBuf, cause: FormatError },
}
