//! The timeline and the event lists.

use std::fs;
use std::path::PathBuf;

use rs_registry_testkit::{Cluster, Document, night, run_ok};

use super::{STABLE_LEADER_FLAGS, register_services, run_browser_script, script_params};

/// Runs a script that produces hours of history in seconds, by stepping the nodes' wall clock through a file.
fn run_with_stepped_clock(nodes: u64, script: &str) {
    let library = ["x86_64", "aarch64"]
        .map(|arch| PathBuf::from(format!("/usr/lib/{arch}-linux-gnu/faketime/libfaketimeMT.so.1")))
        .into_iter()
        .find(|library| library.exists())
        .expect("libfaketime not found; install it with tests/system/dashboard/run.sh");
    let dir = tempfile::tempdir().expect("failed to create temp dir");
    let clock = dir.path().join("clock");
    fs::write(&clock, "-26h").expect("failed to write the clock file");
    let environment = [
        ("LD_PRELOAD", library.display().to_string()),
        ("FAKETIME_TIMESTAMP_FILE", clock.display().to_string()),
        ("FAKETIME_NO_CACHE", "1".to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    let cluster = Cluster::start_prepared(nodes, |specs| {
        for spec in specs {
            spec.extra_flags = STABLE_LEADER_FLAGS.map(str::to_owned).to_vec();
            spec.environment.extend(environment.clone().map(|(name, value)| (name.to_owned(), value)));
        }
    });
    let mut params = script_params(&cluster);
    params["clock"] = clock.display().to_string().into();
    run_browser_script(script, &params);
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn timeline_selection_filters_events_and_is_in_the_url() {
    run_with_stepped_clock(1, "timeline.js");
}

/// Also takes the manual's screenshots.
#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_realistic_fleet_is_accessible_at_every_size_and_theme() {
    run_with_stepped_clock(3, "fleet.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn missing_history_is_shown_wherever_events_are() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("gaps.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn every_node_shows_the_same_night_after_a_restart() {
    let mut cluster = Cluster::start_with(3, &STABLE_LEADER_FLAGS);
    night::play(cluster.addrs()[0]);
    for node in &mut cluster.nodes {
        node.restart();
    }
    cluster.addrs().into_iter().for_each(night::wait_for_story);
    run_browser_script("night.js", &script_params(&cluster));
}

/// A restore raises the events' sequence numbers above 2^53. Events of one log entry then differ only in the last bits.
#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn events_stay_distinct_after_a_restore() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    Document::new("OLD", "old-1").lease_secs(600).register().expect_eventually(addr, 204);
    let backup = cluster.scratch("backup").display().to_string();
    run_ok(&["backup", "--out", &backup, "--urls", &format!("http://{addr}")]);
    let data_dir = cluster.scratch("restored");
    let node = &mut cluster.nodes[0];
    node.terminate();
    node.spec.data_dir = data_dir;
    run_ok(&[
        "restore",
        &format!("--in={backup}"),
        &format!("--data-dir={}", node.spec.data_dir.display()),
        "--node-id=1",
        "--same-name",
        &format!("--initial-cluster={}", node.spec.initial_cluster),
    ]);
    node.restart();
    run_browser_script("restored.js", &script_params(&cluster));
}
