//! Runs a third-party process for the duration of a test.

use std::ffi::OsStr;
use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::{fs, thread};

use rs_registry_testkit::TestDir;

pub struct ExternalProcess {
    name: &'static str,
    child: Child,
    dir: TestDir,
}

impl ExternalProcess {
    /// Starts the process in a temporary directory, with `config` written to a file named `config`.
    pub fn start(name: &'static str, arguments: &[&str], config: &str) -> Self {
        let dir = TestDir::temporary();
        let log = File::create(dir.path().join("log")).expect("failed to create the log file");
        fs::write(dir.path().join("config"), config).expect("failed to write the config file");
        let mut command = Command::new(name);
        command.args(arguments.iter().map(OsStr::new)).current_dir(dir.path()).env("HOME", dir.path());
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("failed to clone the log")).stderr(log);
        let child = command.spawn().unwrap_or_else(|error| panic!("{name}: {error}; use tests/dns/run.sh"));
        Self { name, child, dir }
    }
}

impl Drop for ExternalProcess {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            eprintln!("--- {}:\n{log}", self.name);
        }
    }
}
