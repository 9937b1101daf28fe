//! Backs up a data directory before recovery modifies it, so that the operator can roll back.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rs_registry_support::dir_lock::sync_dir;

/// The entries that a node needs in order to start. Everything else is derived from them.
const REQUIRED_ENTRIES: [&str; 3] = ["MARKER", "log", "snapshot"];

/// Durably copies the data to the subdirectory `name`. The copy is renamed into position when complete, so
/// an existing one is reused.
pub(crate) fn create_backup(dir: &Path, name: &str) -> io::Result<PathBuf> {
    let backup_dir = dir.join(name);
    if backup_dir.exists() {
        return Ok(backup_dir);
    }
    let temp_dir = dir.join(format!("{name}.incomplete"));
    if temp_dir.exists() {
        fs::remove_dir_all(&temp_dir)?;
    }
    fs::create_dir(&temp_dir)?;
    for entry in REQUIRED_ENTRIES {
        copy_recursively(&dir.join(entry), &temp_dir.join(entry))?;
    }
    sync_dir(&temp_dir)?;
    fs::rename(&temp_dir, &backup_dir)?;
    sync_dir(dir)?;
    Ok(backup_dir)
}

fn copy_recursively(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        fs::copy(from, to)?;
        return File::open(to)?.sync_all();
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy_recursively(&entry.path(), &to.join(entry.file_name()))?;
    }
    sync_dir(to)
}
