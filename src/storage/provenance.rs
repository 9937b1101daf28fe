//! Tracks the state's provenance (computed locally or copied from a peer), and quarantines diverged state.
//!
//! A copy inherits any corruption from its source, so its hash is not independent evidence when replicas are
//! compared. Provenance is persisted because a restart does not make a copy independent.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use rs_registry_support::dir_lock::sync_dir;
use rs_registry_support::input::{MAX_FILE_BYTES, read_file};
use rs_registry_support::runtime::lock;
use serde::{Deserialize, Serialize};

use super::atomic_file;

const FILE_NAME: &str = "provenance";

/// The default describes a state that this node built by applying the whole log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// The log index of the snapshot that was copied, until other replicas confirm the state.
    copied_at: Option<u64>,
    /// The log index at which the last copy was confirmed. Earlier hashes may still reflect a corrupt source.
    confirmed_at: u64,
    /// State hash mismatches that no majority has resolved, as peer node ID to log index. Persisted because
    /// a restart drops the checkpoints that revealed them.
    pub disputes: BTreeMap<u64, u64>,
}

impl Provenance {
    /// The first log index at which this node's hashes count toward a majority; `None` for an unconfirmed copy.
    pub fn independent_from(&self) -> Option<u64> {
        self.copied_at.is_none().then_some(self.confirmed_at)
    }

    /// Records that another node's snapshot is about to replace the state.
    pub fn mark_copied(&mut self, index: u64) {
        self.copied_at = self.copied_at.max(Some(index));
        self.disputes.clear();
    }

    /// Records that other replicas confirmed the hash at `index`. An index before the copy refers to the state that
    /// the copy replaced, and is ignored.
    pub fn confirm(&mut self, index: u64) {
        if self.copied_at.take_if(|copied_at| *copied_at <= index).is_some() {
            self.confirmed_at = index;
        }
    }
}

/// A node's [`Provenance`] and the file that persists it. Clones share both.
#[derive(Debug, Clone)]
pub struct ProvenanceFile(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    current: Mutex<Provenance>,
    /// Locked for the duration of a write, so that readers of `current` never wait for the disk.
    on_disk: Mutex<Provenance>,
}

impl ProvenanceFile {
    /// Reads the file in `dir`. If it is corrupt, the state counts as an unconfirmed copy.
    pub fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE_NAME);
        let provenance = match read_file(&path, MAX_FILE_BYTES) {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                tracing::warn!(
                    %error,
                    path = %path.display(),
                    "provenance file is corrupt; treating the state as a copy"
                );
                Provenance { copied_at: Some(0), ..Provenance::default() }
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Provenance::default(),
            Err(error) => return Err(error),
        };
        let (current, on_disk) = (Mutex::new(provenance.clone()), Mutex::new(provenance));
        Ok(Self(Arc::new(Shared { dir: dir.to_owned(), current, on_disk })))
    }

    pub fn get(&self) -> Provenance {
        lock(&self.0.current).clone()
    }

    /// Applies `change` and syncs the result. Blocks. If the write fails, the change still takes effect in memory, and
    /// the next update retries the write.
    pub fn update(&self, change: impl FnOnce(&mut Provenance)) -> io::Result<()> {
        let mut on_disk = lock(&self.0.on_disk);
        change(&mut lock(&self.0.current));
        let current = self.get();
        if current == *on_disk {
            return Ok(());
        }
        atomic_file::replace(&self.0.dir, FILE_NAME, &serde_json::to_vec(&current)?)?;
        *on_disk = current;
        Ok(())
    }
}

const FLAG_FILE: &str = "DISTRUSTED";
/// The state files and the names that they are moved to for inspection.
const MOVED_FILES: [(&str, &str); 2] =
    [("state", "state.distrusted"), ("snapshot/current", "snapshot/distrusted")];

/// Durably flags the state in `data_dir` as diverged. The log and the vote remain in use.
pub fn quarantine(data_dir: &Path, reason: &str) -> io::Result<()> {
    let mut flag = File::create(data_dir.join(FLAG_FILE))?;
    writeln!(flag, "{reason}")?;
    flag.sync_all()?;
    sync_dir(data_dir)
}

/// Moves flagged state aside and returns whether there was any. Call this before opening the state. After a
/// failure, the next start retries.
pub fn move_quarantined(data_dir: &Path) -> io::Result<bool> {
    let flag = data_dir.join(FLAG_FILE);
    if !flag.try_exists()? {
        return Ok(false);
    }
    for (name, aside) in MOVED_FILES {
        let (path, aside) = (data_dir.join(name), data_dir.join(aside));
        if !path.try_exists()? {
            continue;
        }
        match fs::metadata(&aside) {
            Ok(previous) if previous.is_dir() => fs::remove_dir_all(&aside)?,
            Ok(_) => fs::remove_file(&aside)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        fs::rename(&path, &aside)?;
        sync_dir(path.parent().unwrap_or(data_dir))?;
    }
    // Remove the flag last, so that an interrupted move is retried.
    fs::remove_file(flag)?;
    sync_dir(data_dir)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_state_stays_unconfirmed_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let open = || ProvenanceFile::open(dir.path()).unwrap();
        assert_eq!(open().get().independent_from(), Some(0));
        open().update(|provenance| provenance.mark_copied(200)).unwrap();
        assert_eq!(open().get().independent_from(), None);
        open().update(|provenance| provenance.confirm(128)).unwrap();
        assert_eq!(open().get().independent_from(), None, "index 128 belongs to the replaced state");
        open().update(|provenance| provenance.confirm(256)).unwrap();
        open().update(|provenance| provenance.confirm(384)).unwrap();
        assert_eq!(open().get().independent_from(), Some(256));
    }

    #[test]
    fn corrupt_provenance_file_marks_state_as_copied() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE_NAME), "{\"copied").unwrap();
        assert_eq!(ProvenanceFile::open(dir.path()).unwrap().get().independent_from(), None);
    }

    fn data_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for name in ["state", "snapshot", "log"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        for name in ["state/db", "snapshot/current", "log/0"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        dir
    }

    #[test]
    fn unflagged_state_is_not_moved() {
        let dir = data_dir();
        assert!(!move_quarantined(dir.path()).unwrap());
        assert!(dir.path().join("state/db").exists() && dir.path().join("snapshot/current").exists());
    }

    #[test]
    fn flagged_state_is_moved_once_and_the_log_is_retained() {
        let dir = data_dir();
        for _ in 0..2 {
            quarantine(dir.path(), "diverged").unwrap();
            assert!(move_quarantined(dir.path()).unwrap());
            assert!(!move_quarantined(dir.path()).unwrap());
            for removed in ["state", "snapshot/current", FLAG_FILE] {
                assert!(!dir.path().join(removed).exists(), "{removed}");
            }
            for retained in ["state.distrusted/db", "snapshot/distrusted", "log/0"] {
                assert!(dir.path().join(retained).exists(), "{retained}");
            }
            // A second divergence replaces the previously quarantined state.
            fs::create_dir(dir.path().join("state")).unwrap();
            fs::write(dir.path().join("state/db"), "again").unwrap();
            fs::write(dir.path().join("snapshot/current"), "again").unwrap();
        }
    }

    #[test]
    fn interrupted_move_completes_on_the_next_start() {
        let dir = data_dir();
        quarantine(dir.path(), "diverged").unwrap();
        fs::rename(dir.path().join("state"), dir.path().join("state.distrusted")).unwrap();
        assert!(move_quarantined(dir.path()).unwrap());
        assert!(dir.path().join("state.distrusted/db").exists());
        assert!(!dir.path().join("snapshot/current").exists());
    }
}
