//! Populates a data directory before a node's first start.
//!
//! The marker is written last, so no node can start from a partially populated directory. The `FILLING` file
//! flags an unfinished attempt, which the next attempt discards.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rs_registry_core::cluster::StorageFormats;
use rs_registry_support::dir_lock::{DirLock, create_dir, sync_dir};

use super::{Marker, MarkerError, refuse_foreign};

const FILLING_NAME: &str = "FILLING";
/// The subdirectories that provisioning populates.
const FILLED: [&str; 2] = ["log", "snapshot"];

/// A locked directory that is being populated and does not belong to a node yet.
pub struct Provisioning<'a> {
    dir: &'a Path,
    _lock: DirLock,
}

/// Locks a directory that is empty or left over from an interrupted attempt, creating it if necessary. A
/// rejected directory is left unmodified.
pub fn provision(dir: &Path) -> Result<Provisioning<'_>, MarkerError> {
    create_dir(dir)?;
    refuse_used(dir)?;
    let lock = DirLock::acquire(dir)?;
    // Check again: another process may have populated the directory before we took the lock.
    refuse_used(dir)?;
    let provisioning = Provisioning { dir, _lock: lock };
    provisioning.begin().map_err(|cause| MarkerError::Io {
        action: "cannot write to",
        path: dir.into(),
        cause,
    })?;
    Ok(provisioning)
}

impl Provisioning<'_> {
    /// Removes the files of an earlier attempt. Writes `FILLING` first in case this one is interrupted too.
    fn begin(&self) -> io::Result<()> {
        File::create(self.dir.join(FILLING_NAME))?.sync_all()?;
        sync_dir(self.dir)?;
        for name in FILLED {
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
        fs::remove_file(self.dir.join(FILLING_NAME)).and_then(|()| sync_dir(self.dir)).map_err(failed)
    }
}

fn refuse_used(dir: &Path) -> Result<(), MarkerError> {
    if let Some(Marker { node_id, cluster_id, .. }) = Marker::read(dir, StorageFormats::THIS)? {
        return Err(MarkerError::Taken { dir: dir.to_owned(), node_id, cluster_id });
    }
    let unreadable =
        |cause| MarkerError::Io { action: "cannot read data directory", path: dir.to_owned(), cause };
    let is_interrupted = dir.join(FILLING_NAME).try_exists().map_err(unreadable)?;
    let ours: &[&str] = if is_interrupted { &[FILLING_NAME, FILLED[0], FILLED[1]] } else { &[] };
    refuse_foreign(dir, ours)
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
    fn a_filled_directory_is_the_nodes_and_is_not_filled_again() {
        let dir = dir();
        let ours = Marker::new("new", 3);
        let provisioning = provision(dir.path()).expect("empty");
        fs::create_dir(dir.path().join("log")).expect("create dir");
        assert!(matches!(provision(dir.path()), Err(MarkerError::Dir(DirError::InUse { .. }))));
        provisioning.finish(&ours).expect("marked");
        assert!(!dir.path().join(FILLING_NAME).exists());
        claim(dir.path(), &ours, StorageFormats::THIS).expect("ours");
        let error = provision(dir.path()).err().expect("taken");
        assert!(matches!(error, MarkerError::Taken { node_id: 3, .. }), "{error}");
        assert!(dir.path().join("log").exists());
    }

    /// Wherever an attempt is interrupted, no node accepts its leftovers and the next attempt starts clean.
    #[test]
    fn what_was_interrupted_is_no_nodes_and_is_begun_anew() {
        for left in [&[][..], &["log"], &["log", "snapshot"]] {
            let dir = dir();
            drop(provision(dir.path()).expect("empty"));
            for name in left {
                fs::create_dir(dir.path().join(name)).expect("create dir");
                fs::write(dir.path().join(name).join("half"), name).expect("write file");
            }
            let ours = Marker::new("new", 3);
            let error = claim(dir.path(), &ours, StorageFormats::THIS).expect_err("unfinished");
            assert!(matches!(error, MarkerError::Foreign { .. }), "{error}");
            let provisioning = provision(dir.path()).expect("restart provisioning");
            assert!(left.iter().all(|name| !dir.path().join(name).exists()), "{left:?}");
            provisioning.finish(&ours).expect("marked");
            claim(dir.path(), &ours, StorageFormats::THIS).expect("ours");
        }
    }

    #[test]
    fn what_is_not_ours_is_left_as_it_is() {
        for left in ["log", FILLING_NAME] {
            let dir = dir();
            fs::create_dir(dir.path().join(left)).expect("create dir");
            fs::write(dir.path().join("thesis.tex"), "").expect("write file");
            let error = provision(dir.path()).err().expect("foreign");
            assert!(matches!(error, MarkerError::Foreign { .. }), "{error}");
            assert_eq!(fs::read_dir(dir.path()).expect("read dir").count(), 2);
        }
    }
}
