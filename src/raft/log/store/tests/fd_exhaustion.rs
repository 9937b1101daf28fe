//! Segment rotation when the process is out of file descriptors.

use std::env;
use std::fs::File;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::*;
use crate::storage::DiskPart;

const FILE_BYTES: usize = 4096;
/// Set in the child process that runs with a low descriptor limit.
const CHILD_PROCESS_ENV: &str = "LOG_WITH_FEW_FILES";
const TEST_PATH: &str = concat!(module_path!(), "::rotation_is_deferred_without_file_descriptors");

/// The descriptor limit is process-wide, so this test re-executes itself in a child process.
#[test]
fn rotation_is_deferred_without_file_descriptors() {
    if env::var_os(CHILD_PROCESS_ENV).is_some() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        return runtime.block_on(run_without_descriptors());
    }
    let test = env::current_exe().unwrap();
    // Test names do not include the crate name.
    let (_, name) = TEST_PATH.split_once("::").unwrap();
    let output = Command::new(test)
        .args(["--exact", name, "--nocapture"])
        .env(CHILD_PROCESS_ENV, "1")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("1 passed"), "{output:?}");
}

async fn run_without_descriptors() {
    const ENTRY_BYTES: usize = 1000;
    let dir = tempfile::tempdir().unwrap();
    let mut log =
        LogStore::open(dir.path(), FILE_BYTES, StorageFormatRange::SUPPORTED, &Metrics::default()).unwrap();
    append(&mut log, (1..=20).map(|index| entry(1, index, ENTRY_BYTES))).await;
    let before = files(dir.path()).len();

    setrlimit(Resource::Nofile, Rlimit { current: Some(64), ..getrlimit(Resource::Nofile) }).unwrap();
    let held_descriptors: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    append(&mut log, (21..=60).map(|index| entry(1, index, ENTRY_BYTES))).await;
    log.save_vote(&vote(2, true)).await.unwrap();
    assert!(File::open("/dev/null").is_err(), "file descriptors are not exhausted");
    log.purge(log_id(1, 10)).await.unwrap();
    flush(&log).await;
    assert_eq!(log.failures().reason(DiskPart::Log), None);

    drop(held_descriptors);
    let remaining = files(dir.path()).len();
    assert!(remaining < before, "{remaining} of {before} files are left");
    append(&mut log, (61..=70).map(|index| entry(2, index, ENTRY_BYTES))).await;
    assert!(files(dir.path()).len() > remaining, "the log did not rotate");
    let expected = contents(&mut log).await;
    assert_eq!(expected.entries.len(), 60);
    drop(log);
    assert_eq!(contents(&mut open(dir.path()).unwrap()).await, expected);
}
