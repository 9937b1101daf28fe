//! The instance table, the Alerts page and the layout of the overview.

use rs_registry_testkit::dev::DevCluster;
use rs_registry_testkit::{Cluster, Request};
use serde_json::json;

use super::{run_browser_script, script_params};

fn run_on_empty_registry(script: &str) {
    let cluster = Cluster::start(1);
    run_browser_script(script, &script_params(&cluster));
}

/// Part of the merge gate.
#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn every_page_works_during_a_deployment() {
    run_on_empty_registry("smoke.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn instance_table_sorts_naturally_and_shows_complete_values() {
    run_on_empty_registry("instance_table.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn alerts_page_lists_firing_silenced_and_resolved_alerts() {
    run_on_empty_registry("alerts_page.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn overview_stays_compact_and_views_take_the_focus() {
    run_on_empty_registry("overview.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn three_hundred_applications_are_filtered_sorted_and_paged() {
    run_on_empty_registry("application_table.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn an_outage_is_reported_once_and_with_consistent_counts() {
    run_on_empty_registry("outage.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn alert_details_fold_and_commands_can_be_copied() {
    run_on_empty_registry("alert_details.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn concurrent_deployments_are_one_recent_event_each() {
    run_on_empty_registry("recent_events.js");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn the_demo_shows_a_healthy_fleet_and_a_deployment() {
    let dev = DevCluster::start("--demo");
    run_browser_script("demo.js", &json!({"url": format!("http://127.0.0.1:{}/", dev.first_port)}));
}

#[test]
#[ignore = "needs a browser: tests/system/dashboard/run.sh"]
fn every_fault_of_the_demo_is_visible() {
    let dev = DevCluster::start("--demo");
    let is_follower = |addr: &_| Request::get("/api/cluster").expect(*addr).value()["role"] == "follower";
    let follower = dev.addrs().find(is_follower).expect("a follower");
    let given = json!({"url": format!("http://{follower}/"), "crash": dev.commands[0], "kill_leader": dev.commands[3]});
    run_browser_script("demo_faults.js", &given);
}
