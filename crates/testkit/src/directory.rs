//! The directory for a cluster's logs and data.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use tempfile::TempDir;

/// A directory that is deleted on drop. `RetainedOnFailure` is left in place if the test failed.
pub enum TestDir {
    Temporary(TempDir),
    RetainedOnFailure(PathBuf),
}

impl TestDir {
    pub fn temporary() -> Self {
        Self::Temporary(
            tempfile::tempdir()
                .unwrap_or_else(|error| panic!("cannot create a temporary directory: {error}")),
        )
    }

    /// Creates an empty directory at `target/SUITE/NAME`.
    pub fn retained_on_failure(suite: &str, name: &str) -> Self {
        let target = crate::build_output::target_dir();
        let path = target.join(suite).join(name);
        if path.exists() {
            fs::remove_dir_all(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
        fs::create_dir_all(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Self::RetainedOnFailure(path)
    }

    pub fn path(&self) -> &Path {
        match self {
            Self::Temporary(dir) => dir.path(),
            Self::RetainedOnFailure(path) => path,
        }
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        if let Self::RetainedOnFailure(path) = self {
            if thread::panicking() {
                eprintln!("--- kept: {}", path.display());
            } else if let Err(error) = fs::remove_dir_all(&*path) {
                eprintln!("{} cannot be deleted: {error}", path.display());
            }
        }
    }
}
