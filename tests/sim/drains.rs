//! A drain completes once every caller has fetched the change, and no sooner.

use rs_registry_testkit::{Document, Request};
use serde_json::json;

use super::network::NodeId;
use super::poller::{ClientProfile, Poller};
use super::scripted_cluster::ScriptedCluster;
use super::scripted_requests::submit;

pub fn drain(document: &Document, timeout_secs: u64) -> Request {
    let query = format!("value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout={timeout_secs}s");
    Request::put(&format!("{}/status?{query}", document.path()))
}

/// Registers an application at the address that all pollers share.
fn register_caller(cluster: &mut ScriptedCluster, app: &str, id: &str) {
    let caller = Document::new(app, id).lease_secs(3600).set("ipAddr", json!("127.0.0.1"));
    cluster.expect(1, &caller.register(), 204);
}

/// Starts a cluster with two `ORDERS` instances and a caller. Also returns the first instance.
pub fn start_with_orders(size: NodeId) -> (ScriptedCluster, Document) {
    let mut cluster = ScriptedCluster::start(size, &[]);
    let [first, second] = ["o-1", "o-2"].map(|id| Document::new("ORDERS", id));
    for document in [&first, &second] {
        cluster.expect(1, &document.register(), 204);
    }
    register_caller(&mut cluster, "BILLING", "b-1");
    (cluster, first)
}

fn wait_for_fetch(cluster: &mut ScriptedCluster, poller: usize) {
    let count = cluster.poller(poller).fetch_count;
    while cluster.poller(poller).fetch_count == count {
        cluster.run_ms(1);
    }
}

/// Returns how long the drain took, in milliseconds.
#[track_caller]
fn assert_drains(cluster: &mut ScriptedCluster, node: NodeId, document: &Document) -> u64 {
    let started_ms = cluster.now_ms();
    let outcome = cluster.request(node, &drain(document, 60)).value();
    assert_eq!(outcome["state"], "drained", "{outcome}");
    cluster.now_ms() - started_ms
}

#[test]
fn drain_completes_within_one_poll_interval_plus_500ms() {
    const INTERVAL_MS: u64 = 2000;
    // Request patterns of real Java, Python and Node.js clients.
    const CLIENTS: [ClientProfile; 5] = [
        ClientProfile { user_agent: "Java/17.0.15", path: "/eureka/apps/delta", sends_cookies: true },
        ClientProfile { user_agent: "Python-urllib/3.11", path: "/eureka/apps/", sends_cookies: false },
        ClientProfile { user_agent: "python-requests/2.32.3", path: "/eureka/apps/", sends_cookies: true },
        ClientProfile { user_agent: "node", path: "/eureka/apps", sends_cookies: false },
        ClientProfile { user_agent: "node", path: "/eureka/apps", sends_cookies: true },
    ];
    let (mut cluster, instance) = start_with_orders(3);
    for id in ["c-1", "c-2", "c-3"] {
        register_caller(&mut cluster, "CART", id);
    }
    let pollers = CLIENTS.map(|profile| {
        cluster.run_ms(INTERVAL_MS / 11);
        cluster.add_poller(Poller::with_profile(profile, &[3], INTERVAL_MS))
    });
    cluster.run_ms(3 * INTERVAL_MS);
    for last in pollers {
        cluster.expect(1, &instance.register(), 204);
        cluster.run_ms(2 * INTERVAL_MS);
        assert_eq!(pollers.map(|poller| cluster.poller(poller).saw_out_of_service), [false; 5]);
        // The drain then has to wait for a whole interval.
        wait_for_fetch(&mut cluster, last);
        let duration_ms = assert_drains(&mut cluster, 2, &instance);
        assert_eq!(pollers.map(|poller| cluster.poller(poller).saw_out_of_service), [true; 5]);
        assert!(duration_ms <= INTERVAL_MS + 500, "{duration_ms} ms");
    }
}

#[test]
fn frozen_caller_delays_drain_by_at_most_two_intervals() {
    const INTERVAL_MS: u64 = 3000;
    let (mut cluster, instance) = start_with_orders(1);
    let poller = cluster.add_poller(Poller::new(&[1], INTERVAL_MS));
    cluster.run_ms(2 * INTERVAL_MS);
    wait_for_fetch(&mut cluster, poller);
    cluster.poller(poller).freeze();
    let duration_ms = assert_drains(&mut cluster, 1, &instance);
    assert!((INTERVAL_MS..=2 * INTERVAL_MS + 500).contains(&duration_ms), "{duration_ms} ms");
}

#[test]
fn drain_waits_for_both_callers_sharing_an_address() {
    const INTERVAL_MS: u64 = 4000;
    let (mut cluster, instance) = start_with_orders(1);
    register_caller(&mut cluster, "CART", "c-1");
    let first = cluster.add_poller(Poller::new(&[1], INTERVAL_MS));
    // One sees a change long before the other.
    cluster.run_ms(INTERVAL_MS / 4);
    let second = cluster.add_poller(Poller::new(&[1], INTERVAL_MS));
    cluster.run_ms(2 * INTERVAL_MS);
    wait_for_fetch(&mut cluster, first);
    assert_drains(&mut cluster, 1, &instance);
    assert_eq!([first, second].map(|poller| cluster.poller(poller).saw_out_of_service), [true; 2]);
}

#[test]
fn drain_waits_for_readers_of_failed_node_to_fail_over() {
    let (mut cluster, instance) = start_with_orders(3);
    let poller = cluster.add_poller(Poller::new(&[3, 1], 3000));
    cluster.run_secs(7);
    // Its next fetch comes after its node has died.
    wait_for_fetch(&mut cluster, poller);
    let draining = submit(cluster.node(2), &drain(&instance, 60));
    cluster.run_ms(200);
    assert_eq!(cluster.status(2, &instance).as_deref(), Some("OUT_OF_SERVICE"));
    cluster.node(3).kill();
    assert_eq!(cluster.response(draining).value()["state"], "drained");
    assert!(cluster.poller(poller).saw_out_of_service);
}

#[test]
fn drain_is_not_confirmed_if_a_node_freezes_before_it_reports_its_first_caller() {
    let (mut cluster, instance) = start_with_orders(3);
    // This collects a report from each node, none of which has a reader yet.
    cluster.get_at(2, "/api/cluster?ask=members");
    cluster.expect(3, &Request::get("/eureka/apps/delta"), 200);
    cluster.freeze(3);
    assert_eq!(cluster.request(2, &drain(&instance, 12)).value()["state"], "timed_out");
}

#[test]
fn drain_is_not_confirmed_while_a_caller_may_hang_on_a_frozen_node() {
    let (mut cluster, instance) = start_with_orders(3);
    cluster.add_poller(Poller::new(&[3], 1000));
    cluster.run_secs(3);
    assert_eq!(cluster.get_at(2, "/api/readers")["readers"][0]["interval_ms"], 1000);
    cluster.freeze(3);
    // A reader with short timeouts would have failed over after 6 s.
    assert_eq!(cluster.request(2, &drain(&instance, 12)).value()["state"], "timed_out");
}
