//! What an `alerts` webhook receives about a lost quorum, with the real delays.

use std::net::SocketAddr;
use std::time::{Duration, Instant};
use std::{fs, thread};

use rs_registry_testkit::webhook::WebhookReceiver;
use rs_registry_testkit::{Cluster, Document, NodeSpec, TestDir, free_addr, until_within};
use serde_json::{Value, json};

use super::network::NamespaceNetwork;

const PAGE: &str = "Critical: Quorum lost: registry is read-only.";
const RECOVERY: &str = "Resolved: The registry has a quorum again";
/// By this time, the first two nodes of a group have had their turn to send the page.
const TWO_TURNS: Duration = Duration::from_secs(95);
/// Longer than a recovery must last, and than the longest backoff.
const RECOVERY_TIME: Duration = Duration::from_secs(45);

fn start(size: u64, receiver: SocketAddr, prepare: impl FnOnce(&mut [NodeSpec])) -> Cluster {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), size, prepare);
    let config = cluster.scratch("config.toml");
    fs::write(&config, format!("[[webhook]]\nurl = \"http://{receiver}\"\nevents = \"alerts\"\n")).unwrap();
    for node in &mut cluster.nodes {
        node.spec.extra_flags.push(format!("--config={}", config.display()));
    }
    cluster.start_nodes();
    cluster
}

/// Includes duplicates.
fn quorum_events(receiver: &WebhookReceiver) -> Vec<Value> {
    let requests = receiver.requests.lock().unwrap();
    let events = requests.iter().flat_map(|(_, body)| body["events"].as_array().unwrap());
    events.filter(|event| event["kind"] == "quorum_lost").cloned().collect()
}

/// Waits for the event with this index, and returns its text.
fn wait_for_event(receiver: &WebhookReceiver, index: usize) -> String {
    until_within(TWO_TURNS, "a quorum event arrives", || {
        let events = quorum_events(receiver);
        let text = events.get(index).and_then(|event| event["text"].as_str());
        text.map(str::to_owned).ok_or_else(|| format!("{:?}", receiver.texts()))
    })
}

fn assert_one_page_and_its_recovery(receiver: &WebhookReceiver) {
    assert_eq!(wait_for_event(receiver, 1), RECOVERY);
    thread::sleep(Duration::from_secs(10));
    let events = quorum_events(receiver);
    let states: Vec<_> =
        events.iter().map(|event| json!([event["state"], event["key"], event["since_ms"]])).collect();
    let expected =
        ["started", "resolved"].map(|state| json!([state, "no_quorum Cluster", events[0]["since_ms"]]));
    assert_eq!(states, expected);
}

/// The leader survives with one follower, which keeps receiving its heartbeats.
#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn one_of_two_survivors_pages_and_reports_the_recovery_after_its_restart() {
    let receiver = WebhookReceiver::start(1);
    let mut cluster = start(5, receiver.addr, |_| {});
    for node in &mut cluster.nodes {
        node.terminate();
        node.start();
        node.wait_ready();
    }
    let leader = cluster.leader();
    let survivors = [leader, (leader + 1) % 5];
    let lost: Vec<usize> = (0..5).filter(|index| !survivors.contains(index)).collect();
    lost.iter().for_each(|index| cluster.nodes[*index].kill());
    let lost_at = Instant::now();

    let page = wait_for_event(&receiver, 0);
    assert!(lost_at.elapsed() >= Duration::from_secs(60), "paged after {:?}", lost_at.elapsed());
    let sender = survivors[0].min(survivors[1]);
    assert!(page.starts_with(&format!("{PAGE} Node {} cannot reach node", sender + 1)), "{page}");
    for index in &lost {
        assert!(page.contains(&cluster.nodes[*index].spec.peer.to_string()), "{page}");
    }
    assert!(page.ends_with("`rs-registry cluster status`.") && !page.contains("os error"), "{page}");

    cluster.nodes[sender].kill();
    cluster.nodes[sender].start();
    thread::sleep(TWO_TURNS);
    assert_eq!(receiver.texts(), [page]);
    lost.iter().for_each(|index| cluster.nodes[*index].start());
    assert_one_page_and_its_recovery(&receiver);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn partitioned_node_pages_only_if_it_knows_of_no_leader() {
    let network = NamespaceNetwork::build();
    let receiver = WebhookReceiver::start_at(SocketAddr::new(network.client_ip(), 0), 0);
    let mut cluster = start(3, receiver.addr, |specs| network.assign_namespaces(specs));
    let leader = cluster.leader();
    let (isolated, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let leader_addr = cluster.addrs()[leader];
    let assert_majority_works =
        || assert_eq!(Document::new("A", "a").register().expect(leader_addr).status, 204);

    network.cut(isolated, leader);
    network.cut(leader, isolated);
    cluster.nodes[isolated].wait_unready("no leader known");
    thread::sleep(TWO_TURNS);
    assert_majority_works();
    assert_eq!(quorum_events(&receiver), [Value::Null; 0]);

    network.cut(isolated, other);
    let page = wait_for_event(&receiver, 0);
    assert!(page.starts_with(&format!("{PAGE} Node {} cannot reach", isolated + 1)), "{page}");
    assert!(page.contains("they may have a quorum without it"), "{page}");
    assert_majority_works();

    for (from, to) in [(isolated, leader), (leader, isolated), (isolated, other)] {
        network.heal(from, to);
    }
    assert_one_page_and_its_recovery(&receiver);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn undelivered_page_does_not_arrive_after_the_recovery() {
    let addr = free_addr();
    let mut cluster = start(3, addr, |_| {});
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    until_within(TWO_TURNS, "the page fails", || {
        cluster.nodes[0].log().contains("failed to send quorum alert").then_some(()).ok_or(String::new())
    });
    cluster.nodes[1..].iter_mut().for_each(|node| node.start());
    cluster.nodes[0].wait_ready();
    let receiver = WebhookReceiver::start_at(addr, 0);
    thread::sleep(RECOVERY_TIME);
    assert_eq!(receiver.texts(), [""; 0]);
}
