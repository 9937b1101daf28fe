//! Spring Boot Actuator endpoints, provided for compatibility with existing probes.

use rs_registry_testkit::{Cluster, Request, until};
use serde_json::{Value, json};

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
