//! The rules for HTTP health checks, one scripted fault at a time, and each in both directions.

use axum::http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::probe_model::PortState;
use super::scripted_cluster::ScriptedCluster;

const APP: &str = "ORDERS";
/// The bounds of `docs/reference/semantics.md`.
const DETECTION_SECS: u64 = 13;
const RECOVERY_SECS: u64 = 3;
/// A failing instance that is not marked is checked at the regular interval.
const SETTLE_SECS: u64 = DETECTION_SECS + 5;

fn start(nodes: u64, instances: usize) -> ScriptedCluster {
    let mut cluster = ScriptedCluster::start(nodes, &[]);
    cluster.deploy_checked(APP, instances, 200);
    cluster
}

/// The fewest instances that callers get during this time.
fn min_listed(cluster: &mut ScriptedCluster, secs: u64) -> usize {
    let samples = (0..secs * 10).map(|_| {
        cluster.run_ms(100);
        cluster.listed(APP)
    });
    samples.min().expect("a sample")
}

/// The kinds of the warnings on one node.
fn warnings(cluster: &mut ScriptedCluster, node: u64) -> Vec<Value> {
    let response = cluster.call(node, Method::GET, "/api/alerts", String::new());
    let list: Value = serde_json::from_slice(&response.body).expect("JSON");
    let alerts = list["alerts"].as_array().expect("alerts").iter();
    alerts.filter(|alert| alert["severity"] != "info").map(|alert| alert["kind"].clone()).collect()
}

fn put(cluster: &mut ScriptedCluster, method: Method, path: &str) {
    let response = cluster.call(1, method, &format!("/eureka/apps/{APP}/0/{path}"), String::new());
    assert_eq!(response.status, 200);
}

#[test]
fn three_failures_hide_an_instance_and_one_success_shows_it() {
    let mut cluster = start(3, 3);
    for status in [Some(500), Some(503), Some(302), None] {
        cluster.set_health(APP, 0..1, status);
        cluster.run_secs(DETECTION_SECS);
        assert_eq!(cluster.listed(APP), 2, "{status:?}");
        cluster.set_health(APP, 0..1, Some(204));
        // A request that hangs must time out first.
        cluster.run_secs(RECOVERY_SECS + u64::from(status.is_none()));
        assert_eq!(cluster.listed(APP), 3, "{status:?}");
        cluster.run_secs(6);
    }
}

#[test]
fn two_failures_hide_nothing() {
    let mut cluster = start(1, 3);
    for _ in 0..10 {
        cluster.set_health(APP, 0..1, Some(500));
        assert_eq!(min_listed(&mut cluster, 3), 3);
        cluster.set_health(APP, 0..1, Some(200));
        assert_eq!(min_listed(&mut cluster, 4), 3);
    }
}

#[test]
fn shared_failure_hides_nothing_and_raises_a_warning_on_every_node() {
    let mut cluster = start(3, 6);
    cluster.set_health(APP, 0..6, Some(503));
    assert_eq!(min_listed(&mut cluster, 40), 6);
    assert_eq!(warnings(&mut cluster, 2), [""; 0]);
    assert_eq!(min_listed(&mut cluster, 20), 6);
    for node in [1, 2] {
        assert_eq!(warnings(&mut cluster, node), ["health_checks_failing"]);
    }
    cluster.set_health(APP, 0..6, Some(200));
    assert_eq!(min_listed(&mut cluster, 10), 6);
    assert_eq!(warnings(&mut cluster, 2), [""; 0]);

    cluster.set_health(APP, 0..6, Some(503));
    cluster.run_secs(SETTLE_SECS);
    cluster.set_health(APP, 1..6, Some(200));
    cluster.run_secs(DETECTION_SECS);
    assert_eq!(cluster.listed(APP), 5, "one has not recovered");
}

#[test]
fn callers_keep_half_whatever_fails() {
    for seed in 0..4 {
        let mut rng = StdRng::seed_from_u64(seed);
        let size = rng.random_range(2..=6);
        let mut cluster = start(1, size);
        let mut is_failing = vec![false; size];
        for _ in 0..12 {
            for (id, is_failing) in is_failing.iter_mut().enumerate() {
                *is_failing ^= rng.random_bool(0.3);
                let failure = rng.random_bool(0.5).then_some(500);
                cluster.set_health(APP, id..id + 1, if *is_failing { failure } else { Some(200) });
            }
            let is_brief = rng.random_bool(0.5);
            let secs = if is_brief { rng.random_range(1..10) } else { SETTLE_SECS };
            assert!(2 * min_listed(&mut cluster, secs) >= size, "seed {seed}: {is_failing:?}");
            let healthy = is_failing.iter().filter(|is_failing| !**is_failing).count();
            let expected = if 2 * healthy >= size { healthy } else { size };
            assert!(is_brief || cluster.listed(APP) == expected, "seed {seed}: {is_failing:?}");
        }
    }
}

#[test]
fn instance_that_never_passed_stays_and_describe_says_why() {
    let mut cluster = start(1, 2);
    cluster.deploy_checked(APP, 1, 401);
    assert_eq!(min_listed(&mut cluster, 60), 3);
    let check = cluster.get("/api/instances/ORDERS/2")["health_check"].take();
    assert_eq!((&check["result"], &check["has_baseline"]), (&json!("status 401"), &json!(false)));
    assert!(check["note"].as_str().is_some_and(|note| note.starts_with("the URL needs a login")), "{check}");
}

#[test]
fn return_to_service_excuses_only_a_503_and_only_for_a_while() {
    for (status, hidden_after_secs) in [(503, 300), (500, 0)] {
        let mut cluster = start(1, 3);
        put(&mut cluster, Method::PUT, "status?value=OUT_OF_SERVICE");
        cluster.set_health(APP, 0..1, Some(status));
        cluster.run_secs(60);
        put(&mut cluster, Method::DELETE, "status?value=UP");
        assert_eq!(min_listed(&mut cluster, hidden_after_secs + 2), 3, "{status}");
        cluster.run_secs(DETECTION_SECS);
        assert_eq!(cluster.listed(APP), 2, "{status}");
    }
}

#[test]
fn marks_and_baselines_survive_a_leader_change_and_a_restart() {
    for stopped in [&[1][..], &[1, 2, 3]] {
        let mut cluster = start(3, 4);
        cluster.set_health(APP, 0..1, Some(500));
        cluster.run_secs(DETECTION_SECS);
        cluster.set_health(APP, 1..2, Some(500));
        cluster.stop_for(stopped, 3);
        for _ in 0..DETECTION_SECS {
            assert!(cluster.listed(APP) <= 3, "{stopped:?}");
            cluster.run_secs(1);
        }
        assert_eq!(cluster.listed(APP), 2, "{stopped:?}");
        cluster.set_health(APP, 0..2, Some(200));
        cluster.run_secs(RECOVERY_SECS);
        assert_eq!(cluster.listed(APP), 4, "{stopped:?}");
    }
}

#[test]
fn mark_ends_with_the_request_for_checks_and_yields_to_a_crash() {
    let mut cluster = start(1, 4);
    cluster.set_health(APP, 0..2, Some(500));
    cluster.run_secs(DETECTION_SECS);
    assert_eq!(cluster.listed(APP), 2);
    cluster.silence(APP, 1..2, PortState::Refusing);
    put(&mut cluster, Method::PUT, "metadata?probe=tcp");
    cluster.run_secs(10);
    assert_eq!(cluster.get("/api/instances/ORDERS/0")["status"], "UP");
    assert_eq!(cluster.get("/api/instances/ORDERS/1")["mark"], "crashed; probe: connection refused");
}
