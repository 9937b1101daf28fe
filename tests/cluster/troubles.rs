//! `/api/troubles` and `get troubles`, the released predecessors of the alerts API.

use std::net::SocketAddr;

use rs_registry_testkit::{Cluster, Document, Request, run_ok, until};
use serde_json::{Value, json};

/// Waits until the node's alert for `VAULT` satisfies `predicate`, and returns it.
fn vault(addr: SocketAddr, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    until(what, || {
        let answer = Request::get("/api/troubles").expect(addr).value();
        let mut troubles = answer["troubles"].as_array().into_iter().flatten();
        let vault = troubles.find(|trouble| trouble["subject"] == "VAULT").cloned().unwrap_or_default();
        if wanted(&vault) { Ok(vault) } else { Err(answer.to_string()) }
    })
}

#[test]
fn a_dead_application_is_missed_until_somebody_says_that_it_is_gone_for_good() {
    // Self-preservation would hold leases that expire together.
    let mut cluster = Cluster::start_with(3, &["--self-preservation", "false"]);
    let addrs = cluster.addrs();
    assert_eq!(Document::new("ORDERS", "o-1").register().expect(addrs[0]).status, 204);
    for id in ["v-1", "v-2", "v-3"] {
        assert_eq!(Document::new("VAULT", id).lease_secs(1).register().expect(addrs[0]).status, 204);
    }
    let dead = vault(addrs[0], "all instances have expired", |vault| vault["gone"] == 3);
    assert_eq!((&dead["kind"], &dead["headline"]), (&json!("nobody_up"), &json!("VAULT has no instances")));

    let body = json!({"key": dead["key"], "who": " Ann "}).to_string();
    assert_eq!(Request::post("/api/troubles").json(body).expect(addrs[1]).status, 204);
    let nobody = Request::post("/api/troubles").json(r#"{"key": "x", "who": ""}"#).expect(addrs[1]);
    assert_eq!(nobody.status, 400);
    until("the legacy metric counts the alert", || {
        let metrics = Request::get("/metrics").expect(addrs[2]).text();
        metrics.contains("\nrs_registry_troubles 1\n").then_some(()).ok_or(metrics)
    });
    let noted = vault(addrs[2], "the alert is acknowledged", |vault| vault["on_it"]["who"] == "Ann");

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_nodes();
    for addr in &addrs {
        let known = vault(*addr, "the alert survives the restart", |vault| vault["gone"] == 3);
        assert_eq!((&known["since_ms"], &known["on_it"]), (&noted["since_ms"], &noted["on_it"]));
    }
    let told = run_ok(&["get", "troubles", "--urls", &format!("http://{}", addrs[1])]);
    assert!(
        told.contains("- VAULT: The lease of its last instance expired")
            && told.contains("acknowledged by Ann"),
        "{told}"
    );

    let forget = Request::delete("/api/applications/vault/gone");
    assert_eq!(forget.expect(addrs[2]).status, 204);
    for addr in &addrs {
        vault(*addr, "the alert is cleared", Value::is_null);
    }
}
