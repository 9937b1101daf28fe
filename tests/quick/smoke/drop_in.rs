//! Client configurations and operating patterns that work with a Eureka server.

use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, Request, applications, until};
use serde_json::json;

/// For leases that a test waits out. Its writes must fit into this time, also on a busy machine.
const SHORT_LEASE_SECS: u32 = 6;

fn lease(interval_secs: u32, duration_secs: u32) -> serde_json::Value {
    json!({"renewalIntervalInSecs": interval_secs, "durationInSecs": duration_secs})
}

#[test]
fn a_lease_as_short_as_its_interval_is_doubled_and_logged_once() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let documents = ["a", "b"].map(|id| Document::new("ORDERS", id).set("leaseInfo", lease(3, 3)));
    let before = Instant::now();
    for document in &documents {
        assert_eq!(document.register().expect_available(addr).status, 204);
    }
    assert_eq!(documents[0].read().expect(addr).value()["instance"]["leaseInfo"]["durationInSecs"], 3);
    documents[0].read().expect_eventually(addr, 404);
    assert!(before.elapsed() >= Duration::from_secs(6), "{:?}", before.elapsed());
    let log = cluster.nodes[0].log();
    assert_eq!(log.matches("is too long for a lease duration of 3 s").count(), 1, "{log}");
}

#[test]
fn dead_instances_expire_after_a_long_stop_of_the_whole_stack() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for number in 0..8 {
        let document = Document::new(&format!("OLD-{number}"), "dead").lease_secs(SHORT_LEASE_SECS);
        assert_eq!(document.register().expect_available(addr).status, 204);
        assert_eq!(document.renew().expect_available(addr).status, 200);
    }
    cluster.nodes[0].kill();
    // The stop must outlast the leases.
    thread::sleep(Duration::from_secs((SHORT_LEASE_SECS + 1).into()));
    cluster.start_nodes();
    until("the dead instances expire without any write", || {
        match applications(addr).into_keys().collect::<Vec<_>>() {
            names if names.is_empty() => Ok(()),
            names => Err(format!("{names:?}")),
        }
    });
}

#[test]
fn a_crashed_instance_expires_while_another_site_is_preserved() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for number in 0..8 {
        let document = Document::new(&format!("APP-{number}"), "remote").lease_secs(SHORT_LEASE_SECS);
        let request = Request::post(&format!("/eureka/lane-us/apps/{}", document.app)).json(document.json());
        assert_eq!(
            request.header("x-netflix-discovery-replication", "true").expect_available(addr).status,
            204
        );
        let renewal = Request::put(&format!("/eureka/lane-us/apps/{}/remote", document.app));
        assert_eq!(
            renewal.header("x-netflix-discovery-replication", "true").expect_available(addr).status,
            200
        );
    }
    let site_is_preserved = || {
        let scopes =
            Request::get("/api/cluster").expect(addr).value()["self_preservation"]["in_force"].clone();
        let summary = json!([scopes[0]["scope"], scopes[0]["site"], scopes[0]["held"], scopes[1]]);
        if summary == json!(["site", "us", 8, null]) { Ok(()) } else { Err(scopes.to_string()) }
    };
    until("the other site's leases are held", site_is_preserved);

    let crashed = Document::new("APP-0", "crashed").lease_secs(SHORT_LEASE_SECS);
    assert_eq!(crashed.register().expect_available(addr).status, 204);
    assert_eq!(crashed.renew().expect_available(addr).status, 200);
    crashed.read().expect_eventually(addr, 404);
    assert_eq!(site_is_preserved(), Ok(()));
}

#[test]
fn a_shared_instance_id_and_an_unresolved_port_are_accepted_and_logged() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let process = |ip_addr: &str, started_ms: u64| {
        Document::new("ORDERS", "same")
            .set("ipAddr", json!(ip_addr))
            .set("lastDirtyTimestamp", json!(started_ms))
    };
    let unresolved = Document::new("MAIL", "a").set("port", json!({"$": "${PORT}", "@enabled": "true"}));
    for document in [process("10.0.0.1", 1000), process("10.0.0.2", 2000), unresolved] {
        assert_eq!(document.register().expect_available(addr).status, 204);
    }
    for started_ms in [1000, 2000].repeat(4) {
        let heartbeat = Request::put(&format!("/eureka/apps/ORDERS/same?lastDirtyTimestamp={started_ms}"));
        assert_eq!(heartbeat.expect_available(addr).status, 200);
    }
    until("both are logged", || {
        let log = cluster.nodes[0].log();
        let expected =
            ["two processes share an instance ID", "10.0.0.1:8080", "10.0.0.2:8080", "${PORT} placeholder"];
        if expected.iter().all(|text| log.contains(text)) { Ok(()) } else { Err(log) }
    });
}

#[test]
fn secrets_in_metadata_appear_only_in_registry_reads() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = |id: &str, secret: &str| {
        let health = format!("http://ops:{secret}@host/health");
        let metadata = json!({
            "user.password": secret, "db": {"password": secret}, "dsn": format!("app:{secret}@tcp(db)/orders"),
            "queue": format!("amqp://app:a/{secret}@mq"), "docs": format!("http://wiki:8080/@{}", &secret[6..]),
        });
        Document::new("ORDERS", id).set("metadata", metadata).set("healthCheckUrl", json!(health))
    };
    for (id, secret) in [("a", "hunter1"), ("b", "hunter1"), ("c", "hunter1"), ("a", "hunter2")] {
        assert_eq!(document(id, secret).register().expect_available(addr).status, 204);
    }
    assert_eq!(
        Request::put("/eureka/apps/ORDERS/a/metadata?api-token=hunter3").expect_available(addr).status,
        200
    );
    for path in ["/eureka/apps/ORDERS/a", "/api/watch"] {
        let body = Request::get(path).expect_available(addr).text();
        assert!(body.contains("app:hunter2@tcp(db)") && !body.contains("******"), "{path}: {body}");
    }
    for path in ["/api/changes", "/api/instances/ORDERS/a", "/api/applications/ORDERS", "/api/prometheus"] {
        let body = Request::get(path).expect_available(addr).text();
        assert!(body.contains("http://wiki:8080/@2"), "{path}: {body}");
        assert!(body.contains("******") && !body.contains("hunter"), "{path}: {body}");
    }
    assert_eq!(Request::get("/api/instances?q=hunter").expect(addr).value()["matched"], 0);
    assert!(!cluster.nodes[0].log().contains("hunter"));
}

#[test]
fn an_instance_keeps_its_lease_when_another_registers_its_address() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let container = |host: &str| {
        let document = Document::new("ORDERS", host).set("ipAddr", json!("172.17.0.2"));
        document.set("hostName", json!(host)).set("leaseInfo", lease(1, 90))
    };
    for host in ["machine-a", "machine-b"] {
        assert_eq!(container(host).register().expect_available(addr).status, 204);
    }
    // Long enough to miss two heartbeats.
    thread::sleep(Duration::from_millis(2500));
    assert!(Request::get("/api/prometheus").expect(addr).text().contains("machine-a"));
    assert_eq!(container("machine-a").renew().expect_available(addr).status, 200);
}

/// JHipster's default. Spring cancels a heartbeat after this long.
const RENEWAL_INTERVAL_MS: u32 = 5000;
/// The number of failures that five nodes tolerate.
const UNREACHABLE_NODES: u32 = 2;

/// The client timeouts that the manual, the chart and `dev` recommend leave time for failover.
#[test]
fn recommended_timeouts_fit_in_one_renewal_interval() {
    for (source, text) in [
        ("the manual", include_str!("../../../docs/clients/clients.md")),
        ("the chart", include_str!("../../../deploy/helm/rs-registry/spring.properties")),
        ("dev", include_str!("../../../crates/client-cli/src/cli/dev/monitor.rs")),
    ] {
        for key in ["connect-timeout=", "socket-timeout="] {
            assert!(text.contains(key), "{source} lacks {key}");
            for rest in text.split(key).skip(1) {
                let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
                let timeout_ms: u32 = digits.parse().expect("milliseconds");
                assert!(UNREACHABLE_NODES * timeout_ms < RENEWAL_INTERVAL_MS, "{source}: {key}{timeout_ms}");
            }
        }
    }
}
