//! Copies and deletes a node's files other than its log, such as snapshots. The persisted state is excluded,
//! because it is never synced while the process runs.

use std::fs;
use std::path::Path;

/// Prefix of the persisted state directories. A node that lost its state restarts with a new directory.
pub const STATE: &str = "state-";

pub fn empty(dir: &Path) {
    for path in kept_in(dir) {
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap_or_else(|error| panic!("{}: {error}", to.display()));
    for path in kept_in(from) {
        let copy = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            self::copy(&path, &copy);
        } else {
            fs::copy(&path, &copy).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
    }
}

fn kept_in(dir: &Path) -> impl Iterator<Item = std::path::PathBuf> {
    let files = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let files = files.map(|file| file.expect("a directory entry"));
    files.filter(|file| !file.file_name().to_string_lossy().starts_with(STATE)).map(|file| file.path())
}
