//! Records that this node is running without a quorum, for its next process.
//!
//! The file is only a hint: if it is missing, stale or corrupt, a restart counts as a stop. No failure is therefore
//! fatal, and the file is not synced, which could delay the votes that end the quorum loss.

use std::path::Path;
use std::{fs, io};

use rs_registry_support::input::{MAX_FILE_BYTES, read_file};
use rs_registry_support::runtime::blocking;
use serde::{Deserialize, Serialize};

const FILE_NAME: &str = "quorum-loss";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QuorumLossRecord {
    /// In wall clock time.
    pub written_ms: i64,
    /// How long the node has run during this loss, in all of its processes.
    pub uptime_ms: u64,
    /// The total time between those processes.
    pub downtime_ms: u64,
}

impl QuorumLossRecord {
    pub(crate) async fn read(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(FILE_NAME);
        let bytes = blocking(move || read_file(&path, MAX_FILE_BYTES)).await??;
        Ok(serde_json::from_slice(&bytes)?)
    }

    /// A process that is killed meanwhile leaves the previous record.
    pub(crate) async fn write(self, data_dir: &Path) -> io::Result<()> {
        let path = data_dir.join(FILE_NAME);
        blocking(move || {
            let temporary = path.with_extension("tmp");
            fs::write(&temporary, serde_json::to_vec(&self)?)?;
            fs::rename(&temporary, &path)
        })
        .await?
    }

    pub(crate) async fn remove(data_dir: &Path) -> io::Result<()> {
        let path = data_dir.join(FILE_NAME);
        match blocking(move || fs::remove_file(path)).await? {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}
