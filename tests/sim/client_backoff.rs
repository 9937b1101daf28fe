//! A node freezes while it handles heartbeats, too briefly for the leader to hold their leases. Spring clients with
//! the shortest interval time out, and with the default backoff, send their next heartbeat two intervals later. It
//! arrives just as the lease ends.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Method, Request};
use rs_registry::http::AfterIdle;
use rs_registry_core::registry::Registry;
use serde_json::json;
use tokio::sync::oneshot::{self, Receiver};

use super::host::{CpuAllocation, SimResponse};
use super::network::NodeId;
use super::scripted_cluster::{ScriptedCluster, send};

const INTERVAL_MS: u64 = 1000;
const LEASE_MS: u64 = 3 * INTERVAL_MS;
/// The clients' heartbeats are a millisecond apart, so that they cover a whole flush interval.
const CLIENTS: u64 = 100;
/// How late a client's timers may fire.
const TIMER_DELAY_MS: u64 = 50;
/// Each of these delays puts the freeze at another phase of the leader's flushes and checks.
const DELAYS_MS: [u64; 10] = [3, 103, 203, 303, 403, 503, 603, 703, 803, 903];

fn register(cluster: &mut ScriptedCluster, node: NodeId) -> Vec<Receiver<SimResponse>> {
    let register_client = |id: u64| {
        let document = json!({"instance": {
            "instanceId": id.to_string(), "app": "ORDERS", "hostName": "host", "ipAddr": "127.0.0.1",
            "status": "UP", "dataCenterInfo": {"name": "MyOwn"},
            "leaseInfo": {"durationInSecs": LEASE_MS / 1000, "renewalIntervalInSecs": INTERVAL_MS / 1000},
        }});
        send(cluster.node(node), Method::POST, "/eureka/apps/ORDERS", document.to_string())
    };
    (0..CLIENTS).map(register_client).collect()
}

/// Takes a millisecond for each client.
fn send_heartbeats(cluster: &mut ScriptedCluster, node: NodeId) -> Vec<Receiver<SimResponse>> {
    let mut responses = Vec::new();
    for id in 0..CLIENTS {
        let request = Request::put(format!("/eureka/apps/ORDERS/{id}")).extension(AfterIdle);
        let request = request.body(Body::empty()).expect("a request");
        let (reply, response) = oneshot::channel();
        cluster.node(node).serve(request, None, Arc::default(), reply);
        responses.push(response);
        cluster.run_ms(1);
    }
    responses
}

fn count_with_status(responses: Vec<Receiver<SimResponse>>, status: u16) -> u64 {
    let statuses = responses.into_iter().map(|mut response| response.try_recv().expect("a response").status);
    statuses.filter(|actual| *actual == status).count() as u64
}

/// Returns the cluster and the node that froze, one lease duration after the first heartbeat that timed out.
fn time_out_heartbeats(round_trip_ms: u64, delay_ms: u64) -> (ScriptedCluster, NodeId) {
    let mut cluster = ScriptedCluster::start_apart(3, round_trip_ms, 1, &[("self_preservation", "false")]);
    let follower = cluster.leader() % 3 + 1;
    cluster.run_ms(delay_ms);
    let registrations = register(&mut cluster, follower);
    cluster.run_ms(INTERVAL_MS);
    assert_eq!(count_with_status(registrations, 204), CLIENTS);

    let heartbeats = send_heartbeats(&mut cluster, follower);
    cluster.freeze(follower);
    cluster.run_ms(INTERVAL_MS);
    assert!(heartbeats.iter().all(Receiver::is_empty), "every heartbeat should time out");
    cluster.node(follower).set_cpu(CpuAllocation::Unlimited);
    cluster.run_ms(LEASE_MS - INTERVAL_MS - CLIENTS);
    (cluster, follower)
}

fn is_freeze_detected(cluster: &mut ScriptedCluster) -> bool {
    cluster.with_registry(|registry| !registry.path_faults().is_empty())
}

#[test]
fn heartbeat_after_a_timeout_keeps_the_lease() {
    for round_trip_ms in [0, 20, 200] {
        let mut undetected_freezes = 0;
        for delay_ms in DELAYS_MS {
            let (mut cluster, node) = time_out_heartbeats(round_trip_ms, delay_ms);
            cluster.run_ms(TIMER_DELAY_MS);
            let heartbeats = send_heartbeats(&mut cluster, node);
            cluster.run_ms(INTERVAL_MS);
            assert_eq!(
                count_with_status(heartbeats, 200),
                CLIENTS,
                "{round_trip_ms} ms, after {delay_ms} ms"
            );
            undetected_freezes += u32::from(!is_freeze_detected(&mut cluster));
        }
        assert!(undetected_freezes > 0, "{round_trip_ms} ms: a hold covered every freeze");
    }
}

#[test]
fn client_that_dies_after_a_timeout_leaves_on_time() {
    let mut undetected_freezes = 0;
    for delay_ms in DELAYS_MS {
        let (mut cluster, _) = time_out_heartbeats(0, delay_ms);
        // The node commits the last few heartbeats only when it resumes.
        cluster.run_ms(CLIENTS + 600);
        if !is_freeze_detected(&mut cluster) {
            let listed = cluster.with_registry(Registry::instance_count);
            assert!(listed < CLIENTS as usize / 10, "{listed} instances are listed, after {delay_ms} ms");
            cluster.run_ms(INTERVAL_MS);
            assert_eq!(cluster.listed("ORDERS"), 0, "after {delay_ms} ms");
            undetected_freezes += 1;
        }
    }
    assert!(undetected_freezes > 0, "a hold covered every freeze");
}
