//! Segment rotation when the process is out of file descriptors.

use std::env;
use std::fs::File;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::*;
use crate::storage::DiskPart;

const FILE_BYTES: usize = 4096;
/// Set in the child process that runs with a low descriptor limit.
const ALONE: &str = "LOG_WITH_FEW_FILES";
const TEST: &str = concat!(module_path!(), "::rotation_is_deferred_without_file_descriptors");

/// The descriptor limit is process-wide, so this test re-executes itself in a child process.
#[test]
fn the_log_goes_on_in_its_last_file_until_there_is_a_next() {
    if env::var_os(ALONE).is_some() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        return runtime.block_on(without_files());
    }
    let test = env::current_exe().unwrap();
    // Test names do not include the crate name.
    let (_, name) = TEST.split_once("::").unwrap();
    let output = Command::new(test).args(["--exact", name, "--nocapture"]).env(ALONE, "1").output().unwrap();
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && told.contains("1 passed"), "{output:?}");
}

async fn without_files() {
    const ENTRY_BYTES: usize = 1000;
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(dir.path(), FILE_BYTES, StorageFormats::THIS, &Metrics::default()).unwrap();
    append(&mut log, (1..=20).map(|index| entry(1, index, ENTRY_BYTES))).await;
    let before = files(dir.path()).len();

    setrlimit(Resource::Nofile, Rlimit { current: Some(64), ..getrlimit(Resource::Nofile) }).unwrap();
    let taken: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    append(&mut log, (21..=60).map(|index| entry(1, index, ENTRY_BYTES))).await;
    log.save_vote(&vote(2, true)).await.unwrap();
    assert!(File::open("/dev/null").is_err(), "file descriptors are not exhausted");
    log.purge(log_id(1, 10)).await.unwrap();
    settle(&log).await;
    assert_eq!(log.failures().reason(DiskPart::Log), None);

    drop(taken);
    let left = files(dir.path()).len();
    assert!(left < before, "{left} of {before} files are left");
    append(&mut log, (61..=70).map(|index| entry(2, index, ENTRY_BYTES))).await;
    assert!(files(dir.path()).len() > left, "the log did not rotate");
    let expected = contents(&mut log).await;
    assert_eq!(expected.entries.len(), 60);
    drop(log);
    assert_eq!(contents(&mut open(dir.path()).unwrap()).await, expected);
}
