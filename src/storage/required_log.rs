//! Records how far the log of a node that has lost state must reach before the node is intact again.
//!
//! A stale or partly rebuilt log looks like any other, so a restart would otherwise hide the loss. The file is
//! never removed: it has no effect once the log reaches the recorded entry, including after a recovery, which
//! raises the term.

use std::io;
use std::path::Path;

use rs_registry_support::input::{MAX_FILE_BYTES, read_file};
use serde::{Deserialize, Serialize};

use super::atomic_file;

const FILE_NAME: &str = "required-log";

/// The last log entry that the node may have acknowledged before it lost state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequiredLog {
    pub term: u64,
    pub index: u64,
}

impl RequiredLog {
    /// Returns `None` if the node has never lost state. Blocks.
    pub fn read(data_dir: &Path) -> io::Result<Option<Self>> {
        match read_file(&data_dir.join(FILE_NAME), MAX_FILE_BYTES) {
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Durably replaces the previous record. Blocks.
    pub fn write(self, data_dir: &Path) -> io::Result<()> {
        atomic_file::replace(data_dir, FILE_NAME, &serde_json::to_vec(&self)?)
    }
}
