//! Locates Cargo's output for the running test or benchmark.

use std::env;
use std::path::PathBuf;

/// `target/PROFILE`. Cargo puts test executables into its `deps` directory.
fn profile_dir() -> PathBuf {
    let executable = env::current_exe().expect("cannot locate the test executable");
    executable.ancestors().nth(2).expect("the test executable is in target/PROFILE/deps").to_owned()
}

pub(crate) fn target_dir() -> PathBuf {
    profile_dir().parent().expect("the profile directory is in the target directory").to_owned()
}

/// The server binary that Cargo built along with the test.
pub(crate) fn server_binary() -> String {
    profile_dir().join("rs-registry").to_string_lossy().into_owned()
}
