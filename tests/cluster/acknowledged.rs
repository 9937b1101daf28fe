//! Acknowledged registrations survive repeated leader kills, and all nodes converge on the same registry.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rs_registry_testkit::{Applications, Cluster, Document, Node, StopOnDrop, applications, until};

const CLIENTS: usize = 6;
const LEADER_KILLS: usize = 4;
/// Minimum number of log entries written between kills. Several writes may share an entry.
const ENTRIES_BETWEEN_KILLS: u64 = 50;
/// Outlasts the test, because these leases are never renewed.
const LEASE_SECS: u32 = 3_600;

#[test]
#[ignore = "slow"]
fn acknowledged_registrations_survive_leader_kills() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let stop = AtomicBool::new(false);
    let acknowledged = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|client| {
                let (addrs, stop) = (&addrs, &stop);
                scope.spawn(move || register_until(stop, client, addrs))
            })
            .collect();
        // Stops the clients even if this thread panics.
        let stop_clients = StopOnDrop(&stop);
        for _ in 0..LEADER_KILLS {
            let leader = cluster.leader();
            wait_for_writes(&cluster.nodes[leader]);
            cluster.nodes[leader].kill();
            let survivor = cluster.leader();
            wait_for_writes(&cluster.nodes[survivor]);
            cluster.nodes[leader].start();
            cluster.nodes[leader].wait_ready();
        }
        drop(stop_clients);
        let writes = clients.into_iter().flat_map(|client| client.join().expect("client panicked"));
        writes.collect::<BTreeSet<(String, String)>>()
    });
    println!("{} registrations were acknowledged over {LEADER_KILLS} killed leaders", acknowledged.len());
    assert_no_lost_registrations(&mut cluster, &acknowledged);

    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    for node in &mut cluster.nodes {
        node.wait_ready();
    }
    assert_no_lost_registrations(&mut cluster, &acknowledged);
}

/// Registers instances round-robin across the nodes until `stop` is set. Returns the acknowledged ones.
fn register_until(stop: &AtomicBool, client: usize, addrs: &[SocketAddr]) -> Vec<(String, String)> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let document = Document::new(&format!("APP-{}", number % 7), &format!("c{client}-{number}"))
            .lease_secs(LEASE_SECS);
        let addr = addrs[(client + number) % addrs.len()];
        match document.register().send(addr) {
            Ok(response) if response.status == 204 => acknowledged.push((document.app, document.id)),
            Ok(response) => assert_eq!(response.status, 503, "registration must return 204 or 503"),
            // The node is dead; the test restarts it.
            Err(_) => thread::yield_now(),
        }
    }
    acknowledged
}

/// Waits until this node has applied [`ENTRIES_BETWEEN_KILLS`] more entries.
fn wait_for_writes(node: &Node) {
    let applied = || node.view().map(|view| view.applied_index.unwrap_or_default());
    let before = until("the node responds to /api/cluster", applied);
    until("clients make progress", || match applied()? - before {
        more if more >= ENTRIES_BETWEEN_KILLS => Ok(()),
        more => Err(format!("{more} more entries")),
    });
}

fn assert_no_lost_registrations(cluster: &mut Cluster, acknowledged: &BTreeSet<(String, String)>) {
    cluster.assert_states_equal();
    let registries: Vec<Applications> = cluster.addrs().into_iter().map(applications).collect();
    for (registry, node) in registries.iter().zip(1..) {
        let lost: Vec<_> = acknowledged
            .iter()
            .filter(|(app, id)| !registry.get(app).is_some_and(|instances| instances.contains_key(id)))
            .collect();
        assert!(lost.is_empty(), "node {node} lost {} of {}: {lost:?}", lost.len(), acknowledged.len());
        assert!(*registry == registries[0], "node {node} and node 1 have different registries");
    }
}

/// Clients never retry a deregistration, so the node retries for them if the leader fails to commit it.
#[test]
fn deregistration_is_retried_on_new_leader_if_old_one_hangs() {
    // The write must outlast an election, which takes up to four seconds even without a split vote.
    let mut cluster = Cluster::start_with(3, &["--write-timeout-ms=15000"]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let addr = cluster.addrs()[follower];
    let document = Document::new("CANCELLED", "i-1").lease_secs(3_600);
    assert_eq!(document.register().expect(addr).status, 204);
    // The paused leader receives the forwarded deregistration but never commits it.
    cluster.nodes[leader].pause();
    assert_eq!(document.cancel().expect(addr).status, 200);
    assert_eq!(document.read().expect(addr).status, 404);
    cluster.nodes[leader].resume();
    cluster.assert_states_equal();
}
