//! A lease is held while the path that it last used is broken, and expires on time otherwise.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use rs_registry_testkit::test_ca::{CertFiles, TestCa};
use rs_registry_testkit::test_issuer::TestIssuer;
use rs_registry_testkit::users::{PASSWORD, basic, bearer, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Document, MetricSamples, Node, Request, TestDir, run_ok, until};
use serde_json::json;

use super::data_loss::wait_until_live;
use super::drain::{self, PollingReader};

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

#[test]
fn floor_holds_the_last_instance_on_any_node_until_it_is_replaced() {
    let mut cluster = Cluster::start(3);
    let frozen = cluster.follower();
    let healthy = cluster.addrs()[(frozen + 1) % 3];
    cluster.nodes[frozen].pause();
    let stuck = register("stuck", healthy);
    outlive_leases(healthy);

    let reason = format!("outage of node {}, with too few healthy instances", cluster.nodes[frozen].spec.id);
    until("the hold is explained", || {
        let holds = Request::get("/api/holds").expect(healthy).value();
        if holds["holds"][0]["hold"]["reason"] == reason { Ok(()) } else { Err(holds.to_string()) }
    });
    let replacement = Document::new("ORDERS", "new").lease_secs(3600);
    replacement.register().expect_eventually(healthy, 204);
    replacement.renew().expect_eventually(healthy, 200);
    stuck.read().expect_eventually(healthy, 404);
}

#[test]
fn double_leases_doubles_only_renewed_leases() {
    let cluster = Cluster::start_with(1, &["--double-leases", "true"]);
    let addr = cluster.addrs()[0];
    let started_at = Instant::now();
    let renewed = register("renewed", addr);
    renewed.renew().expect_eventually(addr, 200);
    register("registered", addr).read().expect_eventually(addr, 404);

    let detail = Request::get("/api/instances/ORDERS/renewed").expect(addr).value();
    assert_eq!(detail["lease"]["effective_duration_ms"], 12_000, "{detail}");
    let snapshot = Request::get("/api/watch").expect(addr).value();
    assert_eq!(snapshot["events"][0]["instance"]["lease"]["effective_duration_ms"], 12_000, "{snapshot}");
    assert_eq!(Request::put("/eureka/apps/ORDERS/renewed/metadata?a=b").expect(addr).status, 200);
    let position = snapshot["position"].as_str().unwrap();
    let change = Request::get(&format!("/api/watch?position={position}")).expect(addr).value();
    assert_eq!(change["events"][0]["instance"]["lease"]["effective_duration_ms"], 12_000, "{change}");
    renewed.read().expect_eventually(addr, 404);
    assert!(started_at.elapsed() >= Duration::from_secs(12), "expired after {:?}", started_at.elapsed());
}

#[test]
fn next_leader_holds_the_leases_of_a_frozen_leader_up_to_the_limit() {
    let mut cluster =
        Cluster::start_with(3, &["--self-preservation-longest-hold-ms", "12000", "--floor-max-hold-ms", "0"]);
    let frozen = cluster.leader();
    let healthy = cluster.addrs()[(frozen + 1) % 3];
    let started_at = Instant::now();
    let stuck = register("stuck", cluster.addrs()[frozen]);
    stuck.read().expect_eventually(healthy, 200);
    cluster.nodes[frozen].pause();
    stuck.read().expect_eventually(healthy, 404);
    assert!(started_at.elapsed() >= Duration::from_secs(18), "expired after {:?}", started_at.elapsed());
}

#[test]
fn quorum_loss_holds_leases_for_the_backoff_and_no_longer() {
    const LOSS: Duration = Duration::from_secs(8);
    let mut cluster = Cluster::start(3);
    let survivor = cluster.follower();
    let lost = [(survivor + 1) % 3, (survivor + 2) % 3];
    let addr = cluster.addrs()[survivor];
    Document::new("ORDERS", "alive").lease_secs(3600).register().expect_eventually(addr, 204);
    let backing_off = register("backing-off", cluster.addrs()[lost[0]]);
    backing_off.read().expect_eventually(addr, 200);
    lost.iter().for_each(|node| cluster.nodes[*node].kill());
    // The length of the fault, not a wait for a condition.
    thread::sleep(LOSS);
    lost.iter().for_each(|node| cluster.nodes[*node].start());
    let restarted_at = Instant::now();

    until("the hold is explained", || {
        let holds = Request::get("/api/holds").expect(addr).value();
        let has_leader = Request::get("/readyz").expect(addr).status == 200;
        let is_held = holds["holds"][0]["hold"]["cause"] == "node_unreachable";
        if has_leader && is_held { Ok(()) } else { Err(holds.to_string()) }
    });
    backing_off.read().expect_eventually(addr, 404);
    let lease = Duration::from_secs(LEASE_SECS.into());
    assert!(restarted_at.elapsed() >= lease + LOSS, "expired after {:?}", restarted_at.elapsed());
}

const LOSS_FILE: &str = "quorum-loss";
/// Long enough for a node to record the loss.
const RECORDED_LOSS: Duration = Duration::from_secs(7);
const LONG_LOSS: Duration = Duration::from_secs(21);
const SURVIVOR_DELAY: Duration = Duration::from_secs(4);

/// Restarts the only running node after `delay`, and returns when the quorum loss is to end.
fn restart_survivor(node: &mut Node, delay: Duration, stop: fn(&mut Node)) {
    // The length of the fault, not a wait for a condition.
    thread::sleep(delay);
    stop(node);
    node.start();
    wait_until_live(node);
    thread::sleep(LONG_LOSS.saturating_sub(delay));
}

fn assert_held_after_quorum_loss(backing_off: &Document, survivor: &Node) {
    // After a stop, the lease would expire one duration after this first contact.
    register("first", survivor.spec.http);
    thread::sleep(2 * Duration::from_secs(LEASE_SECS.into()));
    assert_eq!(backing_off.renew().expect(survivor.spec.http).status, 200);
    assert!(!survivor.spec.data_dir.join(LOSS_FILE).exists());
}

#[test]
fn survivor_that_is_restarted_and_leads_remembers_the_quorum_loss() {
    let mut cluster = Cluster::start(3);
    let survivor = cluster.leader();
    // This node misses the registration, so it cannot lead.
    let returning = (survivor + 1) % 3;
    cluster.nodes[returning].kill();
    let backing_off = register("backing-off", cluster.addrs()[survivor]);
    cluster.nodes[(survivor + 2) % 3].kill();
    restart_survivor(&mut cluster.nodes[survivor], RECORDED_LOSS, |node| assert!(node.terminate().success()));
    cluster.nodes[returning].start();
    assert_eq!(cluster.leader(), survivor);
    assert_held_after_quorum_loss(&backing_off, &cluster.nodes[survivor]);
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

/// The survivor is paused until `after_election` returns, so it cannot lead. That function gets the leader.
fn assert_follower_reports_quorum_loss(
    mut cluster: Cluster,
    outlast_loss: fn(&mut Node),
    after_election: fn(&mut Node),
) {
    let survivor = cluster.follower();
    let lost = [(survivor + 1) % 3, (survivor + 2) % 3];
    let restarted = cluster.addrs()[lost[0]];
    // The pause is a fault too, but holds neither this path nor an application with a healthy half.
    let alive = Document::new("ORDERS", "alive").lease_secs(3600);
    alive.register().expect_eventually(cluster.addrs()[survivor], 204);
    let backing_off = register_with_long_backoff("backing-off", restarted);
    cluster.kill_together(&lost);
    outlast_loss(&mut cluster.nodes[survivor]);

    cluster.nodes[survivor].pause();
    lost.iter().for_each(|node| cluster.nodes[*node].start());
    lost.iter().for_each(|node| cluster.nodes[*node].wait_ready());
    let leader = until("a restarted node leads", || {
        let leads = |node: &usize| cluster.nodes[*node].view().is_ok_and(|view| view.is_leader());
        lost.into_iter().find(leads).ok_or_else(|| "no leader".to_owned())
    });
    after_election(&mut cluster.nodes[leader]);
    cluster.nodes[survivor].resume();
    assert_held_after_quorum_loss(&backing_off, &cluster.nodes[survivor]);
}

#[test]
fn survivor_that_is_killed_and_follows_remembers_the_quorum_loss() {
    assert_follower_reports_quorum_loss(
        Cluster::start(3),
        |node| restart_survivor(node, Duration::from_secs(18), Node::kill),
        |_| {},
    );
}

#[test]
fn leader_waits_for_a_slow_survivor() {
    assert_follower_reports_quorum_loss(
        Cluster::start(3),
        |_| thread::sleep(LONG_LOSS),
        |_| thread::sleep(SURVIVOR_DELAY),
    );
}

#[test]
fn leader_waits_for_a_survivor_whose_tls_handshake_times_out() {
    assert_follower_reports_quorum_loss(
        start_with_peer_tls(),
        |_| thread::sleep(LONG_LOSS),
        |_| thread::sleep(SURVIVOR_DELAY),
    );
}

#[test]
fn quorum_loss_outlasts_a_leader_that_dies_while_it_waits_for_the_survivor() {
    assert_follower_reports_quorum_loss(
        Cluster::start(3),
        |_| thread::sleep(LONG_LOSS),
        |leader| {
            thread::sleep(SURVIVOR_DELAY);
            leader.kill();
        },
    );
}

/// Kills the first leader after a quorum loss as soon as a follower has caught up. It records the loss within 0.2 s, so
/// the kill does not precede that in every run.
fn assert_quorum_loss_outlasts_a_brief_leader(mut cluster: Cluster, survivor: usize) {
    let lost = [(survivor + 1) % 3, (survivor + 2) % 3];
    let restarted = cluster.addrs()[lost[0]];
    Document::new("ORDERS", "alive").lease_secs(3600).register().expect_eventually(restarted, 204);
    let backing_off = register_with_long_backoff("backing-off", restarted);
    cluster.kill_together(&lost);
    thread::sleep(LONG_LOSS);

    lost.iter().for_each(|node| cluster.nodes[*node].start());
    cluster.nodes[lost[0]].wait_ready();
    let leader = until("a node leads", || {
        let leads = |node: &Node| node.view().is_ok_and(|view| view.is_leader());
        cluster.nodes.iter().position(leads).ok_or_else(|| "no leader".to_owned())
    });
    cluster.nodes[leader].kill();
    let listening = if leader == survivor { lost[0] } else { survivor };
    assert_held_after_quorum_loss(&backing_off, &cluster.nodes[listening]);
}

#[test]
fn quorum_loss_outlasts_a_new_leader_that_dies_immediately() {
    let mut cluster = Cluster::start(3);
    let survivor = cluster.follower();
    assert_quorum_loss_outlasts_a_brief_leader(cluster, survivor);
}

#[test]
fn quorum_loss_outlasts_a_surviving_leader_that_dies_immediately() {
    let mut cluster = Cluster::start(3);
    let survivor = cluster.leader();
    assert_quorum_loss_outlasts_a_brief_leader(cluster, survivor);
}

#[test]
fn restarted_follower_that_takes_over_an_idle_log_sees_no_quorum_loss() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.follower();
    let addr = cluster.addrs()[cluster.leader()];
    Document::new("ORDERS", "alive").lease_secs(90).register().expect_eventually(addr, 204);
    let node = &mut cluster.nodes[follower];
    node.kill();
    thread::sleep(RECORDED_LOSS);
    node.start();
    node.wait_ready();
    // Long enough for the node to notice the leader, but not to consider it stable.
    thread::sleep(Duration::from_secs(1));
    run_ok(&["cluster", "transfer-leader", &node.spec.id.to_string(), "--urls", &format!("http://{addr}")]);

    outlive_leases(addr);
    assert!(!node.log().contains("quorum restored"), "{}", node.log());
}

/// Stops all nodes for `stop`, and starts two of them. The listener stands for the third, which hangs as it starts.
fn restart_with_a_hung_node(cluster: &mut Cluster, stop: Duration) -> TcpListener {
    cluster.kill_together(&[0, 1, 2]);
    let hung = TcpListener::bind(cluster.nodes[2].spec.peer).unwrap();
    thread::sleep(stop);
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    cluster.nodes[..2].iter_mut().for_each(Node::wait_ready);
    hung
}

#[test]
fn leader_waits_30_seconds_for_a_hung_node() {
    let mut cluster = start_with_peer_tls();
    register("dead", cluster.addrs()[0]);
    let stopped_at = Instant::now();
    let _hung = restart_with_a_hung_node(&mut cluster, RECORDED_LOSS);
    let leader = cluster.leader();
    cluster.nodes[leader].wait_for_log("resuming after a stop of the whole cluster");
    let waited = stopped_at.elapsed().saturating_sub(RECORDED_LOSS);
    assert!(waited >= Duration::from_secs(30), "waited only {waited:?}");
}

#[test]
fn stop_that_was_first_recorded_as_a_quorum_loss_holds_no_lease() {
    let mut cluster = Cluster::start(3);
    let addr = cluster.addrs()[0];
    Document::new("ORDERS", "alive").lease_secs(3600).register().expect_eventually(addr, 204);
    let dead = register_with_long_backoff("dead", addr);
    let hung = restart_with_a_hung_node(&mut cluster, LONG_LOSS);
    let leader = cluster.leader();
    cluster.nodes[leader].wait_for_log("quorum restored");
    drop(hung);

    let exited_at = Instant::now();
    outlive_leases(addr);
    assert_eq!(dead.read().expect(addr).status, 404);
    assert!(exited_at.elapsed() < LONG_LOSS, "expired after {:?}", exited_at.elapsed());
}

#[test]
fn stopping_and_starting_node_by_node_is_no_quorum_loss() {
    let mut cluster = Cluster::start(3);
    let addr = cluster.addrs()[0];
    let dead = register("dead", addr);
    cluster.nodes[2].terminate();
    cluster.nodes[1].terminate();
    let file = cluster.nodes[0].spec.data_dir.join(LOSS_FILE);
    until("the last node has recorded a loss", || fs::metadata(&file).map_err(|error| error.to_string()));
    cluster.nodes[0].terminate();
    // The lengths of the stop and of the start.
    thread::sleep(RECORDED_LOSS);
    cluster.nodes[0].start();
    thread::sleep(RECORDED_LOSS);
    cluster.nodes[1].start();

    outlive_leases(addr);
    assert_eq!(dead.read().expect(addr).status, 404);
    let logs: String = cluster.nodes.iter().map(Node::log).collect();
    assert!(logs.contains("resuming after a stop of the whole cluster"), "{logs}");
}

#[test]
fn unwritable_or_corrupt_quorum_loss_file_is_harmless() {
    let mut cluster = Cluster::start(3);
    let file = cluster.nodes[0].spec.data_dir.join(LOSS_FILE);
    fs::create_dir(file.with_extension("tmp")).unwrap();
    cluster.kill_together(&[1, 2]);
    fs::write(cluster.nodes[1].spec.data_dir.join(LOSS_FILE), "{").unwrap();
    thread::sleep(RECORDED_LOSS);
    cluster.nodes[1].start();
    register("new", cluster.addrs()[0]);
}

#[test]
fn fault_after_a_leader_change_does_not_hold_an_overdue_lease() {
    let mut cluster = Cluster::start(3);
    let frozen = cluster.follower();
    let successor = 3 - frozen - cluster.leader();
    let healthy = cluster.addrs()[successor];
    let dead = Document::new("ORDERS", "dead").lease_secs(15);
    dead.register().expect_eventually(cluster.addrs()[frozen], 204);
    until("the instance is overdue", || {
        let application = Request::get("/api/applications/ORDERS").expect(healthy).value();
        if application["counts"]["silent"] == 1 { Ok(()) } else { Err(application.to_string()) }
    });
    let successor_id = cluster.nodes[successor].spec.id.to_string();
    run_ok(&["cluster", "transfer-leader", &successor_id, "--urls", &format!("http://{healthy}")]);
    // The new leader verifies every path when this lease becomes overdue, after 4 s. The election may count as a stall,
    // which gives the dead client 3 s to retry. A leader that ignored its predecessor's mark would need 10 s.
    let marker = Document::new("MAIL", "marker").lease_secs(LEASE_SECS);
    marker.register().expect_eventually(healthy, 204);
    marker.read().expect_eventually(healthy, 404);

    cluster.nodes[frozen].pause();
    assert_eq!(dead.read().expect(healthy).status, 200, "it expired before the fault");
    dead.read().expect_eventually(healthy, 404);
}

#[test]
fn closed_port_and_disabled_holds_hold_nothing() {
    for lease_holds in [true, false] {
        let mut cluster = Cluster::start_with(3, &["--lease-holds", &lease_holds.to_string()]);
        let failed = cluster.follower();
        let healthy = cluster.addrs()[(failed + 1) % 3];
        let dead = register("dead", cluster.addrs()[failed]);
        dead.read().expect_eventually(healthy, 200);
        if lease_holds {
            cluster.nodes[failed].kill();
        } else {
            cluster.nodes[failed].pause();
        }
        dead.read().expect_eventually(healthy, 404);
    }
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

#[test]
fn drain_is_not_confirmed_if_a_node_freezes_before_it_reports_its_first_caller() {
    let mut cluster = Cluster::start(3);
    let frozen = cluster.follower();
    let healthy = cluster.addrs()[(frozen + 1) % 3];
    let old = drain::register(healthy);
    // This collects a report from each node, none of which has a reader yet.
    Request::get("/api/cluster?ask=members").expect_eventually(healthy, 200);
    Request::get("/eureka/apps/delta").expect_eventually(cluster.addrs()[frozen], 200);
    cluster.nodes[frozen].pause();
    let response = drain::drain(&old, "&settle=0s&timeout=12s").expect(healthy);
    cluster.nodes[frozen].resume();
    assert_eq!(response.value()["state"], "timed_out", "{}", response.text());
}

#[test]
fn drain_is_not_confirmed_while_a_caller_may_hang_on_a_frozen_node() {
    let mut cluster = Cluster::start(3);
    let frozen = cluster.follower();
    let healthy = cluster.addrs()[(frozen + 1) % 3];
    let old = drain::register(healthy);
    let _reader = PollingReader::start(&[cluster.addrs()[frozen]], Duration::from_secs(1));
    until("the reader's interval is known", || {
        let body = Request::get("/api/readers").expect(healthy).value();
        if body["readers"][0]["interval_ms"].is_u64() { Ok(()) } else { Err(body.to_string()) }
    });
    cluster.nodes[frozen].pause();
    // A reader with short timeouts would have failed over after 6 s.
    let response = drain::drain(&old, "&settle=0s&timeout=12s").expect(healthy);
    cluster.nodes[frozen].resume();
    assert_eq!(response.value()["state"], "timed_out", "{}", response.text());
}
