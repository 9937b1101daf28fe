//! Budgets for the allocations of the write path and of an idle cluster, summed over a leader and two followers.
//!
//! The simulation makes the batches, and so the counts, repeatable. They cover everything from routing a request to
//! applying it, and the node's periodic tasks, but neither the HTTP connection nor the work of other threads, such as the history's.
//! Raise a budget only for a feature that is worth it.

use std::sync::Arc;

use allocation_counter::{AllocationInfo, measure};
use axum::body::Body;
use axum::http::{Request, header};
use rs_registry_client_cli::bench::documents::InstanceGenerator;
use rs_registry_client_cli::bench::plan::DocumentKind;
use rs_registry_support::runtime::simulate;
use tokio::sync::oneshot;

use super::bug_injection::BugInjection;
use super::host::SimHost;
use super::network::{NodeId, SimNetwork};

const SEED: u64 = 1;
const NODES: [NodeId; 3] = [1, 2, 3];
const CONCURRENT_REQUESTS: usize = 64;
const INSTANCES: usize = 100 * CONCURRENT_REQUESTS;
/// Long enough to elect a leader and reach the newest storage format.
const STARTUP_MS: u64 = 15_000;
const MAX_RUN_MS: u64 = 60_000;

struct SimCluster {
    network: SimNetwork,
    hosts: Vec<SimHost>,
    now_ms: u64,
}

impl SimCluster {
    fn start() -> Self {
        simulate(SEED);
        let network = SimNetwork::new(SEED);
        let hosts = NODES.map(|id| SimHost::new(id, &NODES, &network, id, BugInjection::None, &[]));
        let mut cluster = Self { network, hosts: hosts.into(), now_ms: 0 };
        cluster.hosts.iter_mut().for_each(SimHost::start);
        (0..STARTUP_MS).for_each(|_| cluster.step());
        cluster
    }

    fn step(&mut self) {
        self.now_ms += 1;
        assert!(self.now_ms < MAX_RUN_MS, "the requests did not finish");
        self.network.deliver(self.now_ms);
        self.hosts.iter_mut().for_each(|host| host.step(self.now_ms));
    }

    /// Sends one request per instance, spread over the nodes.
    fn send_all(&mut self, request: impl Fn(usize) -> Request<Body>, status: u16) -> AllocationInfo {
        let mut total = AllocationInfo::default();
        for first in (0..INSTANCES).step_by(CONCURRENT_REQUESTS) {
            let mut responses = Vec::new();
            for number in first..first + CONCURRENT_REQUESTS {
                let (reply, response) = oneshot::channel();
                self.hosts[number % NODES.len()].serve(request(number), None, Arc::default(), reply);
                responses.push(response);
            }
            total += measure(|| {
                while responses.iter().any(oneshot::Receiver::is_empty) {
                    self.step();
                }
            });
            for mut response in responses {
                assert_eq!(response.try_recv().expect("a response").status, status);
            }
        }
        total
    }
}

#[test]
#[cfg_attr(not(tokio_unstable), ignore = "deterministic only in the build of tests/sim/run.sh")]
fn writes_stay_within_their_allocation_budgets() {
    let documents = InstanceGenerator::new(DocumentKind::Spring, "SERVICE", 100, 90);
    let register = |number| {
        let request = Request::post(format!("/eureka/apps/{}", documents.app(number)));
        request.header(header::CONTENT_TYPE, "application/json").body(documents.json(number).into()).unwrap()
    };
    let renew = |number| {
        let path = format!("/eureka/apps/{}/{}?status=UP", documents.app(number), documents.id(number));
        Request::put(path).body(Body::empty()).unwrap()
    };
    let mut cluster = SimCluster::start();
    let mut first = AllocationInfo::default();
    // Includes creating the requests, which the nodes free.
    let retained = measure(|| first = cluster.send_all(register, 204)).bytes_current;
    let repeated = cluster.send_all(register, 204);
    cluster.send_all(renew, 200);
    let renewal = cluster.send_all(renew, 200);

    let mut exceeded = Vec::new();
    for (name, total, budget) in [
        ("allocations per first registration", first.count_total, 122),
        ("bytes per first registration", first.bytes_total, 33_600),
        ("allocations per repeated registration", repeated.count_total, 99),
        ("bytes per repeated registration", repeated.bytes_total, 30_700),
        ("allocations per renewal", renewal.count_total, 33),
        ("bytes per renewal", renewal.bytes_total, 13_700),
        (
            "bytes per stored instance and node, with its log entry",
            retained.unsigned_abs() / NODES.len() as u64,
            2_330,
        ),
    ] {
        let measured = total / INSTANCES as u64;
        println!("{name}: {measured} (budget {budget})");
        if measured > budget {
            exceeded.push(name);
        }
    }
    assert!(exceeded.is_empty(), "over budget: {exceeded:?}");
}

/// An idle cluster only exchanges Raft heartbeats and status polls, and checks its own health. Any new periodic work shows here.
#[test]
#[cfg_attr(not(tokio_unstable), ignore = "deterministic only in the build of tests/sim/run.sh")]
fn idle_cluster_stays_within_its_allocation_budget() {
    const IDLE_SECS: u64 = 20;
    const BUDGET: u64 = 5_900;
    let mut cluster = SimCluster::start();
    let idle = measure(|| (0..IDLE_SECS * 1000).for_each(|_| cluster.step()));
    let per_second = idle.count_total / IDLE_SECS;
    println!("allocations per idle second: {per_second} (budget {BUDGET})");
    assert!(per_second <= BUDGET, "over budget: {per_second}");
}
