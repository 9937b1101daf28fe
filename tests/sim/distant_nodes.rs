//! Clusters whose nodes are far apart, with the settings that `docs/install/sizing.md` gives for that distance.

use axum::http::Method;
use rs_registry_core::registry::PathFaultCause;
use tokio::sync::oneshot::Receiver;

use super::host::SimResponse;
use super::network::NodeId;
use super::probe_model::PortState;
use super::scripted_cluster::{LEASE_SECS, ScriptedCluster, send};

const RENEWAL: &str = "/eureka/apps/ORDERS/0";
const LONG_TIMEOUTS: [(&str, &str); 4] = [
    ("heartbeat_interval_ms", "200"),
    ("election_timeout_min_ms", "400"),
    ("election_timeout_max_ms", "800"),
    ("write_timeout_ms", "5000"),
];

fn start(size: NodeId, round_trip_ms: u64, seed: u64) -> ScriptedCluster {
    let settings: &[_] = if round_trip_ms > 200 { &LONG_TIMEOUTS } else { &[] };
    let mut cluster = ScriptedCluster::start_apart(size, round_trip_ms, seed, settings);
    let leader = cluster.leader();
    cluster.deploy("ORDERS", 1, leader);
    cluster
}

fn term(cluster: &mut ScriptedCluster) -> u64 {
    cluster.get("/api/cluster")["term"].as_u64().expect("a term")
}

/// Renews at each of `nodes` every `interval_ms`, and returns the pending responses.
fn renew(
    cluster: &mut ScriptedCluster,
    nodes: &[NodeId],
    interval_ms: u64,
    secs: u64,
) -> Vec<Receiver<SimResponse>> {
    let mut responses = Vec::new();
    for _ in 0..secs * 1000 / interval_ms {
        for id in nodes {
            responses.push(send(cluster.node(*id), Method::PUT, RENEWAL, String::new()));
        }
        cluster.run_ms(interval_ms);
    }
    responses
}

/// Renews at the other two nodes meanwhile.
fn restart_each_node(cluster: &mut ScriptedCluster) -> Vec<Receiver<SimResponse>> {
    let mut responses = Vec::new();
    for restarted in [1, 2, 3] {
        let others: Vec<NodeId> = (1..=3).filter(|id| *id != restarted).collect();
        cluster.node(restarted).terminate();
        responses.extend(renew(cluster, &others, 250, 4));
        assert!(!cluster.node(restarted).is_running());
        cluster.node(restarted).start();
        responses.extend(renew(cluster, &others, 250, 6));
        // Unlike a real node, a simulated one does not drain its requests when it stops.
        cluster.run_secs(3);
    }
    responses
}

#[track_caller]
fn assert_undisturbed(cluster: &mut ScriptedCluster, responses: Vec<Receiver<SimResponse>>, case: &str) {
    cluster.run_secs(5);
    for (number, mut response) in responses.into_iter().enumerate() {
        assert_eq!(response.try_recv().expect("a response").status, 200, "{case}, renewal {number}");
    }
    assert_eq!(cluster.with_registry(|registry| registry.path_faults().to_vec()), [], "{case}");
}

#[test]
fn steady_cluster_accepts_every_request_and_expires_on_time() {
    for round_trip_ms in [115, 200, 400] {
        let case = format!("{round_trip_ms} ms");
        let mut cluster = start(3, round_trip_ms, 1);
        let first_term = term(&mut cluster);
        // The leader lease is hardest to keep while the log is idle.
        let responses = renew(&mut cluster, &[1, 2, 3], 1700, 20);
        assert_undisturbed(&mut cluster, responses, &case);
        for id in 1..=3 {
            let path = format!("{RENEWAL}?consistency=linearizable");
            assert_eq!(cluster.call(id, Method::GET, &path, String::new()).status, 200, "{case}");
        }
        for id in (1..=3).cycle().take(300) {
            cluster.run_ms(11);
            assert_eq!(cluster.call(id, Method::GET, "/readyz", String::new()).status, 200, "{case}");
        }

        let leader = cluster.leader();
        cluster.deploy("BILLING", 1, leader);
        cluster.silence("BILLING", 0..1, PortState::Refusing);
        renew(&mut cluster, &[leader], 700, LEASE_SECS - 1);
        assert_eq!(cluster.listed("BILLING"), 1, "{case}");
        cluster.run_ms(2000 + 2 * round_trip_ms);
        assert_eq!(cluster.listed("BILLING"), 0, "{case}");
        assert_eq!(term(&mut cluster), first_term, "{case}");
        assert_eq!(cluster.get("/api/cluster")["warnings"].as_array(), Some(&Vec::new()), "{case}");
    }
}

#[test]
fn rolling_restart_fails_no_renewal() {
    for (round_trip_ms, seed) in [(115, 1), (200, 2), (200, 3), (400, 4)] {
        let mut cluster = start(3, round_trip_ms, seed);
        let responses = restart_each_node(&mut cluster);
        assert_undisturbed(&mut cluster, responses, &format!("{round_trip_ms} ms, seed {seed}"));
    }
}

/// A quick restart can fall between two checks for a refused connection.
#[test]
fn restart_of_any_length_is_no_outage() {
    for round_trip_ms in [200, 400] {
        let mut cluster = start(3, round_trip_ms, 1);
        let follower = cluster.leader() % 3 + 1;
        for downtime_ms in (100..2000).step_by(130) {
            cluster.node(follower).kill();
            cluster.run_ms(downtime_ms);
            cluster.node(follower).start();
            assert_undisturbed(
                &mut cluster,
                Vec::new(),
                &format!("{round_trip_ms} ms, down for {downtime_ms} ms"),
            );
        }
    }
}

/// The leader needs another half second to commit what it has detected.
#[test]
fn frozen_node_is_detected_before_a_three_second_lease_expires() {
    for seed in 1..=3 {
        let mut cluster = start(3, 200, seed);
        let follower = cluster.leader() % 3 + 1;
        cluster.freeze(follower);
        cluster.run_ms(2400);
        assert_eq!(cluster.with_registry(|registry| registry.path_faults().len()), 1, "seed {seed}");
    }
}

/// Stops three of five nodes for long enough that the leader pauses its heartbeats. Returns the recorded faults of
/// the remaining follower.
fn faults_of_survivor(round_trip_ms: u64, survivor_freezes: bool) -> usize {
    let mut cluster = start(5, round_trip_ms, 1);
    let leader = cluster.leader();
    let survivor = leader % 5 + 1;
    let stopped: Vec<NodeId> = (1..=5).filter(|id| ![leader, survivor].contains(id)).collect();
    for id in &stopped {
        cluster.node(*id).kill();
    }
    cluster.run_secs(15);
    if survivor_freezes {
        cluster.freeze(survivor);
    }
    cluster.run_secs(5);
    for id in &stopped {
        cluster.node(*id).start();
    }
    cluster.run_secs(10);
    let outage = PathFaultCause::NodeUnreachable(survivor);
    cluster
        .with_registry(|registry| registry.path_faults().iter().filter(|fault| fault.cause == outage).count())
}

#[test]
fn leader_without_a_quorum_blames_a_follower_only_if_it_is_frozen() {
    for round_trip_ms in [0, 200, 400] {
        assert_eq!(faults_of_survivor(round_trip_ms, false), 0, "{round_trip_ms} ms, healthy");
        assert_eq!(faults_of_survivor(round_trip_ms, true), 1, "{round_trip_ms} ms, frozen");
    }
}

/// To the leader, an overloaded node looks the same as a distant one.
#[test]
fn slow_node_does_not_delay_the_detection_of_another() {
    let mut cluster = ScriptedCluster::start(5, &[]);
    cluster.deploy("ORDERS", 1, 1);
    cluster.move_away(5, 240);
    cluster.freeze(2);
    cluster.run_ms(1400);
    let causes = cluster.with_registry(|registry| {
        Vec::from_iter(registry.path_faults().iter().map(|fault| fault.cause.clone()))
    });
    assert_eq!(causes, [PathFaultCause::NodeUnreachable(2)]);
}

#[test]
fn one_distant_voter_completes_the_quorum_while_the_others_restart() {
    for distant in [2, 3] {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.deploy("ORDERS", 1, 1);
        cluster.move_away(distant, 200);
        let responses = restart_each_node(&mut cluster);
        assert_undisturbed(&mut cluster, responses, &format!("node {distant} is distant"));
    }
}

#[test]
fn leases_expire_while_only_a_distant_voter_completes_the_quorum() {
    let mut cluster = ScriptedCluster::start(3, &[]);
    cluster.move_away(3, 200);
    cluster.node(2).kill();
    cluster.deploy("ORDERS", 1, 1);
    cluster.deploy("BILLING", 1, 1);
    cluster.silence("BILLING", 0..1, PortState::Refusing);
    renew(&mut cluster, &[1], 100, LEASE_SECS - 1);
    assert_eq!(cluster.listed("BILLING"), 1);
    renew(&mut cluster, &[1], 100, 2);
    assert_eq!(cluster.listed("BILLING"), 0);
}

#[test]
fn lost_leader_is_replaced_in_one_election() {
    for (size, seed) in [(3, 1), (3, 2), (3, 3), (3, 4), (5, 5), (5, 6)] {
        let mut cluster = start(size, 200, seed);
        let first_term = term(&mut cluster);
        let lost = cluster.leader();
        if seed % 2 == 0 {
            cluster.node(lost).kill();
        } else {
            cluster.freeze(lost);
        }
        cluster.run_secs(3);
        let survivor = lost % size + 1;
        assert_eq!(cluster.call(survivor, Method::PUT, RENEWAL, String::new()).status, 200, "seed {seed}");
        assert_eq!(term(&mut cluster), first_term + 1, "seed {seed}");
    }
}

/// A vote request waits for its candidate's sync, which here outlasts the candidate's turn.
#[test]
fn lost_leader_is_replaced_in_one_election_on_slow_disks() {
    for (round_trip_ms, seed) in [(115, 1), (200, 2), (200, 3), (200, 4), (400, 5)] {
        let mut cluster = start(3, round_trip_ms, seed);
        let first_term = term(&mut cluster);
        let lost = cluster.leader();
        for id in 1..=3 {
            cluster.node(id).disk.set_sync_latency(900);
        }
        cluster.freeze(lost);
        cluster.run_secs(12);
        for survivor in (1..=3).filter(|id| *id != lost) {
            let status = cluster.node(survivor).status().expect("a running node");
            let case = format!("{round_trip_ms} ms, seed {seed}, node {survivor}");
            assert_eq!(status.term, first_term + 1, "{case}");
            assert!(status.leader_id.is_some(), "{case}");
        }
    }
}

#[test]
fn round_trip_beyond_the_timeouts_raises_a_warning() {
    let mut cluster = ScriptedCluster::start_apart(3, 350, 1, &[]);
    cluster.run_secs(15);
    let status = cluster.call(1, Method::GET, "/api/cluster", String::new());
    let status = String::from_utf8_lossy(&status.body);
    assert!(status.contains("a round trip is too long") && status.contains("they allow 250 ms"), "{status}");
}
