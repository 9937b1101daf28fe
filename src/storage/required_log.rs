//! Records how far the log of a node that has lost state must reach before the node is intact again.
//!
//! A stale or partly rebuilt log looks like any other, so a restart would otherwise hide the loss. The file is
//! never removed: it has no effect once the log reaches the recorded entry, including after a recovery, which
//! raises the term.

use std::io;
use std::path::{Path, PathBuf};

use rs_registry_support::input::{MAX_FILE_BYTES, read_file};
use rs_registry_support::runtime::blocking;
use serde::{Deserialize, Serialize};

use super::{atomic_file, fix_hint};

const FILE_NAME: &str = "required-log";

/// The node's admission barrier or, until it has one, an entry that proves the loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequiredLog {
    pub term: u64,
    pub index: u64,
}

/// Without this file, a node cannot know whether it may vote, so every failure is fatal.
#[derive(Debug, thiserror::Error)]
pub enum RequiredLogError {
    #[error("cannot {action} {}: {cause}; {}, then restart this node", path.display(), fix_hint(cause))]
    Io { action: &'static str, path: PathBuf, cause: io::Error },
    #[error("{} is corrupt ({cause}), so this node cannot verify that its log is complete", path.display())]
    Corrupt { path: PathBuf, cause: serde_json::Error },
}

impl RequiredLog {
    /// Returns `None` if the node has never lost state.
    pub async fn read(data_dir: &Path) -> Result<Option<Self>, RequiredLogError> {
        let path = data_dir.join(FILE_NAME);
        let file = path.clone();
        let bytes = match blocking(move || read_file(&file, MAX_FILE_BYTES)).await.flatten() {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(cause) => return Err(RequiredLogError::Io { action: "read", path, cause }),
        };
        serde_json::from_slice(&bytes).map(Some).map_err(|cause| RequiredLogError::Corrupt { path, cause })
    }

    /// Durably replaces the previous record.
    pub async fn write(self, data_dir: &Path) -> Result<(), RequiredLogError> {
        let dir = data_dir.to_owned();
        let written =
            blocking(move || atomic_file::replace(&dir, FILE_NAME, &serde_json::to_vec(&self)?)).await;
        let path = data_dir.join(FILE_NAME);
        written.flatten().map_err(|cause| RequiredLogError::Io { action: "write", path, cause })
    }
}
