//! A node without a quorum shows its callers the writes that it rejects.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{
    Cluster, Document, MetricSamples, Request, Response, applications, free_addr, run, run_ok, until,
};
use serde_json::json;

use super::dns;
use super::drain::{self, PollingReader};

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

#[test]
fn follower_of_a_leader_without_a_quorum_is_isolated_until_the_quorum_returns() {
    let mut cluster = Cluster::start(5);
    orders("old").register().expect_eventually(cluster.addrs()[0], 204);
    cluster.wait_converged();
    let leader = cluster.leader();
    let follower = (leader + 1) % 5;
    let addr = cluster.addrs()[follower];
    let lost = [2, 3, 4].map(|offset| (leader + offset) % 5);
    cluster.kill_together(&lost);
    wait_until_isolated(addr);
    // Spans a period with heartbeats and one without.
    for _ in 0..20 {
        assert_eq!(Request::get("/readyz").expect(addr).status, 503);
        let registry = Request::get("/eureka/apps").expect(addr);
        assert_eq!(registry.header("X-Registry-Known-Leader"), Some("false"));
        assert!(registry.header("X-Registry-Last-Contact").unwrap().parse::<u64>().unwrap() > 5000);
        thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(orders("new").set("ipAddr", json!("10.0.0.2")).register().expect(addr).status, 503);
    assert_eq!(orders("old").cancel().expect(addr).status, 503);
    assert_eq!(listed(addr), ["new"]);

    cluster.nodes[lost[0]].start();
    cluster.nodes[follower].wait_ready();
}

#[test]
fn provisional_changes_release_long_polls_and_block_only_their_own_drains() {
    let mut cluster = Cluster::start(3);
    let drained = drain::register(cluster.addrs()[0]);
    let survivor = lose_quorum(&mut cluster);
    let addr = cluster.addrs()[survivor];
    let other = cluster.addrs()[(survivor + 1) % 3];
    let reader = PollingReader::start(&[addr], Duration::from_millis(500));
    assert_eq!(orders("new").register().expect(addr).status, 503);
    assert_eq!(orders("old").set("ipAddr", json!("10.0.0.2")).register().expect(addr).status, 503);
    restore_quorum(&mut cluster, survivor);

    // The restarted nodes' readers are unknown for a while.
    let response =
        drain::drain(&drained, "&settle=0s&timeout=60s").read_timeout(Duration::from_secs(90)).expect(other);
    assert_eq!(response.value()["state"], "drained", "{}", response.text());
    assert!(reader.saw_out_of_service());
    for coordinator in [addr, other] {
        let response = drain::drain(&orders("old"), "&settle=0s&timeout=2s").expect(coordinator);
        assert_eq!(response.value()["state"], "timed_out", "{}", response.text());
        assert!(response.text().contains("a caller"), "{}", response.text());
    }

    // The end of a drain lets the provisional registration return the instance to service, which would release the
    // long poll below.
    until("the drain has ended at the survivor", || match drain::status(&orders("old"), addr) {
        status if status == "UP" => Ok(()),
        status => Err(status),
    });
    let without_cookie = Request::get("/eureka/apps/delta").expect(addr);
    assert!(!forces_full_fetch(&without_cookie));
    assert!(forces_full_fetch(&fetch("/eureka/apps/delta", &without_cookie, addr)));

    let long_poll = Request::get("/eureka/hold-60s/apps/delta")
        .header("If-None-Match", without_cookie.header("ETag").unwrap());
    let long_poll = thread::spawn(move || long_poll.expect(addr));
    until("the long poll waits", || {
        let held = MetricSamples::scrape(addr).value("rs_registry_held_requests");
        if held == 1.0 { Ok(()) } else { Err(held.to_string()) }
    });
    // This changes nothing in the committed registry.
    orders("new").cancel().expect_eventually(addr, 404);
    assert_eq!(orders("new").read().expect(addr).status, 404);
    assert!(long_poll.join().unwrap().text().contains("DELETED"));
}
