//! Populates a data directory before a node's first start.
//!
//! The marker is written last, so no node can start from a partially populated directory. The `FILLING` file
//! flags an unfinished attempt, which the next attempt discards.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::dir_lock::{DirLock, create_dir, sync_dir};
use rs_registry_support::ownership::explain_denial;

use super::{Marker, MarkerError, reject_unknown_files, restrict_access};

const IN_PROGRESS_FILE: &str = "FILLING";
/// The subdirectories that provisioning populates.
const PROVISIONED_DIRS: [&str; 2] = ["log", "snapshot"];

/// A locked directory that is being populated and does not belong to a node yet.
pub struct Provisioning<'a> {
    dir: &'a Path,
    _lock: DirLock,
}

/// Locks a directory that is empty or left over from an interrupted attempt, creating it if necessary. A
/// rejected directory is left unmodified.
pub fn provision(dir: &Path) -> Result<Provisioning<'_>, MarkerError> {
    create_dir(dir)?;
    ensure_unused(dir)?;
    let lock = DirLock::acquire(dir)?;
    // Check again: another process may have populated the directory before we took the lock.
    ensure_unused(dir)?;
    restrict_access(dir);
    let provisioning = Provisioning { dir, _lock: lock };
    provisioning.begin().map_err(|cause| MarkerError::Io {
        action: "cannot write to",
        path: dir.into(),
        cause: explain_denial(cause, dir),
    })?;
    Ok(provisioning)
}

impl Provisioning<'_> {
    /// Removes the files of an earlier attempt. Writes `FILLING` first in case this one is interrupted too.
    fn begin(&self) -> io::Result<()> {
        File::create(self.dir.join(IN_PROGRESS_FILE))?.sync_all()?;
        sync_dir(self.dir)?;
        for name in PROVISIONED_DIRS {
            match fs::remove_dir_all(self.dir.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        sync_dir(self.dir)
    }

    /// Durably writes the marker, which allows the node to start. The caller must sync the contents first.
    pub fn finish(self, marker: &Marker) -> Result<(), MarkerError> {
        let failed = |cause| MarkerError::Io { action: "cannot finalize", path: self.dir.into(), cause };
        sync_dir(self.dir).map_err(failed)?;
        marker.write(self.dir)?;
        fs::remove_file(self.dir.join(IN_PROGRESS_FILE)).and_then(|()| sync_dir(self.dir)).map_err(failed)
    }
}

fn ensure_unused(dir: &Path) -> Result<(), MarkerError> {
    if let Some(Marker { node_id, cluster_id, .. }) = Marker::read(dir, StorageFormatRange::SUPPORTED)? {
        return Err(MarkerError::AlreadyInitialized { dir: dir.to_owned(), node_id, cluster_id });
    }
    let unreadable = |cause| MarkerError::Io {
        action: "cannot read data directory",
        path: dir.to_owned(),
        cause: explain_denial(cause, dir),
    };
    let is_interrupted = dir.join(IN_PROGRESS_FILE).try_exists().map_err(unreadable)?;
    let allowed: &[&str] =
        if is_interrupted { &[IN_PROGRESS_FILE, PROVISIONED_DIRS[0], PROVISIONED_DIRS[1]] } else { &[] };
    reject_unknown_files(dir, allowed)
}

#[cfg(test)]
mod tests {
    use rs_registry_support::dir_lock::DirError;

    use super::*;
    use crate::storage::marker::claim;

    fn dir() -> tempfile::TempDir {
        tempfile::tempdir().expect("create temp dir")
    }

    #[test]
    fn provisioned_dir_can_be_claimed_but_not_reprovisioned() {
        let dir = dir();
        let marker = Marker::new("new", 3);
        let provisioning = provision(dir.path()).expect("empty");
        fs::create_dir(dir.path().join("log")).expect("create dir");
        assert!(matches!(provision(dir.path()), Err(MarkerError::Dir(DirError::InUse { .. }))));
        provisioning.finish(&marker).expect("marked");
        assert!(!dir.path().join(IN_PROGRESS_FILE).exists());
        claim(dir.path(), &marker, StorageFormatRange::SUPPORTED).expect("ours");
        let error = provision(dir.path()).err().expect("taken");
        assert!(matches!(error, MarkerError::AlreadyInitialized { node_id: 3, .. }), "{error}");
        assert!(dir.path().join("log").exists());
    }

    /// After an interruption at any step, no node can claim the directory and the next attempt starts clean.
    #[test]
    fn interrupted_attempt_is_unclaimable_and_restarts_clean() {
        for leftover in [&[][..], &["log"], &["log", "snapshot"]] {
            let dir = dir();
            drop(provision(dir.path()).expect("empty"));
            for name in leftover {
                fs::create_dir(dir.path().join(name)).expect("create dir");
                fs::write(dir.path().join(name).join("half"), name).expect("write file");
            }
            let marker = Marker::new("new", 3);
            let error = claim(dir.path(), &marker, StorageFormatRange::SUPPORTED).expect_err("unfinished");
            assert!(matches!(error, MarkerError::NotEmpty { .. }), "{error}");
            let provisioning = provision(dir.path()).expect("restart provisioning");
            assert!(leftover.iter().all(|name| !dir.path().join(name).exists()), "{leftover:?}");
            provisioning.finish(&marker).expect("marked");
            claim(dir.path(), &marker, StorageFormatRange::SUPPORTED).expect("ours");
        }
    }

    #[test]
    fn foreign_files_are_left_unmodified() {
        for leftover in ["log", IN_PROGRESS_FILE] {
            let dir = dir();
            fs::create_dir(dir.path().join(leftover)).expect("create dir");
            fs::write(dir.path().join("thesis.tex"), "").expect("write file");
            let error = provision(dir.path()).err().expect("foreign");
            assert!(matches!(error, MarkerError::NotEmpty { .. }), "{error}");
            assert_eq!(fs::read_dir(dir.path()).expect("read dir").count(), 2);
        }
    }
}
