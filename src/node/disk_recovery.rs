//! Decides when a node restarts itself after a full disk. Neither Raft nor sled can resume after a failed write.
//!
//! A node without its log is out of the cluster, so it restarts as soon as it can. A node without its state store
//! still serves. It restarts only once the store is likely to fit, and not together with its peers.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use rs_registry_support::runtime::blocking;
use tokio::time::sleep;

use crate::config::Config;
use crate::raft::{Consensus, LOG_FILE_BYTES};
use crate::storage::DiskPart;

/// Enough for a restart and for further log segments.
const MIN_FREE_BYTES: u64 = 4 * LOG_FILE_BYTES as u64;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Nodes that share a volume get their space back at the same moment.
const RESTART_STAGGER: Duration = Duration::from_secs(5);

/// Resolves once the log has failed on a full disk, and the disk has space again.
pub(super) async fn log_can_recover(config: &Config, consensus: Consensus) {
    loop {
        sleep(POLL_INTERVAL).await;
        if can_recover(config, &consensus, DiskPart::Log).await {
            return;
        }
    }
}

/// Resolves once the state store has failed for lack of a resource, and it is this node's turn to restart.
pub(super) async fn state_can_recover(config: &Config, consensus: Consensus) {
    loop {
        sleep(POLL_INTERVAL).await;
        if !can_recover(config, &consensus, DiskPart::State).await {
            continue;
        }
        // The next flush may succeed without a restart.
        sleep(Duration::from_millis(config.state_flush_interval_ms)).await;
        let rank = consensus.status().nodes.range(..config.node_id).count();
        sleep(RESTART_STAGGER * rank as u32).await;
        if can_recover(config, &consensus, DiskPart::State).await {
            return;
        }
    }
}

async fn can_recover(config: &Config, consensus: &Consensus, part: DiskPart) -> bool {
    if !consensus.has_transient_failure(part) {
        return false;
    }
    let dir = config.data_dir.join(part.as_str());
    let result = blocking(move || check_space(&dir, part)).await.flatten();
    if let Err(error) = &result {
        tracing::debug!(%error, part = part.as_str(), "the disk is still full");
    }
    result.is_ok()
}

fn check_space(dir: &Path, part: DiskPart) -> io::Result<()> {
    if part == DiskPart::Log {
        return write_probe(dir, MIN_FREE_BYTES);
    }
    // The store writes a new image before it removes the previous one.
    let required_bytes = MIN_FREE_BYTES + directory_bytes(dir)?;
    // The probe itself must not take the last space from the log.
    let volume = rustix::fs::statvfs(dir)?;
    if volume.f_bavail.saturating_mul(volume.f_frsize) < required_bytes + MIN_FREE_BYTES {
        return Err(io::ErrorKind::StorageFull.into());
    }
    write_probe(dir, required_bytes)
}

/// Only a write shows quotas and file size limits. Random bytes take up space even with compression.
fn write_probe(dir: &Path, bytes: u64) -> io::Result<()> {
    let file = tempfile::tempfile_in(dir)?;
    let mut chunk = vec![0_u8; LOG_FILE_BYTES];
    for offset in (0..bytes).step_by(chunk.len()) {
        rand::fill(&mut chunk[..]);
        file.write_all_at(&chunk, offset)?;
    }
    file.sync_data()
}

fn directory_bytes(dir: &Path) -> io::Result<u64> {
    let mut total = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        total += if metadata.is_dir() { directory_bytes(&entry.path())? } else { metadata.len() };
    }
    Ok(total)
}
