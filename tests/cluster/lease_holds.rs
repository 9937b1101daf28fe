//! The parts of lease holds that the simulation lacks: threads, TLS, real tokens and the CLI. The
//! rules and their timing are tested in `tests/sim/lease_scripts.rs`.

use std::fs;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use rs_registry_testkit::test_ca::{CertFiles, TestCa};
use rs_registry_testkit::test_issuer::TestIssuer;
use rs_registry_testkit::users::{PASSWORD, basic, bearer, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Document, MetricSamples, Request, TestDir, run_ok, until};
use serde_json::json;

const LEASE_SECS: u32 = 6;

fn register(id: &str, addr: SocketAddr) -> Document {
    let document = Document::new("ORDERS", id).lease_secs(LEASE_SECS);
    document.register().expect_eventually(addr, 204);
    document
}

/// A hold allows ten intervals for the backoff: 20 s for this lease, and 10 s for one from [`register`].
fn register_with_long_backoff(id: &str, addr: SocketAddr) -> Document {
    let lease = json!({"renewalIntervalInSecs": 2, "durationInSecs": LEASE_SECS});
    let document = Document::new("ORDERS", id).set("leaseInfo", lease);
    document.register().expect_eventually(addr, 204);
    document
}

/// Returns once every earlier lease that is not held has expired.
fn outlive_leases(addr: SocketAddr) {
    // The floor does not apply to an application with a healthy half.
    Document::new("MAIL", "alive").lease_secs(3600).register().expect_eventually(addr, 204);
    let dead = Document::new("MAIL", "dead").lease_secs(LEASE_SECS + 1);
    dead.register().expect_eventually(addr, 204);
    dead.read().expect_eventually(addr, 404);
}

#[test]
fn frozen_follower_holds_only_its_own_leases_and_explains_them() {
    let mut cluster = Cluster::start(3);
    let frozen = cluster.follower();
    let healthy = cluster.addrs()[(frozen + 1) % 3];
    let stuck = register("stuck", cluster.addrs()[frozen]);
    Document::new("ORDERS", "alive").lease_secs(3600).register().expect_eventually(healthy, 204);
    cluster.nodes[frozen].pause();
    outlive_leases(healthy);

    let reason = format!("outage of node {}", cluster.nodes[frozen].spec.id);
    let holds = Request::get("/api/holds").expect(healthy).value();
    let hold = &holds["holds"][0]["hold"];
    assert_eq!((&holds["total"], &hold["reason"]), (&json!(1), &json!(reason)), "{holds}");
    let remaining_ms = hold["until_ms"].as_i64().unwrap() - holds["now_ms"].as_i64().unwrap();
    assert!((500_000..=610_000).contains(&remaining_ms), "{holds}");
    let detail = Request::get("/api/instances/ORDERS/stuck").expect(healthy).value();
    assert_eq!(detail["lease"]["hold"]["cause"], "node_unreachable", "{detail}");
    assert_eq!(
        MetricSamples::scrape(healthy).value("rs_registry_leases_held{cause=\"node_unreachable\"}"),
        1.0
    );
    let table = run_ok(&["get", "holds", "--urls", &format!("http://{healthy}")]);
    assert!(table.contains("stuck") && table.contains(&reason), "{table}");

    assert_eq!(stuck.renew().expect(healthy).status, 200);
    assert_eq!(Request::get("/api/holds").expect(healthy).value()["total"], 0);
}

fn start_with_peer_tls() -> Cluster {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let ca_file = dir.path().join("ca.pem");
    fs::write(&ca_file, ca.pem()).unwrap();
    let mut flags =
        CertFiles::issue(&ca, dir.path(), "peer").flags("--peer-tls-cert-file", "--peer-tls-key-file");
    flags.push(format!("--peer-tls-ca-file={}", ca_file.display()));
    Cluster::start_in(dir, 3, |specs| {
        specs.iter_mut().for_each(|spec| spec.extra_flags.extend(flags.clone()))
    })
}

/// Stops all nodes for longer than a lease. The floor must then hold a lease for its client's backoff, and no longer.
#[test]
fn restart_of_all_nodes_with_peer_tls_holds_only_the_floor() {
    const GAP: Duration = Duration::from_secs(12);
    let mut cluster = start_with_peer_tls();
    let addr = cluster.addrs()[0];
    Document::new("STOCK", "alive").lease_secs(3600).register().expect_eventually(addr, 204);
    let dead = Document::new("STOCK", "dead").lease_secs(LEASE_SECS);
    dead.register().expect_eventually(addr, 204);
    let backing_off = register_with_long_backoff("backing-off", addr);
    cluster.kill_together(&[0, 1, 2]);
    // The length of the fault, not a wait for a condition.
    thread::sleep(GAP);
    let restarted_at = Instant::now();
    cluster.start_nodes();

    until("only the floor holds a lease", || {
        let holds = Request::get("/api/holds").expect(addr).value();
        let hold = &holds["holds"][0]["hold"];
        let is_explained = hold["cause"] == "node_unreachable"
            && hold["reason"] == "outage of the cluster, with too few healthy instances";
        let has_dead_expired = dead.read().expect(addr).status == 404;
        if is_explained && has_dead_expired { Ok(()) } else { Err(holds.to_string()) }
    });
    backing_off.read().expect_eventually(addr, 404);
    let lease = Duration::from_secs(LEASE_SECS.into());
    assert!(restarted_at.elapsed() >= lease + GAP, "expired after {:?}", restarted_at.elapsed());
    cluster.assert_states_equal();
}

#[test]
fn lease_whose_token_ran_out_is_held_until_any_node_sees_a_newer_token() {
    let issuer = TestIssuer::new("https://sso.example");
    let dir = TestDir::temporary();
    let file = dir.path().join("auth.toml");
    write_auth_file(&file, PASSWORD);
    fs::write(&file, fs::read_to_string(&file).unwrap() + &issuer.auth_entry(dir.path())).unwrap();
    let mut cluster =
        Cluster::start_prepared(3, |specs| specs.iter_mut().for_each(|spec| enable_auth(spec, &file)));
    let addr = cluster.addrs()[cluster.follower()];
    let admin = basic("admin", PASSWORD);
    let new_token = |lifetime_secs: u64| {
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        bearer(&issuer.token(json!({"iat": now, "exp": now + lifetime_secs})))
    };

    let lasting_token = new_token(3600);
    let waiting = Document::new("ORDERS", "waiting").lease_secs(LEASE_SECS);
    waiting.register().with(&new_token(50)).expect_eventually(addr, 204);
    let dead = Document::new("ORDERS", "dead").lease_secs(LEASE_SECS + 1);
    dead.register().with(&lasting_token).expect_eventually(addr, 204);
    dead.read().with(&lasting_token).expect_eventually(addr, 404);

    let holds = Request::get("/api/holds").with(&admin).expect(addr).value();
    assert_eq!(holds["holds"][0]["hold"]["cause"], "issuer_unreachable", "{holds}");
    let expired_token = bearer(&issuer.token(json!({"iat": 1, "exp": 2})));
    assert_eq!(waiting.renew().with(&expired_token).expect(addr).status, 401);

    until("the hold is in its grace period", || {
        let holds = Request::get("/api/holds").with(&new_token(3600)).expect(addr).value();
        let until_ms = holds["holds"][0]["hold"]["until_ms"].as_i64().expect("a hold");
        if until_ms < holds["now_ms"].as_i64().unwrap() + 600_000 { Ok(()) } else { Err(holds.to_string()) }
    });
    waiting.read().with(&admin).expect_eventually(addr, 404);
}
