//! Background tasks that run for the lifetime of the node.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_support::runtime::blocking;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::bootstrap::found_or_join;
use super::optional_parts::OptionalParts;
use super::raise_format::raise_format;
use crate::config::Config;
use crate::lessor::{self, Lessor};
use crate::outgoing::{Outgoing, keep_progress};
use crate::raft::propose::Proposer;
use crate::raft::{
    Comparer, Consensus, Peers, follow_roles, keep_obstacles_logged, keep_peers_current,
    warn_about_two_voters,
};
use crate::state_machine::StateMachine;

/// The components shared by the background tasks.
#[derive(Clone)]
pub struct Background {
    pub config: Config,
    pub consensus: Consensus,
    pub state_machine: StateMachine,
    pub proposer: Proposer,
    pub peers: Arc<Peers>,
    pub lessor: Arc<Lessor>,
}

impl Background {
    /// Spawns all tasks. Dropping the returned set aborts them.
    pub fn start(self, comparer: Comparer) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        self.start_raft_tasks(&mut tasks);
        let interval = Duration::from_millis(self.config.state_flush_interval_ms);
        tasks.spawn(store_regularly(self.state_machine.clone(), interval));
        self.start_leader_tasks(&mut tasks);
        tasks.spawn(found_or_join(self.consensus.clone(), self.peers.clone(), self.config.clone()));
        self.start_peer_tasks(&mut tasks);
        tasks.spawn(self.clone().raise_format());
        tasks.spawn(async move { comparer.run(&self.peers).await });
        tasks
    }

    /// Spawns the tasks for log compaction, heartbeats, elections and membership changes.
    fn start_raft_tasks(&self, tasks: &mut JoinSet<()>) {
        let Self { config, consensus, .. } = self;
        tasks.spawn(consensus.compaction(config).run());
        let (node, interval) = (consensus.clone(), Duration::from_millis(config.heartbeat_interval_ms));
        tasks.spawn(async move { node.keep_heartbeat(interval).await });
        let (node, shortest) = (consensus.clone(), Duration::from_millis(config.election_timeout_min_ms));
        tasks.spawn(async move { node.stand_early(shortest).await });
        let (node, peers) = (consensus.clone(), self.peers.clone());
        let turn = Duration::from_millis(config.heartbeat_interval_ms);
        tasks.spawn(async move { node.replace_dead_leader(&peers, turn).await });
        let node = consensus.clone();
        tasks.spawn(async move { node.withdraw().await });
        let node = consensus.clone();
        tasks.spawn(async move { node.keep_changing_members().await });
        tasks.spawn(warn_about_two_voters(consensus.clone()));
    }

    /// Spawns the tasks that expire leases while this node is the leader.
    fn start_leader_tasks(&self, tasks: &mut JoinSet<()>) {
        let (state_machine, lessor) = (self.state_machine.clone(), self.lessor.clone());
        tasks.spawn(follow_roles(self.consensus.clone(), move |leads| {
            if leads {
                state_machine.with_registry(|registry| lessor.lead(registry));
            } else {
                lessor.follow();
            }
        }));
        tasks.spawn(self.clone().expire_leases());
    }

    /// Spawns the tasks that deliver changes to Eureka peers and webhooks while this node is the leader.
    pub fn start_sending(&self, outgoing: &Outgoing, parts: &mut OptionalParts) {
        let receivers: Arc<[_]> = outgoing.receivers().into();
        for receiver in &*receivers {
            let (node, receiver) = (self.clone(), receiver.clone());
            parts.run(receiver.kind(), move || {
                let (node, receiver) = (node.clone(), receiver.clone());
                async move {
                    let send = || receiver.send(&node.state_machine, &node.proposer);
                    node.consensus.while_leading(send).await;
                }
            });
        }
        if !receivers.is_empty() {
            let node = self.clone();
            parts.run("progress", move || {
                let (node, receivers) = (node.clone(), receivers.clone());
                async move {
                    let keep = || keep_progress(&receivers, &node.state_machine, &node.proposer);
                    node.consensus.while_leading(keep).await;
                }
            });
        }
    }

    /// Spawns the tasks that keep peer information, such as addresses, up to date.
    fn start_peer_tasks(&self, tasks: &mut JoinSet<()>) {
        let (consensus, peers) = (self.consensus.clone(), self.peers.clone());
        tasks.spawn(keep_peers_current(consensus.clone(), peers.clone()));
        tasks.spawn(keep_obstacles_logged(consensus.clone(), peers.clone()));
        let address = self.config.peer_addr.to_string();
        tasks.spawn(async move { consensus.keep_own_address(&peers, &address).await });
    }

    async fn raise_format(self) {
        let highest = self.config.highest_format();
        raise_format(&self.consensus, &self.state_machine, &self.peers, &self.proposer, highest).await;
    }

    async fn expire_leases(self) {
        let Self { config, consensus, state_machine, proposer, lessor, .. } = self;
        let tick = Duration::from_millis(config.lease_tick_ms);
        // After this long without contact with a quorum, the node rejects writes, including renewals.
        let quorum_silence = Duration::from_millis(config.election_timeout_max_ms);
        let in_touch = || consensus.last_contact() < quorum_silence;
        let work = || async {
            let keeping = lessor::keep_time(&lessor, &proposer, &in_touch);
            let take_over = || state_machine.with_registry(|registry| lessor.take_over(registry));
            tokio::join!(
                keeping,
                lessor::expire(&lessor, &proposer, tick, take_over, || state_machine.format())
            );
        };
        consensus.while_leading(work).await;
    }
}

/// Flushes the state periodically. After a slow flush it waits four times the flush duration. This leaves
/// disk bandwidth for the log and coalesces more updates to the same record.
async fn store_regularly(state_machine: StateMachine, interval: Duration) {
    const PAUSE_PER_WRITE: u32 = 4;
    let mut took = Duration::ZERO;
    loop {
        tokio::time::sleep(interval.max(took * PAUSE_PER_WRITE)).await;
        let begin = Instant::now();
        let state_machine = state_machine.clone();
        match blocking(move || state_machine.store_at_low_priority()).await {
            // The state machine already logs each disk error once.
            Ok(result) => {
                if let Err(error) = result
                    && error.disk_error().is_none()
                {
                    tracing::error!(%error, "failed to persist state; the changes remain in the log");
                }
            }
            Err(error) => tracing::error!(%error, "state flush task failed"),
        }
        took = begin.elapsed();
    }
}
