//! Raft log errors.

use std::io;
use std::path::PathBuf;

use rs_registry_core::cluster::FormatError;

use crate::storage::fix_hint;

/// A failure that makes the log unusable. Each message includes a remedy.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(
        "the Raft log is corrupt: the record at byte {offset} of {} was synced but is unreadable ({reason}); \
         restart this node with an empty data_dir to recover its data from its peers",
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
