//! Quarantines state that has diverged from the other replicas. It is flagged immediately and moved aside on
//! the next start.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use rs_registry_support::dir_lock::sync_dir;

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
