//! Copies and deletes a node's files other than its log, such as snapshots. The persisted state is excluded,
//! because it is never synced while the process runs.

use std::fs;
use std::path::Path;

/// Prefix of the persisted state directories. A node that lost its state restarts with a new directory.
pub const STATE_DIR_PREFIX: &str = "state-";

pub fn clear(dir: &Path) {
    for path in durable_entries(dir) {
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap_or_else(|error| panic!("{}: {error}", to.display()));
    for path in durable_entries(from) {
        let copy = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            self::copy(&path, &copy);
        } else {
            fs::copy(&path, &copy).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
    }
}

fn durable_entries(dir: &Path) -> impl Iterator<Item = std::path::PathBuf> {
    let files = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let files = files.map(|file| file.expect("a directory entry"));
    files
        .filter(|file| !file.file_name().to_string_lossy().starts_with(STATE_DIR_PREFIX))
        .map(|file| file.path())
}
