//! Injects and heals node and network faults.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use rs_registry_testkit::Cluster;
use serde_json::json;

use super::history::History;
use super::plan::{Fault, FaultInjection};
use crate::chaos::network::NamespaceNetwork;

pub struct Nemesis {
    file: File,
    pub injected: BTreeMap<Fault, usize>,
}

impl Nemesis {
    /// Creates a nemesis that logs its faults to `path` as JSON lines.
    pub fn create(path: &Path) -> Self {
        let file = File::create(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Self { file, injected: BTreeMap::new() }
    }

    /// Injects a fault after its delay, holds it, and heals it. On return, all nodes are up and connected.
    pub fn inject(
        &mut self,
        injection: FaultInjection,
        cluster: &mut Cluster,
        network: &NamespaceNetwork,
        history: &History,
    ) {
        let FaultInjection { delay, fault, hold } = injection;
        sleep(delay);
        let targets = targets(fault, cluster);
        let nodes: Vec<u64> = targets.iter().map(|index| cluster.nodes[*index].spec.id).collect();
        self.log_event(
            history.now(),
            json!({"fault": fault, "nodes": nodes, "hold_ms": hold.as_millis() as u64}),
        );
        let leader = targets[0];
        match fault {
            Fault::KillLeader | Fault::KillFollower | Fault::KillMajority | Fault::KillAll => {
                kill(cluster, &targets, hold);
            }
            Fault::PauseLeader | Fault::PauseFollower | Fault::PauseMajority => {
                pause(cluster, &targets, hold)
            }
            Fault::RestartLeader | Fault::RestartFollower | Fault::RestartAll => restart(cluster, &targets),
            Fault::CutWhatLeaderSends => cut(network, &links(cluster, |from, _| from == leader), hold),
            Fault::CutWhatLeaderGets => cut(network, &links(cluster, |_, to| to == leader), hold),
            Fault::CutOffAll => cut(network, &links(cluster, |_, _| true), hold),
            Fault::CutOffLeader | Fault::CutOffFollower => {
                cut(
                    network,
                    &links(cluster, |from, to| targets.contains(&from) != targets.contains(&to)),
                    hold,
                );
            }
        }
        *self.injected.entry(fault).or_default() += 1;
        self.log_event(history.now(), json!({"healed": fault}));
    }

    fn log_event(&mut self, at: Duration, mut event: serde_json::Value) {
        event["at_us"] = json!(u64::try_from(at.as_micros()).unwrap_or(u64::MAX));
        writeln!(self.file, "{event}").expect("write the fault log");
    }
}

/// Returns the indexes of the nodes that a fault targets. The leader, if targeted, comes first.
fn targets(fault: Fault, cluster: &mut Cluster) -> Vec<usize> {
    let leader = cluster.leader();
    let size = cluster.nodes.len();
    let tolerated = (size - 1) / 2;
    let all = [leader].into_iter().chain((0..size).filter(|index| *index != leader));
    match fault {
        Fault::KillLeader
        | Fault::PauseLeader
        | Fault::CutWhatLeaderSends
        | Fault::CutWhatLeaderGets
        | Fault::RestartLeader => vec![leader],
        // With five nodes, the leader keeps a follower but loses its quorum.
        Fault::CutOffLeader => all.take(tolerated).collect(),
        Fault::KillFollower | Fault::PauseFollower | Fault::CutOffFollower | Fault::RestartFollower => {
            all.skip(1).take(tolerated).collect()
        }
        Fault::KillMajority | Fault::PauseMajority => all.take(tolerated + 1).collect(),
        Fault::KillAll | Fault::CutOffAll | Fault::RestartAll => all.collect(),
    }
}

fn kill(cluster: &mut Cluster, targets: &[usize], hold: Duration) {
    cluster.kill_together(targets);
    sleep(hold);
    targets.iter().for_each(|index| cluster.nodes[*index].start());
    targets.iter().for_each(|index| cluster.nodes[*index].wait_ready());
}

fn pause(cluster: &Cluster, targets: &[usize], hold: Duration) {
    targets.iter().for_each(|index| cluster.nodes[*index].pause());
    sleep(hold);
    targets.iter().for_each(|index| cluster.nodes[*index].resume());
}

fn restart(cluster: &mut Cluster, targets: &[usize]) {
    for index in targets {
        let node = &mut cluster.nodes[*index];
        let status = node.terminate();
        assert_eq!(status.code(), Some(0), "node {} on SIGTERM: {status}", node.spec.id);
        node.start();
        node.wait_ready();
    }
}

/// Returns the directed links that match `filter`, as `(from, to)` node indexes.
fn links(cluster: &Cluster, filter: impl Fn(usize, usize) -> bool) -> Vec<(usize, usize)> {
    let indexes = 0..cluster.nodes.len();
    let pairs = indexes.clone().flat_map(|from| indexes.clone().map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to && filter(*from, *to)).collect()
}

fn cut(network: &NamespaceNetwork, links: &[(usize, usize)], hold: Duration) {
    links.iter().for_each(|(from, to)| network.cut(*from, *to));
    sleep(hold);
    links.iter().for_each(|(from, to)| network.heal(*from, *to));
}
