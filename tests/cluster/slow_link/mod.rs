//! A follower behind a 1 Mbit/s link catches up, and nothing is sent to it twice.
//!
//! The tests bound the bytes that cross the link, not the time, so they do not depend on the speed of the machine.

mod proxy;

use std::time::{Duration, Instant};
use std::{fs, thread};

use proxy::{Link, Proxy};
use rand::RngExt;
use rand::distr::Alphanumeric;
use rs_registry_testkit::{Cluster, Document, Request, applications, free_addr, until, until_within};
use serde_json::{Value, json};

const SLOW: usize = 2;
const APP: &str = "LARGE";
const INSTANCE_BYTES: u64 = 30_000;
/// Several times what the link needs for the largest transfer.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);
/// A snapshot of this many instances takes 20 s, twice as long as HTTP/2 keep-alive waits.
const SNAPSHOT_INSTANCES: u64 = 80;
/// A transfer that starts after this much idle time is ahead of the next keep-alive ping.
const IDLE_UNTIL_PING: Duration = Duration::from_millis(4800);
const SHORT_LOG: [&str; 4] = ["--snapshot-entries", "100", "--snapshot-keep-entries", "0"];
/// An election would restart the transfer, so a busy machine must not trigger one.
const STABLE_LEADER: [&str; 6] = [
    "--heartbeat-interval-ms",
    "500",
    "--election-timeout-min-ms",
    "2000",
    "--election-timeout-max-ms",
    "3000",
];

#[test]
#[ignore = "takes 15 s at 1 Mbit/s"]
fn a_new_leader_finds_the_end_of_the_log_and_sends_the_rest() {
    let (mut cluster, proxies) = start(&[]);
    register(&cluster, 0..40);
    cluster.wait_converged();
    cluster.nodes[SLOW].kill();
    register(&cluster, 40..80);
    // The new leader has to probe for the follower's last entry.
    transfer_leadership(&mut cluster, 1);

    let link = &proxies[SLOW].to_server;
    link.throttle();
    cluster.nodes[SLOW].start();
    wait_for_catch_up(&mut cluster, "log", || {});
    assert_sent_once(link, 40);
    assert_converged(&mut cluster, 80);
}

#[test]
#[ignore = "takes 15 s at 1 Mbit/s"]
fn an_entry_may_take_longer_than_the_append_timeout() {
    let (mut cluster, proxies) = start(&[]);
    let registration = |number| {
        let document = large_instance(number);
        let body: Value = serde_json::from_str(&document.json()).expect("JSON");
        json!({"appName": APP, "id": document.id, "action": "Register", "instanceInfo": body["instance"]})
    };
    let batch = json!({"replicationList": (0..30).map(registration).collect::<Vec<_>>()});
    let request = Request::post("/eureka/peerreplication/batch/").accept_json().json(batch.to_string());

    write(&Document::new("SMALL", "i-0").lease_secs(3600).register(), cluster.addrs()[0]);
    let idle_since = Instant::now();
    let before = cluster.wait_converged()[0].last_log_index.expect("an index");
    let link = &proxies[SLOW].to_server;
    link.throttle();
    thread::sleep(IDLE_UNTIL_PING.saturating_sub(idle_since.elapsed()));
    assert_eq!(request.expect(cluster.addrs()[0]).status, 200);
    let after = cluster.nodes[0].view().expect("a view").last_log_index.expect("an index");
    assert!(after - before <= 2, "the batch was split into {} entries", after - before);

    wait_for_catch_up(&mut cluster, "one entry", || {});
    assert_sent_once(link, 30);
    assert_converged(&mut cluster, 30);
}

#[test]
#[ignore = "takes 25 s at 1 Mbit/s"]
fn one_snapshot_suffices_while_the_leader_takes_newer_ones() {
    let (mut cluster, proxies) = start(&SHORT_LOG);
    cluster.nodes[SLOW].kill();
    register(&cluster, 0..SNAPSHOT_INSTANCES);
    write_until_purged(&mut cluster, &[0, 1]);
    let first_snapshot = cluster.nodes[0].view().expect("a view").snapshot_index;

    let (link, leader_addr) = (&proxies[SLOW].to_server, cluster.addrs()[0]);
    link.throttle();
    cluster.nodes[SLOW].start();
    let renewal = Document::new(APP, "i-0").renew();
    // Enough for two more snapshots, starting once the first is in transit.
    let mut renewals = 0..210;
    wait_for_catch_up(&mut cluster, "snapshot", || {
        if link.throttled_bytes() > 200_000 {
            renewals.by_ref().for_each(|_| write(&renewal, leader_addr));
        }
    });
    assert!(cluster.nodes[0].view().expect("a view").snapshot_index > first_snapshot);
    assert_converged(&mut cluster, SNAPSHOT_INSTANCES);
    assert_sent_once(link, SNAPSHOT_INSTANCES);
    write_until_purged(&mut cluster, &[0]);
}

#[test]
#[ignore = "takes 40 s at 1 Mbit/s"]
fn a_node_that_lost_its_state_downloads_a_snapshot() {
    // More than the link carries in the 30 s that a node waits for a peer to offer a snapshot.
    const INSTANCES: u64 = 135;
    let (mut cluster, proxies) = start(&SHORT_LOG);
    register(&cluster, 0..INSTANCES);
    write_until_purged(&mut cluster, &[0, 1, SLOW]);
    cluster.nodes[SLOW].kill();
    let dir = &cluster.nodes[SLOW].spec.data_dir;
    fs::remove_dir_all(dir.join("state")).expect("a stored state");
    fs::remove_file(dir.join("snapshot/current")).expect("a snapshot");

    proxies[..SLOW].iter().for_each(|proxy| proxy.from_server.throttle());
    cluster.nodes[SLOW].start();
    wait_for_catch_up(&mut cluster, "download", || {});
    proxies[..SLOW].iter().for_each(|proxy| assert_sent_once(&proxy.from_server, INSTANCES));
    assert_converged(&mut cluster, INSTANCES);
}

/// Starts three nodes with a proxy in front of each peer port. The first node leads.
fn start(flags: &[&str]) -> (Cluster, Vec<Proxy>) {
    let mut proxies = Vec::new();
    let mut cluster = Cluster::start_prepared(3, |specs| {
        for spec in specs {
            let listen_addr = free_addr();
            proxies.push(Proxy::start(spec.peer, listen_addr));
            let listen = ["--peer-listen-addr", &listen_addr.to_string()];
            spec.extra_flags =
                [flags, &STABLE_LEADER, &listen].concat().into_iter().map(str::to_owned).collect();
        }
    });
    transfer_leadership(&mut cluster, 0);
    (cluster, proxies)
}

fn transfer_leadership(cluster: &mut Cluster, to: usize) {
    let body = json!({"to": cluster.nodes[to].spec.id}).to_string();
    let request = Request::post("/api/cluster/transfer-leader").json(body);
    until("leadership is transferred", || match cluster.leader() {
        leader if leader == to => Ok(()),
        leader => Err(request.expect(cluster.addrs()[leader]).text()),
    });
}

/// An instance with metadata that does not compress.
fn large_instance(number: u64) -> Document {
    let random = rand::rng().sample_iter(Alphanumeric).take(INSTANCE_BYTES as usize);
    let metadata = json!({"padding": random.map(char::from).collect::<String>()});
    Document::new(APP, &format!("i-{number}")).lease_secs(3600).set("metadata", metadata)
}

fn register(cluster: &Cluster, numbers: std::ops::Range<u64>) {
    numbers.for_each(|number| write(&large_instance(number).register(), cluster.addrs()[0]));
}

fn write(request: &Request, addr: std::net::SocketAddr) {
    until("the write succeeds", || match request.expect(addr).status {
        200 | 204 => Ok(()),
        status => Err(format!("status {status}")),
    });
}

/// Renews a lease until these nodes have purged everything that was written before.
fn write_until_purged(cluster: &mut Cluster, nodes: &[usize]) {
    let written = cluster.wait_converged()[0].last_log_index;
    until("the log is purged", || {
        (0..10).for_each(|_| write(&Document::new(APP, "i-0").renew(), cluster.addrs()[0]));
        nodes.iter().try_for_each(|index| {
            let view = cluster.nodes[*index].view()?;
            (view.purged_index >= written).then_some(()).ok_or(format!("{view:?}"))
        })
    });
}

/// Waits until the slow node has applied the leader's log, calling `meanwhile` between polls.
fn wait_for_catch_up(cluster: &mut Cluster, name: &str, mut meanwhile: impl FnMut()) {
    let start = Instant::now();
    until_within(CATCH_UP_TIMEOUT, "the slow node catches up", || {
        meanwhile();
        thread::sleep(Duration::from_millis(100));
        assert_eq!(cluster.nodes[SLOW].exited(), None);
        let (applied, last) =
            (cluster.nodes[SLOW].view()?.applied_index, cluster.nodes[0].view()?.last_log_index);
        (applied == last).then_some(()).ok_or(format!("applied {applied:?} of {last:?}"))
    });
    println!("slow link: {name} took {:.1?}", start.elapsed());
}

/// The allowance covers heartbeats and probes, but not a transfer that restarts halfway.
fn assert_sent_once(link: &Link, instances: u64) {
    let (sent, payload) = (link.throttled_bytes(), instances * INSTANCE_BYTES);
    println!("slow link: {sent} bytes for a payload of {payload}");
    assert!(sent < payload * 3 / 2, "{sent} bytes were sent for a payload of {payload}");
}

fn assert_converged(cluster: &mut Cluster, instances: u64) {
    cluster.nodes[SLOW].wait_ready();
    cluster.assert_states_equal();
    assert_eq!(applications(cluster.addrs()[SLOW])[APP].len() as u64, instances);
}
