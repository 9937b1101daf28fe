//! Stores a node's baselines, so that it can judge the instances that died while it was stopped.
//!
//! The file is a sequence of little-endian 64-bit hashes. It is only a cache: without it, instances get new baselines
//! as they accept probes, and a corrupt entry matches no instance. It is therefore not synced.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::{fs, io};

use rs_registry_core::registry::{AppName, InstanceId};
use xxhash_rust::xxh3::Xxh3Default;

const FILE_NAME: &str = "probe-baselines";
const TEMPORARY_FILE_NAME: &str = "probe-baselines.tmp";

/// `address` is a socket address, or the URL of a health check.
pub(super) fn hash(app: &AppName, id: &InstanceId, address: impl Display) -> u64 {
    let mut hasher = Xxh3Default::new();
    for part in [app.as_str(), id.as_str(), &address.to_string()] {
        hasher.update(part.as_bytes());
        hasher.update(&[0]);
    }
    hasher.digest()
}

pub(super) fn read(data_dir: &Path) -> io::Result<BTreeSet<u64>> {
    let bytes = fs::read(data_dir.join(FILE_NAME))?;
    Ok(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
}

pub(super) fn write(data_dir: &Path, hashes: impl Iterator<Item = u64>) -> io::Result<()> {
    let bytes: Vec<u8> = hashes.flat_map(u64::to_le_bytes).collect();
    let temporary = data_dir.join(TEMPORARY_FILE_NAME);
    fs::write(&temporary, bytes)?;
    fs::rename(temporary, data_dir.join(FILE_NAME))
}
