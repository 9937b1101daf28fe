//! A node without a quorum shows its callers the writes that it rejects.

use std::net::{Ipv4Addr, SocketAddr};

use rs_registry_testkit::{
    Cluster, Document, MetricSamples, Request, Response, applications, free_addr, run, run_ok, until,
};
use serde_json::json;

use super::dns;

const HEADER: &str = "X-Registry-Provisional";

fn orders(id: &str) -> Document {
    Document::new("ORDERS", id).lease_secs(3600)
}

fn listed(addr: SocketAddr) -> Vec<String> {
    applications(addr).remove("ORDERS").unwrap_or_default().into_keys().collect()
}

fn wait_until_isolated(addr: SocketAddr) {
    until("the node is isolated", || {
        let status = Request::get("/api/cluster").send(addr).map_err(|error| error.to_string())?.value();
        if status["last_contact_ms"].as_u64() > Some(5000) { Ok(()) } else { Err(status.to_string()) }
    });
}

/// Registers `old`, and kills every node but one follower, whose index it returns.
fn lose_quorum(cluster: &mut Cluster) -> usize {
    let survivor = cluster.follower();
    orders("old").register().expect_eventually(cluster.addrs()[survivor], 204);
    cluster.wait_converged();
    for offset in [1, 2] {
        cluster.nodes[(survivor + offset) % 3].kill();
    }
    wait_until_isolated(cluster.addrs()[survivor]);
    survivor
}

fn restore_quorum(cluster: &mut Cluster, survivor: usize) {
    for offset in [1, 2] {
        cluster.nodes[(survivor + offset) % 3].start();
    }
    cluster.nodes.iter_mut().for_each(|node| node.wait_ready());
    cluster.wait_converged();
}

fn fetch(page: &str, previous: &Response, addr: SocketAddr) -> Response {
    let cookie = previous.header("Set-Cookie").unwrap().split(';').next().unwrap();
    Request::get(page).accept_json().header("Cookie", cookie).expect(addr)
}

fn forces_full_fetch(delta: &Response) -> bool {
    delta.text().contains("UNKNOWN_0_")
}

#[test]
fn survivor_that_is_restarted_with_the_default_shows_a_replacement_and_commits_nothing() {
    let mut cluster = Cluster::start_with(3, &["--provisional-changes=false"]);
    let survivor = lose_quorum(&mut cluster);
    let addr = cluster.addrs()[survivor];
    let new = orders("new").set("ipAddr", json!("10.0.0.2"));
    assert_eq!(new.register().expect(addr).status, 503);
    assert_eq!(listed(addr), ["old"], "the setting is off");

    let dns_addr = free_addr();
    let node = &mut cluster.nodes[survivor];
    node.terminate();
    node.spec.extra_flags = vec![format!("--dns-addr={dns_addr}")];
    node.start();
    wait_until_isolated(addr);
    assert_eq!(new.register().expect(addr).status, 503);
    assert_eq!(orders("old").cancel().expect(addr).status, 503);
    assert_eq!(listed(addr), ["new"]);

    let full_fetch = Request::get("/eureka/apps").accept_json();
    let cached = full_fetch.expect(addr);
    assert_eq!(cached.header(HEADER), Some("2"));
    assert_eq!(full_fetch.header("If-None-Match", cached.header("ETag").unwrap()).expect(addr).status, 200);
    assert_eq!(MetricSamples::scrape(addr).value("rs_registry_provisional_changes"), 2.0);
    let urls = format!("--urls=http://{addr}");
    let table = run_ok(&["get", "provisional", &urls]);
    assert!(table.contains("new") && table.contains("deregistered"), "{table}");
    let committed = run(&["get", "ORDERS", &urls]);
    assert!(String::from_utf8_lossy(&committed.stdout).contains("old"), "{committed:?}");
    assert!(String::from_utf8_lossy(&committed.stderr).contains("get provisional"), "{committed:?}");
    for (name, expected) in [("ORDERS/new", "see it as UP"), ("ORDERS/old", "see it as deregistered")] {
        let text = run_ok(&["describe", name, &urls]);
        assert!(text.contains(expected), "{text}");
    }
    let status = run(&["cluster", "status", &urls]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("ORDERS/old is deregistered"), "{status:?}");

    restore_quorum(&mut cluster, survivor);
    cluster.assert_states_equal();
    let other = cluster.addrs()[(survivor + 1) % 3];
    assert_eq!(listed(addr), ["new"]);
    assert_eq!(listed(other), ["old"]);
    let answer = dns::send_udp(dns_addr, &dns::query("orders.eureka.internal")).unwrap();
    assert_eq!(dns::addresses(&answer), [Ipv4Addr::new(10, 0, 0, 2)]);
    Request::get("/eureka/apps/ORDERS/new?consistency=linearizable").expect_eventually(addr, 404);
    let mut cached = fetch("/eureka/apps/delta", &fetch("/eureka/apps", &cached, addr), addr);
    assert!(!forces_full_fetch(&cached));
    assert!(forces_full_fetch(&fetch("/eureka/apps/delta", &cached, other)));

    new.renew().expect_eventually(addr, 404);
    new.register().expect_eventually(other, 204);
    until("a heartbeat has ended the deregistration", || {
        orders("old").renew().expect(other);
        cached = fetch("/eureka/apps/delta", &cached, addr);
        if cached.header(HEADER).is_none() { Ok(()) } else { Err(cached.text()) }
    });
    assert_eq!(cached.value()["applications"]["apps__hashcode"], "UP_2_");
    assert!(!forces_full_fetch(&fetch("/eureka/apps/delta", &cached, other)));
}
