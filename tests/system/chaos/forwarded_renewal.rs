//! Renewals sent to a lagging follower. The follower has not seen the instances yet, but its responses must
//! match the leader's log.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Connection, Document, Request};

use super::trial::Trial;

const ROUNDS: usize = 2;
const RENEWALS: usize = 20;
/// Outlasts these tests, because the load does not renew these leases.
const LEASE_SECS: u32 = 300;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client waits before it fails over to another node.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(300);

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn lagging_follower_does_not_return_404_from_stale_state() {
    let mut trial = Trial::start("renewals at a follower that is behind");
    for round in 0..ROUNDS {
        let documents = documents(&format!("behind-{round}"));
        trial.with_fault(|trial| {
            let PausedFollower { follower, follower_addr, leader_addr, mut connections } =
                PausedFollower::new(trial, RESPONSE_TIMEOUT);
            register(&documents, leader_addr);
            for (document, connection) in documents.iter().zip(&mut connections) {
                connection
                    .send(&document.renew().bytes(follower_addr))
                    .expect("the kernel buffers the request");
            }
            trial.cluster.nodes[follower].resume();
            for (document, connection) in documents.iter().zip(&mut connections) {
                let response =
                    connection.receive("PUT").unwrap_or_else(|error| panic!("{document:?}: {error}"));
                assert_eq!(response.status, 200, "renewal of {} on a lagging follower", document.id);
            }
        });
        cancel(&documents, trial.cluster.addrs()[0]);
    }
    trial.finish();
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn client_gets_the_correct_response_after_failover() {
    let mut trial = Trial::start("renewals at another node after a time-out");
    for round in 0..ROUNDS {
        let documents = documents(&format!("again-{round}"));
        let (renewed, cancelled) = documents.split_at(RENEWALS / 2);
        trial.with_fault(|trial| {
            let PausedFollower { follower, follower_addr, leader_addr, mut connections } =
                PausedFollower::new(trial, FAILOVER_TIMEOUT);
            register(&documents, leader_addr);
            for (document, connection) in documents.iter().zip(&mut connections) {
                connection
                    .send(&document.renew().bytes(follower_addr))
                    .expect("the kernel buffers the request");
            }
            // Concurrently, or the pause would exceed 5 s and the follower would reject reads as stale.
            thread::scope(|scope| {
                for connection in &mut connections {
                    scope.spawn(|| connection.receive("PUT").expect_err("a paused node must not respond"));
                }
            });
            assert_status(200, renewed.iter().map(Document::renew), leader_addr);
            cancel(cancelled, leader_addr);
            assert_status(404, cancelled.iter().map(Document::renew), leader_addr);
            trial.cluster.nodes[follower].resume();
        });
        // The renewals that the follower forwarded late must not resurrect or remove any instance.
        for addr in trial.cluster.addrs() {
            assert_status(200, renewed.iter().map(Document::renew), addr);
            assert_status(404, cancelled.iter().map(Document::renew), addr);
            assert_status(404, cancelled.iter().map(Document::read), addr);
        }
        cancel(renewed, trial.cluster.addrs()[0]);
    }
    trial.finish();
}

fn documents(name: &str) -> Vec<Document> {
    let document = |number| Document::new("BEHIND", &format!("{name}-{number}")).lease_secs(LEASE_SECS);
    (0..RENEWALS).map(document).collect()
}

/// A paused follower and connections that were opened before it was paused.
struct PausedFollower {
    follower: usize,
    follower_addr: SocketAddr,
    leader_addr: SocketAddr,
    connections: Vec<Connection>,
}

impl PausedFollower {
    fn new(trial: &mut Trial, timeout: Duration) -> Self {
        let (leader, follower) = (trial.cluster.leader(), trial.cluster.follower());
        let addrs = trial.cluster.addrs();
        let (follower_addr, leader_addr) = (addrs[follower], addrs[leader]);
        let open = |_| Connection::open(follower_addr, timeout).expect("connect to the follower");
        let connections = (0..RENEWALS).map(open).collect();
        trial.cluster.nodes[follower].pause();
        // Let the follower apply everything it has received, so that it lacks only later writes.
        thread::sleep(FAILOVER_TIMEOUT);
        Self { follower, follower_addr, leader_addr, connections }
    }
}

fn register(documents: &[Document], addr: SocketAddr) {
    assert_status(204, documents.iter().map(Document::register), addr);
}

fn cancel(documents: &[Document], addr: SocketAddr) {
    assert_status(200, documents.iter().map(Document::cancel), addr);
}

fn assert_status(status: u16, requests: impl Iterator<Item = Request>, addr: SocketAddr) {
    for request in requests {
        assert_eq!(request.expect(addr).status, status, "{request:?} at {addr}");
    }
}
