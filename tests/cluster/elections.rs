//! Elections that do not wait for the election timeout. One split vote fails these tests, so `cargo test` omits them.

use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document};

/// Minimum election timeout for tests that expect an election before it elapses.
const MIN_ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

fn start_with_long_timeouts() -> Cluster {
    let min_timeout = format!("--election-timeout-min-ms={}", MIN_ELECTION_TIMEOUT.as_millis());
    // Followers campaign one heartbeat interval apart. If a vote takes longer, they split it and wait for the timeout.
    Cluster::start_with(
        3,
        &[&min_timeout, "--election-timeout-max-ms=100000", "--heartbeat-interval-ms=1000"],
    )
}

/// Checks that the leader did not wait for its election timeout.
fn assert_elected_early(cluster: &mut Cluster, leaderless_since: Instant) {
    cluster.leader();
    let elapsed = leaderless_since.elapsed();
    assert!(elapsed < MIN_ELECTION_TIMEOUT, "{elapsed:?}");
}

#[test]
fn nodes_started_together_elect_leader_before_election_timeout() {
    let mut cluster = start_with_long_timeouts();
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    let started_at = Instant::now();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    assert_elected_early(&mut cluster, started_at);
    cluster.nodes.iter_mut().for_each(|node| node.wait_ready());
}

#[test]
fn killed_leader_is_replaced_before_election_timeout() {
    let mut cluster = start_with_long_timeouts();
    let leader = cluster.leader();
    // A follower that lacks one of the entries from startup cannot win.
    Document::new("BEFORE", "b-1").register().expect_eventually(cluster.addrs()[leader], 204);
    cluster.wait_converged();
    let killed_at = Instant::now();
    cluster.nodes[leader].kill();
    assert_elected_early(&mut cluster, killed_at);
    let survivor = cluster.addrs()[(leader + 1) % 3];
    let document = Document::new("AFTER", "a-1");
    document.register().expect_eventually(survivor, 204);
    assert_ne!(cluster.leader(), leader);
}
