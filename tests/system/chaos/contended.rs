//! Linearizability test: clients on all nodes read and write the same few instances while nodes are killed,
//! paused, partitioned and restarted.
//!
//! Each round injects one fault and uses fresh instances, which keeps each history short enough to check.
//! Only linearizable reads are used, since default reads may be stale. `CHAOS_ROUNDS` sets the number of
//! rounds and `CHAOS_MINUTES` the minimum run time.

mod client;
mod history;
mod nemesis;
mod plan;
mod stats;

use std::fs;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use client::{ClientSession, WorkloadClient};
use history::{History, HistoryEntry};
use nemesis::Nemesis;
use plan::{ClientRole, ClientTask, Fault, FaultSchedule, Workload};
use rs_registry_testkit::{Cluster, applications, client_runtime, env_value, until};
use stats::OperationStats;
use tokio::runtime::Runtime;

use super::network::NamespaceNetwork;
use super::topology::{self, node_count};
use super::trial;
use crate::linearizability::{CheckResult, InstanceAction, Operation, check, first_violation};

const NAME: &str = "contended";
/// Enough to inject every fault twice.
const DEFAULT_ROUNDS: u64 = 2 * Fault::ALL.len() as u64;
/// The last client on each node is read-only.
const CLIENTS_PER_NODE: u64 = 4;
/// More would make the histories too expensive to check.
const CLIENTS_PER_INSTANCE: u64 = 3;
/// How long clients keep running after a fault heals, so that they observe its effects.
const POST_FAULT_DURATION: Duration = Duration::from_secs(1);
/// Number of preceding operations printed with a non-linearizable response.
const CONTEXT_OPERATIONS: usize = 40;

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn contended_instances_are_linearizable() {
    let rounds = env_number("CHAOS_ROUNDS").unwrap_or(DEFAULT_ROUNDS);
    let min_duration = Duration::from_secs(60 * env_number("CHAOS_MINUTES").unwrap_or(0));
    let seed = trial::seed();
    println!("\nchaos: {NAME}: SEED={seed}");
    let mut test = ContentionTest::start(seed);
    let start = Instant::now();
    while test.rounds < rounds || start.elapsed() < min_duration {
        test.run_round();
    }
    test.finish();
}

fn env_number(name: &str) -> Option<u64> {
    env_value(name).map(NonZeroU64::get)
}

struct ContentionTest {
    seed: u64,
    // Declared before `cluster` so that the clients stop before the nodes.
    runtime: Runtime,
    cluster: Cluster,
    network: NamespaceNetwork,
    nemesis: Nemesis,
    faults: FaultSchedule,
    history: Arc<History>,
    tally: OperationStats,
    rounds: u64,
}

impl ContentionTest {
    fn start(seed: u64) -> Self {
        let network = NamespaceNetwork::build();
        let cluster = Cluster::start_in(trial::directory(NAME, seed), node_count(), |specs| {
            topology::assign_versions(specs);
            network.assign_namespaces(specs);
        });
        Self {
            seed,
            runtime: client_runtime(),
            nemesis: Nemesis::create(&cluster.scratch("faults.jsonl")),
            history: Arc::new(History::create(&cluster.scratch("history.jsonl"))),
            cluster,
            network,
            faults: FaultSchedule::new(seed),
            tally: OperationStats::default(),
            rounds: 0,
        }
    }

    /// Injects a fault while the clients run, and checks the histories.
    fn run_round(&mut self) {
        self.rounds += 1;
        topology::restore_leader_version(&mut self.cluster);
        let instances = (node_count() * CLIENTS_PER_NODE).div_ceil(CLIENTS_PER_INSTANCE);
        let ids: Vec<String> = (0..instances).map(|number| format!("i-{}-{number}", self.rounds)).collect();
        let ids = Arc::new(ids);
        let stop = Arc::<AtomicBool>::default();
        let clients: Vec<_> = (0..node_count() * CLIENTS_PER_NODE)
            .map(|number| {
                let role = if number / node_count() == CLIENTS_PER_NODE - 1 {
                    ClientRole::ReadOnly
                } else {
                    ClientRole::ReadWrite
                };
                let choices = Workload::new(self.seed, self.rounds, (number, role), ids.len());
                let run = self.client(number).run(ids.clone(), choices, stop.clone());
                self.runtime.spawn(run)
            })
            .collect();
        let injection = self.faults.next().expect("the fault schedule is infinite");
        self.nemesis.inject(injection, &mut self.cluster, &self.network, &self.history);
        self.cluster.leader();
        sleep(POST_FAULT_DURATION);
        stop.store(true, Ordering::Relaxed);
        for client in clients {
            self.runtime.block_on(client).expect("client task panicked");
        }
        self.read_from_all_nodes(&ids);
        self.check_histories();
        self.cluster.assert_states_equal();
    }

    fn client(&self, number: u64) -> WorkloadClient {
        let node = &self.cluster.nodes[(number % node_count()) as usize].spec;
        WorkloadClient {
            number,
            node: node.id,
            session: ClientSession::new(node.http),
            history: self.history.clone(),
        }
    }

    /// Reads the final state of each instance from every node and adds the reads to the round's history.
    fn read_from_all_nodes(&self, ids: &[String]) {
        for number in node_count() * CLIENTS_PER_NODE..node_count() * (CLIENTS_PER_NODE + 1) {
            let mut reader = self.client(number);
            for id in ids {
                until(&format!("node {} serves a read of {id}", reader.node), || {
                    let response = self
                        .runtime
                        .block_on(reader.execute(id, ClientTask::with_default_timeout(InstanceAction::Read)));
                    response.ok_or_else(|| "no response".to_owned())
                });
            }
        }
    }

    fn check_histories(&mut self) {
        for (id, entries) in self.history.take() {
            let operations: Vec<Operation> = entries.iter().map(|entries| entries.operation).collect();
            let start = Instant::now();
            match check(&operations) {
                CheckResult::Linearizable => self.tally.record_history(&operations, start.elapsed()),
                CheckResult::NotLinearizable => self.report_violation(&id, &entries, &operations),
                CheckResult::Inconclusive => panic!(
                    "{id}: linearizability check of {} operations gave up after {:?}; use more instances \
                     or fewer operations per instance",
                    operations.len(),
                    start.elapsed()
                ),
            }
        }
    }

    fn report_violation(&self, id: &str, entries: &[HistoryEntry], operations: &[Operation]) -> ! {
        let lines: Vec<String> = entries
            .iter()
            .map(|entries| serde_json::to_string(entries).expect("serialize the entry"))
            .collect();
        let file: PathBuf = self.cluster.scratch("not-linearizable.jsonl");
        fs::write(&file, lines.join("\n")).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let Some(first) = first_violation(operations) else {
            panic!("{id} is not linearizable; see the history in {}", file.display());
        };
        let before = &lines[first.saturating_sub(CONTEXT_OPERATIONS)..first];
        panic!(
            "{id} is not linearizable; see the history in {}. No valid ordering for\n{}\nafter\n{}",
            file.display(),
            lines[first],
            before.join("\n")
        );
    }

    fn finish(mut self) {
        self.cluster.assert_states_equal();
        let addrs = self.cluster.addrs();
        let expected = applications(addrs[0]);
        for addr in &addrs {
            assert_eq!(applications(*addr), expected, "{addr} and {} serve different registries", addrs[0]);
        }
        let injected = self.nemesis.injected.iter().map(|(fault, count)| format!("{count} {fault:?}"));
        let injected: Vec<String> = injected.collect();
        println!("chaos: {NAME}: {} faults: {}", self.rounds, injected.join(", "));
        println!("chaos: {NAME}: {}", self.tally);
        println!(
            "chaos: {NAME}: all nodes hold the same {} instances",
            expected.values().map(|app| app.len()).sum::<usize>()
        );
    }
}
