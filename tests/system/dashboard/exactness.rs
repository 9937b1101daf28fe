//! Each action does what it says, and each page says what happened. The scenarios are in `browser/exactness.js`.

use rs_registry_testkit::{Cluster, users};

use super::{run_browser_script, script_params};

fn run_scenario(cluster: &Cluster, scenario: &str, auth_file: &str) {
    let mut params = script_params(cluster);
    params["scenario"] = scenario.into();
    params["password"] = users::PASSWORD.into();
    params["authFile"] = auth_file.into();
    params["otherHash"] = users::hash_secret("another password").into();
    run_browser_script("exactness.js", &params);
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn silences_cover_and_end_only_what_they_say() {
    run_scenario(&Cluster::start(1), "silences", "");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn instance_actions_do_what_they_say() {
    run_scenario(&Cluster::start(1), "actions", "");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn searches_filters_and_deployments_show_what_happened() {
    run_scenario(&Cluster::start(1), "pages", "");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_quorum_loss_is_not_drawn_as_healthy_and_is_listed_afterward() {
    run_scenario(&Cluster::start(3), "quorum", "");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn sign_out_and_a_changed_password_lead_back_to_signing_in() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("auth.toml");
    run_scenario(&users::start_node_with_auth(&file, &[]), "passwords", &file.display().to_string());
}
