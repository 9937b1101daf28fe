//! Without a quorum, nodes serve reads that are marked as stale, reject writes, and show those writes provisionally.

use rs_registry_testkit::{Document, Request};
use serde_json::json;

use super::drains::{drain, start_with_orders};
use super::network::NodeId;
use super::poller::Poller;
use super::scripted_cluster::ScriptedCluster;
use super::scripted_requests::submit;

/// A node counts as isolated after 5 s without a leader.
const ISOLATION_SECS: u64 = 6;

fn orders(id: &str) -> Document {
    Document::new("ORDERS", id).lease_secs(3600)
}

fn lose(cluster: &mut ScriptedCluster, nodes: &[NodeId]) {
    // The survivors apply the last write.
    cluster.run_secs(1);
    nodes.iter().for_each(|node| cluster.node(*node).kill());
    cluster.run_secs(ISOLATION_SECS);
}

fn restore(cluster: &mut ScriptedCluster, nodes: &[NodeId]) {
    nodes.iter().for_each(|node| cluster.node(*node).start());
    nodes.iter().for_each(|node| cluster.wait_ready(*node));
}

#[test]
fn minority_node_serves_reads_and_rejects_writes() {
    /// The default write timeout, and the time that a heartbeat waits for its batch.
    const MAX_REJECTION_MS: u64 = 2200;
    // By default, reads would show the rejected writes provisionally.
    let mut cluster = ScriptedCluster::start(3, &[("provisional_changes", "false")]);
    let document = orders("i-1");
    cluster.expect(3, &document.register(), 204);
    let before = cluster.get_at(3, "/eureka/apps");
    cluster.node(1).kill();
    cluster.node(2).kill();

    let path = document.path();
    for write in [
        document.register(),
        document.renew(),
        Request::put(&format!("{path}/status?value=DOWN")),
        Request::delete(&format!("{path}/status")),
        Request::put(&format!("{path}/metadata?k=v")),
        document.cancel(),
        orders("unknown").renew(),
    ] {
        let sent_ms = cluster.now_ms();
        let response = cluster.expect(3, &write, 503);
        assert!(cluster.now_ms() - sent_ms <= MAX_REJECTION_MS, "{write:?}");
        assert!(
            response.header("retry-after").is_some_and(|secs| secs.parse::<u32>().is_ok()),
            "{response:?}"
        );
        assert!(response.body.is_empty(), "{response:?}");
    }
    let read = cluster.expect(3, &Request::get("/eureka/apps").accept_json(), 200);
    assert_eq!(read.value(), before);
    assert_eq!(read.header("x-registry-known-leader"), Some("false"));
    for read in [
        "/eureka/apps",
        "/eureka/apps/delta",
        &document.app_path(),
        &path,
        "/eureka/instances/i-1",
        "/eureka/vips/vip",
        "/eureka/svips/vip",
        "/eureka/status",
        "/serverinfo/statusoverrides",
    ] {
        let linearizable = Request::get(&format!("{read}?consistency=linearizable")).accept_json();
        assert_eq!(cluster.expect(3, &linearizable, 503).header("retry-after"), Some("1"), "{read}");
    }

    restore(&mut cluster, &[1, 2]);
    cluster.expect(3, &document.renew(), 200);
    cluster.expect(3, &document.cancel(), 200);
    cluster.assert_states_equal(&[1, 2, 3]);
}

/// Frozen nodes delay each poll, so the survivors' last reports of the old leader arrive late.
#[test]
fn survivors_of_an_election_and_a_quorum_loss_serve_every_fetch() {
    let long_timeouts = [
        ("heartbeat_interval_ms", "200"),
        ("election_timeout_min_ms", "1000"),
        ("election_timeout_max_ms", "2000"),
    ];
    for settings in [&[][..], &long_timeouts] {
        let mut cluster = ScriptedCluster::start(5, settings);
        cluster.expect(1, &orders("first").register(), 204);
        for (frozen, survivors, secs) in [(1..=1, 2..=5, 4), (2..=3, 4..=5, 12)] {
            frozen.for_each(|node| cluster.freeze(node));
            let end_ms = cluster.now_ms() + secs * 1000;
            while cluster.now_ms() < end_ms {
                for node in survivors.clone() {
                    cluster.expect(node, &Request::get("/eureka/apps"), 200);
                }
                cluster.run_ms(50);
            }
        }
    }
}

#[test]
fn follower_of_a_leader_without_a_quorum_is_isolated_until_the_quorum_returns() {
    let mut cluster = ScriptedCluster::start(5, &[]);
    cluster.expect(1, &orders("old").register(), 204);
    lose(&mut cluster, &[3, 4, 5]);
    // Spans a period with heartbeats and one without.
    for _ in 0..20 {
        cluster.expect(2, &Request::get("/readyz"), 503);
        let registry = cluster.expect(2, &Request::get("/eureka/apps"), 200);
        assert_eq!(registry.header("x-registry-known-leader"), Some("false"));
        assert!(registry.header("x-registry-last-contact").unwrap().parse::<u64>().unwrap() > 5000);
        cluster.run_ms(100);
    }
    cluster.expect(2, &orders("new").set("ipAddr", json!("10.0.0.2")).register(), 503);
    cluster.expect(2, &orders("old").cancel(), 503);
    assert_eq!(cluster.status(2, &orders("new")).as_deref(), Some("UP"));
    assert_eq!(cluster.status(2, &orders("old")), None);

    restore(&mut cluster, &[3]);
    cluster.wait_ready(2);
}

#[test]
fn provisional_changes_release_long_polls_and_block_only_their_own_drains() {
    let (mut cluster, drained) = start_with_orders(3);
    cluster.expect(1, &orders("old").register(), 204);
    lose(&mut cluster, &[1, 2]);
    let poller = cluster.add_poller(Poller::new(&[3], 500));
    cluster.expect(3, &orders("new").register(), 503);
    cluster.expect(3, &orders("old").set("ipAddr", json!("10.0.0.2")).register(), 503);
    restore(&mut cluster, &[1, 2]);

    // The restarted nodes' readers are unknown for a while.
    assert_eq!(cluster.request(1, &drain(&drained, 60)).value()["state"], "drained");
    assert!(cluster.poller(poller).saw_out_of_service);
    for coordinator in [3, 1] {
        let response = cluster.request(coordinator, &drain(&orders("old"), 2));
        assert_eq!(response.value()["state"], "timed_out", "{response:?}");
        assert!(response.text().contains("a caller"), "{response:?}");
    }

    // The end of a drain lets the provisional registration return the instance to service, which would release the
    // long poll below.
    cluster.run_secs(1);
    assert_eq!(cluster.status(3, &orders("old")).as_deref(), Some("UP"));
    let delta = Request::get("/eureka/apps/delta");
    let without_cookie = cluster.expect(3, &delta, 200);
    assert!(!without_cookie.forces_full_fetch());
    assert!(
        cluster.expect(3, &delta.header("Cookie", without_cookie.cookie().unwrap()), 200).forces_full_fetch()
    );

    let etag = without_cookie.header("etag").unwrap();
    let long_poll =
        submit(cluster.node(3), &Request::get("/eureka/hold-60s/apps/delta").header("If-None-Match", etag));
    cluster.run_secs(1);
    assert!(long_poll.is_empty());
    // This changes nothing in the committed registry.
    cluster.expect(3, &orders("new").cancel(), 404);
    assert_eq!(cluster.status(3, &orders("new")), None);
    cluster.run_secs(1);
    assert!(!long_poll.is_empty());
    assert!(cluster.response(long_poll).text().contains("DELETED"));
}
