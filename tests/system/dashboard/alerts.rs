//! The headline in realistic scenarios, and the actions on alerts. The scripts register their own instances.

use std::fs;

use rs_registry_testkit::{Cluster, users};

use super::{run_browser_script, script_params};

/// Runs one scenario of `browser/headline.js` on an empty registry.
fn check_headline(scenario: &str) {
    let cluster = Cluster::start(1);
    let mut params = script_params(&cluster);
    params["scenario"] = scenario.into();
    run_browser_script("headline.js", &params);
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_failed_release_is_critical_until_an_instance_is_up() {
    check_headline("failedRelease");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_rolling_deployment_without_deregistration_ends_healthy() {
    check_headline("rollingDeployment");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_crash_loop_stays_critical() {
    check_headline("crashLoop");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_nightly_job_needs_no_attention() {
    check_headline("nightlyJob");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn autoscaling_needs_no_attention() {
    check_headline("autoscaling");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_retired_zone_alerts_only_without_deregistration() {
    check_headline("retiredZone");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn min_instances_escalates_from_warning_to_critical() {
    check_headline("minInstances");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_lane_is_hidden_by_default_and_raises_no_alert() {
    check_headline("lane");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn alerts_can_be_dismissed_acknowledged_and_silenced() {
    let cluster = Cluster::start(1);
    run_browser_script("alert_actions.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn truncated_lists_show_how_many_more_there_are() {
    let cluster = Cluster::start(1);
    run_browser_script("limits.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_limited_user_can_act_only_on_their_own_applications() {
    let dir = tempfile::tempdir().expect("failed to create temp dir");
    let (file, hash) = (dir.path().join("auth.toml"), users::hash_secret(users::PASSWORD));
    let user =
        |name, role| format!("[[user]]\nname = \"{name}\"\npassword_hash = \"{hash}\"\nrole = \"{role}\"\n");
    let users = format!("{}{}applications = [\"SHOP-*\"]\n", user("admin", "admin"), user("team", "write"));
    fs::write(&file, users).expect("failed to write auth file");
    let cluster = Cluster::start_prepared(1, |specs| users::enable_auth(&mut specs[0], &file));
    let mut params = script_params(&cluster);
    params["password"] = users::PASSWORD.into();
    run_browser_script("permissions.js", &params);
}
