//! Directories for a test's logs and data, which outlive the test only if it fails.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use crate::process::target_dir;

/// A directory that is deleted on drop, unless the test has failed.
pub struct TestDir {
    path: PathBuf,
}

impl TestDir {
    /// Creates `rs-test-*` in the system's temporary directory.
    pub fn temporary() -> Self {
        let dir = tempfile::TempDir::with_prefix("rs-test-")
            .unwrap_or_else(|error| panic!("cannot create a temporary directory: {error}"));
        Self { path: dir.keep() }
    }

    /// Creates an empty directory at `target/SUITE/NAME`. What an earlier failure left there moves to `NAME.1`, or to
    /// the next unused number.
    pub fn named(suite: &str, name: &str) -> Self {
        let parent = target_dir().join(suite);
        let path = parent.join(name);
        if path.exists() {
            let mut numbered = (1..).map(|number| parent.join(format!("{name}.{number}")));
            let unused = numbered.find(|path| !path.exists()).expect("an unused number");
            fs::rename(&path, unused).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
        fs::create_dir_all(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Self { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- retained: {}", self.path.display());
        } else if let Err(error) = fs::remove_dir_all(&self.path) {
            eprintln!("{} cannot be deleted: {error}", self.path.display());
        }
    }
}

pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("create directory");
    for entry in fs::read_dir(from).expect("read directory") {
        let entry = entry.expect("directory entry");
        if entry.file_type().expect("file type").is_dir() {
            copy_dir(&entry.path(), &to.join(entry.file_name()))
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).expect("copy file");
        }
    }
}
