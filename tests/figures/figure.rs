//! Shared benchmark helpers: settings, cluster startup, the report, and resource usage.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::str::FromStr;
use std::{env, fs};

use rs_registry_testkit::Cluster;
use tokio::runtime::Runtime;

pub struct BenchReport {
    name: &'static str,
    load_before: String,
    rows: Vec<String>,
}

impl BenchReport {
    pub fn new(name: &'static str) -> Self {
        Self { name, load_before: load_average(), rows: Vec::new() }
    }

    /// Adds a row to the report.
    pub fn row(&mut self, label: impl Display, value: impl Display) {
        self.rows.push(format!("  {label:<64} {value}"));
    }

    /// Prints the report in a single write, so that other output cannot interleave with it.
    pub fn print(self) {
        let flags = env::var("FIGURES_FLAGS").unwrap_or_default();
        let flags = if flags.is_empty() { "defaults" } else { &flags };
        println!(
            "\n{}: {flags}; load {} before, {} after\n{}\n",
            self.name,
            self.load_before,
            load_average(),
            self.rows.join("\n")
        );
    }
}

/// Starts three nodes with the flags in `FIGURES_FLAGS` and waits until they are ready.
pub fn cluster() -> Cluster {
    let flags = env::var("FIGURES_FLAGS").unwrap_or_default();
    let flags: Vec<&str> = flags.split_whitespace().collect();
    Cluster::start_with(3, &flags)
}

/// Parses an environment variable, or returns `default` if it is unset. Panics on an invalid value.
pub fn setting<T: FromStr>(name: &str, default: T) -> T {
    match env::var(name) {
        Ok(value) => value.parse().unwrap_or_else(|_| panic!("{name}={value} is not a valid number")),
        Err(_) => default,
    }
}

/// Creates the runtime for the clients, leaving the test thread free to start and kill nodes.
pub fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(1).enable_all();
    builder.build().unwrap_or_else(|error| panic!("cannot start a runtime for the clients: {error}"))
}

/// The resident set size of a process.
pub fn memory_mib(pid: u32) -> u64 {
    let path = format!("/proc/{pid}/status");
    let status = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = resident.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or_else(|| panic!("no resident size in {path}")) / 1024
}

/// The disk usage of a directory tree. Files deleted during the scan are skipped.
pub fn disk_mib(directory: &Path) -> u64 {
    fn bytes(directory: &Path) -> u64 {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let entry_bytes = |entry: fs::DirEntry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * 512,
            Err(_) => 0,
        };
        entries.map(entry_bytes).sum()
    }
    bytes(directory) >> 20
}

/// The one-minute load average. It is reported because other processes skew the results.
fn load_average() -> String {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_else(|_| "unknown".to_owned());
    load.split_whitespace().next().unwrap_or("unknown").to_owned()
}
