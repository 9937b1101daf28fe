//! Probes hide an instance whose port is closed, and no other. `describe` explains either case.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use rs_registry_testkit::webhook::WebhookReceiver;
use rs_registry_testkit::{Cluster, Connection, Document, MetricSamples, TestDir, run_err, run_ok, until};
use serde_json::{Value, json};

/// No other test listens here, so a port that is closed stays closed.
const PROBED_ADDRESS: &str = "127.77.0.1";
const OTHER_ADDRESS: &str = "127.78.0.1";

/// An instance that is late after 4 s, and whose lease outlasts the test.
struct Service {
    document: Document,
    address: SocketAddr,
    listener: Option<TcpListener>,
}

impl Service {
    fn listen(app: &str, id: &str, address: &str) -> Self {
        let listener = TcpListener::bind((address, 0)).expect("bind");
        let address = listener.local_addr().expect("local address");
        let document = Document::new(app, id)
            .set("ipAddr", json!(address.ip()))
            .set("port", json!({"$": address.port(), "@enabled": "true"}))
            .lease_secs(3600);
        Self { document, address, listener: Some(listener) }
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

    fn reopen_port(&mut self) {
        self.listener = Some(TcpListener::bind(self.address).expect("bind"));
    }

    /// The status that Eureka's clients get.
    fn status(&self, addr: SocketAddr) -> String {
        self.document.read().expect(addr).value()["instance"]["status"].as_str().unwrap_or("none").to_owned()
    }

    fn wait_for_status(&self, addr: SocketAddr, expected: &str) {
        until(expected, || {
            let status = self.status(addr);
            if status == expected { Ok(()) } else { Err(status) }
        });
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
fn next_leader_hides_an_instance_that_died_with_the_old_one_and_says_why() {
    let receiver = WebhookReceiver::start(0);
    let dir = TestDir::temporary();
    let config = dir.path().join("node.toml");
    let settings = format!("[[webhook]]\nurl = 'http://{}/'\n", receiver.addr);
    fs::write(&config, settings).expect("write config");
    let mut cluster = Cluster::start_with(3, &["--config", &config.display().to_string()]);
    let old_leader = cluster.leader();
    let addr = cluster.addrs()[cluster.follower()];
    let _alive = Service::start("ORDERS", "alive", addr);
    let mut dead = Service::start("ORDERS", "dead", addr);
    wait_for_baselines(&cluster, 2);

    cluster.nodes[old_leader].kill();
    dead.close_port();
    until("the crash is explained", || {
        let text = describe("orders", "dead", addr);
        if text.contains("Status: UNKNOWN: crashed; probe: connection refused") { Ok(()) } else { Err(text) }
    });

    let leader = cluster.leader();
    cluster.nodes[leader].wait_for_log("probe marked an instance");
    let leader_addr = cluster.addrs()[leader];
    assert!(MetricSamples::scrape(leader_addr).value("rs_registry_probe_marks_total") >= 1.0);
    assert_eq!(dead.status(addr), "UNKNOWN");
    let listed = describe("ORDERS", "alive", leader_addr);
    assert!(listed.contains("Last probe: accepted, "), "{listed}");
    until("the webhook names the evidence", || {
        let texts = receiver.texts();
        let is_expected = |text: &String| {
            text.starts_with("ORDERS/dead is UNKNOWN (was UP): ") && text.ends_with("refused")
        };
        if texts.iter().any(is_expected) { Ok(()) } else { Err(texts.join("\n")) }
    });

    // It has sent nothing since its registration.
    dead.reopen_port();
    dead.wait_for_status(addr, "UP");
}

#[test]
fn instance_whose_port_is_closed_keeps_its_lease_but_is_not_served() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let [_witness, mut closed] = ["a", "b"].map(|id| Service::start("ORDERS", id, addr));
    wait_for_baselines(&cluster, 2);
    closed.close_port();
    until("it is not serving", || {
        assert_eq!(closed.document.renew().expect(addr).status, 200);
        let text = describe("ORDERS", "b", addr);
        if text.contains("Status: UNKNOWN: not serving; probe: connection refused") {
            Ok(())
        } else {
            Err(text)
        }
    });
    assert_eq!(closed.document.renew().expect(addr).status, 200);
    assert_eq!(closed.status(addr), "UNKNOWN");

    cluster.nodes[0].spec.extra_flags.push("--probe-networks=none".to_owned());
    cluster.nodes[0].restart();
    closed.document.renew().expect_eventually(addr, 200);
    closed.wait_for_status(addr, "UP");
}

#[test]
fn closed_heartbeat_connection_hides_only_an_instance_that_refuses() {
    let mut cluster = Cluster::start(3);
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

    killed.wait_for_status(addr, "UNKNOWN");
    assert_eq!([&single_use, &reconnected, &behind_proxy].map(|service| service.status(addr)), ["UP"; 3]);
    let text = describe("ORDERS", "killed", addr);
    assert!(text.contains("Status: UNKNOWN: crashed; probe: connection refused"), "{text}");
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
    let exempt = [
        (&outside, "via", "1.1 proxy"),
        (&service, "user-agent", "Go-http-client/1.1"),
        (&service, "user-agent", "go-eureka-client"),
    ];
    let _exempt = exempt.map(|(service, name, value)| {
        let mut connection = service.renew_on_connection(addr, 1);
        connection.send(&service.document.renew().header(name, value).bytes(addr)).expect("send");
        assert_eq!(connection.receive("PUT").expect("a response").status, 200);
        connection
    });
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
        let port = service.address.port();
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
        service.wait_for_status(addr, "UNKNOWN");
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
        service.document.register().header("x-forwarded-for", OTHER_ADDRESS).expect_eventually(addr, 204);
    }
    let replicated = Service::listen("MAIL", "replicated", PROBED_ADDRESS);
    replicated
        .document
        .register()
        .header("x-netflix-discovery-replication", "true")
        .expect_eventually(addr, 204);
    let paused = ["a", "b"].map(|id| Service::start("ORDERS", id, addr));
    let mut firewalled = Service::start("ORDERS", "firewalled", addr);
    let mut cut_off = ["a", "b", "c"].map(|id| Service::start("STOCK", id, addr));
    let [_witness, mut control] = ["a", "b"].map(|id| Service::start("CONTROL", id, addr));
    wait_for_baselines(&cluster, 8);

    firewalled.document.renew().expect_eventually(addr, 200);
    firewalled.close_port();
    cut_off.iter_mut().for_each(Service::close_port);
    // The others have been judged more than once by the time that this one dies and is marked.
    let crash_at = Instant::now() + Duration::from_secs(4);
    until("the control instance is marked", || {
        assert_eq!(firewalled.document.renew().expect(addr).status, 200);
        if Instant::now() < crash_at {
            control.document.renew().expect(addr);
        } else {
            control.close_port();
        }
        let status = control.status(addr);
        if status == "UNKNOWN" { Ok(()) } else { Err(status) }
    });

    for service in paused.iter().chain(&cut_off).chain([&wrong_port, &outside, &replicated, &firewalled]) {
        assert_eq!(service.status(addr), "UP", "{}", service.address);
    }
    assert!(describe("ORDERS", "outside", addr).contains("Last probe: none; "));
    assert!(describe("MAIL", "replicated", addr).contains("Last probe: none from node 1"));
    let metrics = MetricSamples::scrape(addr);
    assert_eq!(metrics.value("rs_registry_probe_instances_without_baseline"), 2.0);
    assert_eq!(metrics.value("rs_registry_probe_instances_excluded"), 1.0);
    until("the status shows the coverage", || {
        let status = run_ok(&["cluster", "status", "--urls", &format!("http://{addr}")]);
        let expected =
            ["probes: 8 of 11 UP instances covered", "  1 unreachable", "  1 new, or", "  1 behind a proxy"];
        if expected.iter().all(|line| status.contains(line)) { Ok(()) } else { Err(status) }
    });
    until("the refused probe is explained", || {
        let text = describe("STOCK", "a", addr);
        if text.contains("; unconfirmed: ") { Ok(()) } else { Err(text) }
    });
    let text = describe("ORDERS", "wrong-port", addr);
    assert!(text.contains("Last probe: refused, ") && text.contains("probes cannot hide it"), "{text}");
}

#[test]
fn describe_explains_an_instance_that_is_not_probed() {
    let cluster = Cluster::start_with(1, &["--probe-networks", "none"]);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    let _service = Service::start("ORDERS", "a", addr);
    let text = describe("ORDERS", "a", addr);
    for expected in [
        "Instance: ORDERS/a\n",
        "Status: UP, reported by its client",
        " ago, at node 1; one is due every 1 s\n",
        " min: its lease expires unless it is renewed",
        "Last probe: none; only UP instances are probed",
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
    assert_eq!(MetricSamples::scrape(addr).value("rs_registry_probe_instances_with_baseline"), 0.0);
}
