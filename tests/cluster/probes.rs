//! Probes remove a silent instance whose port is closed, and no other. `describe` explains either case.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use rs_registry_testkit::webhook::WebhookReceiver;
use rs_registry_testkit::{
    Cluster, Connection, Document, MetricSamples, TestDir, applications, run_err, run_ok, until,
};
use serde_json::{Value, json};

/// No other test listens here, so a port that is closed stays closed.
const PROBED_ADDRESS: &str = "127.77.0.1";
const OTHER_ADDRESS: &str = "127.78.0.1";

/// An instance that is late after 4 s, and whose lease outlasts the test.
struct Service {
    document: Document,
    listener: Option<TcpListener>,
}

impl Service {
    fn listen(app: &str, id: &str, address: &str) -> Self {
        let listener = TcpListener::bind((address, 0)).expect("bind");
        listener.set_nonblocking(true).expect("set the mode");
        let port = listener.local_addr().expect("local address").port();
        let document = Document::new(app, id)
            .set("ipAddr", json!(address))
            .set("port", json!({"$": port, "@enabled": "true"}))
            .lease_secs(3600);
        Self { document, listener: Some(listener) }
    }

    fn start(app: &str, id: &str, addr: SocketAddr) -> Self {
        let service = Self::listen(app, id, PROBED_ADDRESS);
        service.document.register().expect_eventually(addr, 204);
        service
    }

    /// Sends heartbeats on one connection, and leaves it open.
    fn renew_on_connection(&self, addr: SocketAddr, heartbeats: usize) -> Connection {
        let mut connection = Connection::open(addr, Duration::from_secs(30)).expect("connect");
        for _ in 0..heartbeats {
            connection.send(&self.document.renew().bytes(addr)).expect("send");
            assert_eq!(connection.receive("PUT").expect("a response").status, 200);
        }
        connection
    }

    fn close_port(&mut self) {
        self.listener = None;
    }

    fn was_probed(&self) -> bool {
        self.listener.as_ref().expect("an open port").accept().is_ok()
    }
}

fn wait_for_baselines(cluster: &Cluster, count: u32) {
    for addr in cluster.addrs() {
        until("the node has its baselines", || {
            let baselines = MetricSamples::scrape(addr).value("rs_registry_probe_instances_with_baseline");
            if baselines == f64::from(count) { Ok(()) } else { Err(baselines.to_string()) }
        });
    }
}

fn describe(app: &str, id: &str, addr: SocketAddr) -> String {
    let text = run_ok(&["describe", app, id, "--urls", &format!("http://{addr}")]);
    let lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn next_leader_removes_an_instance_that_died_with_the_old_one_and_says_why() {
    let receiver = WebhookReceiver::start(0);
    let dir = TestDir::temporary();
    let config = dir.path().join("node.toml");
    let settings =
        format!("probe_networks = ['{PROBED_ADDRESS}']\n[[webhook]]\nurl = 'http://{}/'\n", receiver.addr);
    fs::write(&config, settings).expect("write config");
    let mut cluster = Cluster::start_with(3, &["--config", &config.display().to_string()]);
    let old_leader = cluster.leader();
    let addr = cluster.addrs()[cluster.follower()];
    let _alive = Service::start("ORDERS", "alive", addr);
    let mut dead = Service::start("ORDERS", "dead", addr);
    wait_for_baselines(&cluster, 2);

    cluster.nodes[old_leader].kill();
    dead.close_port();
    dead.document.read().expect_eventually(addr, 404);

    let leader = cluster.leader();
    cluster.nodes[leader].wait_for_log("probe ended a lease");
    let leader_addr = cluster.addrs()[leader];
    assert_eq!(MetricSamples::scrape(leader_addr).value("rs_registry_probe_expirations_total"), 1.0);
    let removed = describe("orders", "dead", addr);
    assert!(removed.contains("Status: not registered"), "{removed}");
    assert!(removed.contains(": crashed (probe: connection refused)"), "{removed}");
    let listed = describe("ORDERS", "alive", leader_addr);
    assert!(listed.contains("Last probe: accepted, "), "{listed}");
    let error = rs_registry_testkit::run_err(&["get", "ORDERS", "dead", &format!("--urls=http://{addr}")]);
    assert!(error.contains("run `rs-registry describe ORDERS dead`"), "{error}");
    assert!(listed.contains("; sooner if it fails probes"), "{listed}");
    until("the webhook names the evidence", || {
        let texts = receiver.texts();
        let expected = "ORDERS/dead has left (probe: connection refused)";
        if texts.iter().any(|text| text == expected) { Ok(()) } else { Err(texts.join("\n")) }
    });
}

#[test]
fn closed_heartbeat_connection_removes_only_an_instance_that_refuses() {
    let mut cluster = Cluster::start_with(3, &["--probe-networks", PROBED_ADDRESS]);
    let addr = cluster.addrs()[cluster.follower()];
    // No heartbeat is late during the test.
    let start = |id: &str| {
        let mut service = Service::listen("ORDERS", id, PROBED_ADDRESS);
        let lease = json!({"renewalIntervalInSecs": 600, "durationInSecs": 3600});
        service.document = service.document.set("leaseInfo", lease);
        service.document.register().expect_eventually(addr, 204);
        service
    };
    let [mut killed, mut single_use, mut reconnected, behind_proxy] =
        ["killed", "single-use", "reconnected", "behind-proxy"].map(start);
    let _witnesses = ["a", "b"].map(start);
    wait_for_baselines(&cluster, 6);

    // A firewall rejects the probes of these two.
    single_use.close_port();
    reconnected.close_port();
    drop(single_use.renew_on_connection(addr, 1));
    let old_connection = reconnected.renew_on_connection(addr, 2);
    let _new_connection = reconnected.renew_on_connection(addr, 1);
    drop(old_connection);
    drop(behind_proxy.renew_on_connection(addr, 2));
    let connection = killed.renew_on_connection(addr, 2);
    killed.close_port();
    drop(connection);

    killed.document.read().expect_eventually(addr, 404);
    assert_eq!(applications(addr)["ORDERS"].len(), 5);
    let removed = describe("ORDERS", "killed", addr);
    assert!(removed.contains(": crashed (probe: connection refused)"), "{removed}");
}

/// Counts the node's client connections whose keepalive timer is running.
fn keepalive_connections(addr: SocketAddr) -> usize {
    const KEEPALIVE_TIMER: &str = "02:";
    let SocketAddr::V4(addr) = addr else { panic!("{addr} is not IPv4") };
    let local = format!("{:08X}:{:04X}", u32::from_ne_bytes(addr.ip().octets()), addr.port());
    let table = fs::read_to_string("/proc/net/tcp").expect("the socket table");
    let sockets = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    sockets.filter(|fields| fields[1] == local && fields[5].starts_with(KEEPALIVE_TIMER)).count()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc/net/tcp")]
fn tcp_keepalive_needs_a_reused_connection_of_a_probed_instance_that_tolerates_a_reset() {
    let cluster = Cluster::start_with(1, &["--probe-networks", PROBED_ADDRESS]);
    let addr = cluster.addrs()[0];
    let service = Service::start("ORDERS", "a", addr);
    let outside = Service::listen("ORDERS", "outside", OTHER_ADDRESS);
    outside.document.register().expect_eventually(addr, 204);
    let _unprobed = outside.renew_on_connection(addr, 2);
    let mut go_connection = service.renew_on_connection(addr, 1);
    go_connection
        .send(&service.document.renew().header("user-agent", "Go-http-client/1.1").bytes(addr))
        .expect("send");
    assert_eq!(go_connection.receive("PUT").expect("a response").status, 200);
    let _connections = [0, 1, 2].map(|heartbeats| service.renew_on_connection(addr, heartbeats));
    until("one connection has keepalive", || match keepalive_connections(addr) {
        1 => Ok(()),
        count => Err(count.to_string()),
    });
}

#[test]
fn baseline_comes_from_whichever_enabled_port_accepts() {
    let cluster = Cluster::start_with(1, &["--probe-networks", PROBED_ADDRESS]);
    let addr = cluster.addrs()[0];
    let _witness = Service::start("ORDERS", "witness", addr);
    let services = [("port", "securePort"), ("securePort", "port")].map(|(used, unused)| {
        let mut service = Service::listen("ORDERS", used, PROBED_ADDRESS);
        let port = service.listener.as_ref().unwrap().local_addr().unwrap().port();
        service.document = service
            .document
            .set(used, json!({"$": port, "@enabled": "true"}))
            .set(unused, json!({"$": 1, "@enabled": "true"}));
        service.document.register().expect_eventually(addr, 204);
        service
    });
    wait_for_baselines(&cluster, 3);

    for mut service in services {
        service.close_port();
        service.document.read().expect_eventually(addr, 404);
    }
}

#[test]
fn last_instance_is_held_until_its_port_refuses() {
    for lease_holds in ["true", "false"] {
        let cluster =
            Cluster::start_with(1, &["--probe-networks", PROBED_ADDRESS, "--lease-holds", lease_holds]);
        let addr = cluster.addrs()[0];
        let mut service = Service::start("ORDERS", "a", addr);
        wait_for_baselines(&cluster, 1);
        service.document.clone().lease_secs(3).register().expect_eventually(addr, 204);
        if lease_holds == "true" {
            until("the hold is listed", || {
                let holds = run_ok(&["get", "holds", "--urls", &format!("http://{addr}")]);
                if holds.contains("lack of another UP instance") { Ok(()) } else { Err(holds) }
            });
            service.close_port();
        }
        service.document.read().expect_eventually(addr, 404);
    }
}

#[test]
fn instances_stay_without_full_evidence() {
    let cluster = Cluster::start_with(1, &["--probe-networks", PROBED_ADDRESS]);
    let addr = cluster.addrs()[0];
    let mut wrong_port = Service::listen("ORDERS", "wrong-port", PROBED_ADDRESS);
    wrong_port.close_port();
    let outside = Service::listen("ORDERS", "outside", OTHER_ADDRESS);
    for service in [&wrong_port, &outside] {
        service.document.register().expect_eventually(addr, 204);
    }
    let replicated = Service::listen("MAIL", "replicated", PROBED_ADDRESS);
    replicated
        .document
        .register()
        .header("x-netflix-discovery-replication", "true")
        .expect_eventually(addr, 204);
    let paused = ["a", "b", "c"].map(|id| Service::start("ORDERS", id, addr));
    let mut firewalled = Service::start("ORDERS", "firewalled", addr);
    let mut cut_off = ["a", "b", "c"].map(|id| Service::start("STOCK", id, addr));
    let [_witness, mut control] = ["a", "b"].map(|id| Service::start("CONTROL", id, addr));
    wait_for_baselines(&cluster, 9);

    firewalled.document.renew().expect_eventually(addr, 200);
    firewalled.close_port();
    cut_off.iter_mut().for_each(Service::close_port);
    // The others have been judged more than once by the time that this one dies and is removed.
    let crash_at = Instant::now() + Duration::from_secs(4);
    until("the control instance is removed", || {
        assert_eq!(firewalled.document.renew().expect(addr).status, 200);
        if Instant::now() < crash_at {
            control.document.renew().expect(addr);
        } else {
            control.close_port();
        }
        let status = control.document.read().expect(addr).status;
        if status == 404 { Ok(()) } else { Err(status.to_string()) }
    });

    let listed = applications(addr);
    assert_eq!(["ORDERS", "STOCK", "MAIL"].map(|app| listed[app].len()), [6, 3, 1], "{listed:?}");
    assert_eq!([&paused[0], &outside, &replicated].map(Service::was_probed), [true, false, false]);
    let metrics = MetricSamples::scrape(addr);
    assert_eq!(metrics.value("rs_registry_probe_instances_without_baseline"), 2.0);
    assert_eq!(metrics.value("rs_registry_probe_instances_excluded"), 1.0);
    until("the status shows the coverage", || {
        let status = run_ok(&["cluster", "status", "--urls", &format!("http://{addr}")]);
        let expected =
            ["probes: 8 of 11 UP instances covered", "  1 unreachable", "  1 new, or", "  1 outside"];
        if expected.iter().all(|line| status.contains(line)) { Ok(()) } else { Err(status) }
    });
    until("the refused probe is explained", || {
        let text = describe("STOCK", "a", addr);
        let expected = ["sooner if its failed probe is confirmed", "; unconfirmed: "];
        if expected.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    });
    let text = describe("ORDERS", "wrong-port", addr);
    assert!(text.contains("Last probe: refused, ") && text.contains("probes cannot remove it"), "{text}");
}

#[test]
fn describe_explains_an_instance_and_nothing_is_probed_by_default() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    let service = Service::start("ORDERS", "a", addr);
    let text = describe("ORDERS", "a", addr);
    for expected in [
        "Instance: ORDERS/a\n",
        "Status: UP, reported by its client",
        " ago, at node 1; one is due every 1 s\n",
        " min: its lease expires unless it is renewed",
        "Last probe: none; only UP instances in probe_networks are probed",
    ] {
        assert!(text.contains(expected), "{expected:?} in:\n{text}");
    }
    let json: Value =
        serde_json::from_str(&run_ok(&["describe", "ORDERS", "a", "-o", "json", &urls])).unwrap();
    let lease = &json["lease"];
    assert!(
        lease["removal"]["at_ms"].as_i64() >= lease["renewed_ms"].as_i64().map(|ms| ms + 3_600_000),
        "{json}"
    );

    run_ok(&["put-status", "ORDERS", "a", "out-of-service", "--reason", "new disk", &urls]);
    let text = describe("ORDERS", "a", addr);
    assert!(text.contains("Status: OUT_OF_SERVICE, set by an override "), "{text}");
    assert!(text.contains(" UP -> OUT_OF_SERVICE (new disk)"), "{text}");
    let error = run_err(&["describe", "ORDERS", "b", &urls]);
    assert!(error.contains("instance b not found in ORDERS"), "{error}");

    run_ok(&["delete", "ORDERS", "a", "--reason", "retired", &urls]);
    let text = describe("ORDERS", "a", addr);
    assert!(
        text.contains("Status: not registered\nRemoved: ") && text.contains(": deregistered (retired)"),
        "{text}"
    );
    assert!(!service.was_probed());
}
