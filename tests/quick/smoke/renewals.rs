//! A renewed lease survives leader failures; an abandoned lease expires on every node.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, StopOnDrop, applications, until};

/// Leaves time for a client timeout and an election on a busy machine.
const LEASE_SECS: u32 = 8;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const CLIENTS: usize = 12;
/// After this timeout, a client fails over to the next node.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);
const LEADER_KILLS: usize = 2;

#[test]
fn renewed_lease_survives_failover_and_abandoned_lease_expires() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let abandoned = Document::new("ABANDONED", "i-1").lease_secs(LEASE_SECS);
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let stop_clients = StopOnDrop(&stop);
        let clients: Vec<_> = (0..CLIENTS)
            .map(|client| {
                let document = Document::new("RENEWED", &format!("i-{client}")).lease_secs(LEASE_SECS);
                assert_eq!(document.register().expect_available(addrs[client % addrs.len()]).status, 204);
                let (addrs, stop) = (&addrs, &stop);
                scope.spawn(move || renew_until(stop, &document, client, addrs))
            })
            .collect();
        for _ in 0..LEADER_KILLS {
            let leader = cluster.leader();
            assert_eq!(abandoned.register().expect_available(addrs[leader]).status, 204);
            // Otherwise a lagging node would seem to have expired this lease, and to have lost the earlier ones.
            for addr in &addrs {
                abandoned.read().expect_eventually(*addr, 200);
            }
            cluster.nodes[leader].kill();
            assert_expires_on_all_nodes(&mut cluster, &abandoned);
            assert_renewed_instances_present(&mut cluster);
            cluster.nodes[leader].start();
            cluster.nodes[leader].wait_ready();
        }
        drop(stop_clients);
        for client in clients {
            let not_found = client.join().expect("client panicked");
            assert_eq!(not_found, 0, "renewal of an active lease returned 404");
        }
    });
}

/// Renews once per second and fails over on errors, like a real client. Returns the number of 404 responses.
fn renew_until(stop: &AtomicBool, document: &Document, first: usize, addrs: &[SocketAddr]) -> usize {
    let mut node_index = first;
    let mut not_found = 0;
    let mut due = Instant::now() + RENEWAL_INTERVAL;
    while !stop.load(Ordering::Relaxed) {
        // This sleep is the client's renewal interval, not a wait for a condition.
        thread::sleep(due.saturating_duration_since(Instant::now()).min(Duration::from_millis(50)));
        if Instant::now() < due {
            continue;
        }
        match document.renew().read_timeout(CLIENT_TIMEOUT).send(addrs[node_index % addrs.len()]) {
            Ok(response) if response.status == 200 => due += RENEWAL_INTERVAL,
            Ok(response) if response.status == 404 => {
                not_found += 1;
                due += RENEWAL_INTERVAL;
            }
            _ => node_index += 1,
        }
    }
    not_found
}

fn assert_expires_on_all_nodes(cluster: &mut Cluster, document: &Document) {
    until("the abandoned lease expires on every node", || {
        for node in &mut cluster.nodes {
            if node.is_running() && document.read().send(node.spec.http).map_or(0, |read| read.status) != 404
            {
                return Err(format!("node {} still has it", node.spec.id));
            }
        }
        Ok(())
    });
}

fn assert_renewed_instances_present(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        if node.is_running() {
            let renewed = applications(node.spec.http).remove("RENEWED").unwrap_or_default();
            assert_eq!(renewed.len(), CLIENTS, "node {} shows {:?}", node.spec.id, renewed.keys());
        }
    }
}
