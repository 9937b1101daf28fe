//! Health probes. `/readyz?exclude=quorum` passes while a node can serve reads.

use std::fs;
use std::net::SocketAddr;

use rs_registry_testkit::{Cluster, Document, Request, run_ok, until};
use serde_json::{Value, json};

const READ_PROBE: &str = "/readyz?exclude=quorum";

fn wait_for(addr: SocketAddr, path: &str, status: u16, body: &str) {
    until(&format!("{path} responds with {status}"), || match Request::get(path).send(addr) {
        Ok(response) if response.status == status && response.text().contains(body) => Ok(()),
        Ok(response) => Err(format!("{} {}", response.status, response.text())),
        Err(error) => Err(error.to_string()),
    });
}

#[test]
fn the_read_probe_passes_without_a_quorum_if_the_node_has_data() {
    let mut cluster = Cluster::start(2);
    let addr = cluster.addrs()[0];
    let document = Document::new("ORDERS", "o-1");
    assert_eq!(document.register().expect_available(addr).status, 204);
    assert_eq!(Request::get(READ_PROBE).expect(addr).status, 200);

    cluster.nodes[1].kill();
    wait_for(addr, "/readyz", 503, "no leader known");
    assert_eq!(Request::get(READ_PROBE).expect(addr).status, 200);
    assert_eq!(Request::get("/actuator/health").expect(addr).status, 503);
    assert_eq!(document.read().expect(addr).status, 200);

    assert!(cluster.nodes[0].terminate().success());
    cluster.nodes[0].start();
    wait_for(addr, READ_PROBE, 200, "ready");
    assert_eq!(document.read().expect(addr).status, 200);

    cluster.nodes[0].kill();
    fs::remove_dir_all(&cluster.nodes[0].spec.data_dir).expect("the data directory");
    cluster.nodes[0].start();
    wait_for(addr, READ_PROBE, 503, "no registry data");
    assert_eq!(document.read().expect(addr).status, 503);
}

#[test]
fn the_read_probe_fails_on_a_removed_node() {
    let mut cluster = Cluster::start(3);
    let (leader, removed) = (cluster.leader(), cluster.follower());
    let url = format!("http://{}", cluster.addrs()[leader]);
    run_ok(&["cluster", "remove", &cluster.nodes[removed].spec.id.to_string(), "--urls", &url]);
    wait_for(cluster.addrs()[removed], READ_PROBE, 503, "not a cluster member");
}

#[test]
fn unknown_exclusions_are_rejected() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for query in ["exclude=qourum", "exclude=", "exclude=quorum,disk", "exclude=quorum&exclude=disk"] {
        let response = Request::get(&format!("/readyz?{query}")).expect(addr);
        assert_eq!(response.status, 400, "{query}");
        assert!(response.text().contains("use exclude=quorum"), "{}", response.text());
    }
    assert_eq!(Request::get("/readyz?cache-buster=1").expect(addr).status, 200);
}

/// Spring Boot Actuator endpoints, provided for compatibility with existing probes.
#[test]
fn all_actuator_links_resolve() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let index = Request::get("/actuator").expect(addr).value();
    let links = index["_links"].as_object().unwrap_or_else(|| panic!("no links in {index}"));
    assert_eq!(links.keys().collect::<Vec<_>>(), ["health", "health-path", "info", "self"]);
    for link in links.values().filter(|link| link["templated"] == false) {
        let href = link["href"].as_str().unwrap_or_default();
        assert_eq!(Request::get(href).expect(addr).status, 200, "{href}");
    }

    let info = Request::get("/actuator/info").expect(addr).value();
    assert_eq!(info["build"]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!((&info["node"]["id"], &info["cluster"]["name"]), (&json!(1), &json!("rs-registry")));
}

#[test]
fn node_without_quorum_is_live_but_not_ready() {
    let mut cluster = Cluster::start(3);
    let addr = cluster.addrs()[0];
    let health = |path: &str| {
        let response = Request::get(path).expect(addr);
        (response.status, response.value())
    };
    for path in ["/actuator/health", "/actuator/health/readiness", "/actuator/health/liveness"] {
        assert_eq!(health(path), (200, json!({"status": "UP"})), "{path}");
    }
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    for path in ["/actuator/health", "/actuator/health/readiness"] {
        let reason = until("the node is out of service", || match health(path) {
            (503, response) if response["status"] == "OUT_OF_SERVICE" => {
                Ok(response["details"]["reason"].clone())
            }
            other => Err(format!("{other:?}")),
        });
        assert!(matches!(&reason, Value::String(reason) if reason.contains("no leader known")), "{reason}");
    }
    assert_eq!(health("/actuator/health/liveness"), (200, json!({"status": "UP"})));
}
