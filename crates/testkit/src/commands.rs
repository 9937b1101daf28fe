//! Runs `rs-registry` commands to completion.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::process::{Command, Output};

/// Runs a command that must succeed and returns its stdout.
pub fn run_ok(arguments: &[impl AsRef<OsStr> + Debug]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Runs a command that must exit with status 1 and returns its stderr.
pub fn run_err(arguments: &[impl AsRef<OsStr> + Debug]) -> String {
    let output = run(arguments);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8(output.stderr).expect("UTF-8")
}

/// Runs a command with all `RS_REGISTRY_*` variables removed from its environment.
pub fn run(arguments: &[impl AsRef<OsStr>]) -> Output {
    let mut command = Command::new(crate::build_output::server_binary());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("RS_REGISTRY_")) {
        command.env_remove(name);
    }
    command.args(arguments).output().expect("run command")
}
