//! Backs up a data directory before recovery modifies it, so that the operator can roll back.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rs_registry_support::dir_lock::sync_dir;

/// The entries that a node needs in order to start. Everything else is derived from them.
const NEEDED: [&str; 3] = ["MARKER", "log", "snapshot"];

/// Durably copies the data to the subdirectory `name`. The copy is renamed into position when complete, so
/// an existing one is reused.
pub fn keep(dir: &Path, name: &str) -> io::Result<PathBuf> {
    let kept = dir.join(name);
    if kept.exists() {
        return Ok(kept);
    }
    let copying = dir.join(format!("{name}.incomplete"));
    if copying.exists() {
        fs::remove_dir_all(&copying)?;
    }
    fs::create_dir(&copying)?;
    for needed in NEEDED {
        copy(&dir.join(needed), &copying.join(needed))?;
    }
    sync_dir(&copying)?;
    fs::rename(&copying, &kept)?;
    sync_dir(dir)?;
    Ok(kept)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        fs::copy(from, to)?;
        return File::open(to)?.sync_all();
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    sync_dir(to)
}
