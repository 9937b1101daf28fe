//! Background tasks that run for the lifetime of the node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rs_registry_support::input::reload_failures;
use rs_registry_support::metrics::{Warning, WarningKind};
use rs_registry_support::runtime::blocking;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::format_upgrade::upgrade_format;
use super::initial_import::InitialImporter;
use super::initial_source::InitialSource;
use super::node_core::bootstrap_or_join;
use super::supervisor::TaskSupervisor;
use crate::auth::WriteAuthorizer;
use crate::config::Config;
use crate::http::AppState;
use crate::lessor::{self, Lessor};
use crate::outgoing::{ChangeSink, Outgoing, checkpoint_progress};
use crate::raft::propose::Proposer;
use crate::raft::{
    Comparer, Consensus, Peers, check_forwarding, log_readiness_blockers, sync_peers_with_membership,
    warn_about_two_voters, watch_role_changes,
};
use crate::state_machine::StateMachine;

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The components shared by the background tasks.
#[derive(Clone)]
pub(crate) struct BackgroundTasks {
    pub config: Config,
    pub consensus: Consensus,
    pub state_machine: StateMachine,
    pub proposer: Proposer,
    pub peers: Arc<Peers>,
    pub lessor: Arc<Lessor>,
}

impl BackgroundTasks {
    /// Spawns all tasks. Dropping the returned set aborts them. If the node cannot bootstrap or join, the
    /// error is sent to `join_failure`.
    pub(crate) fn start(
        self,
        comparer: Comparer,
        initial_source: InitialSource,
        join_failure: mpsc::Sender<anyhow::Error>,
    ) -> JoinSet<()> {
        let importer = InitialImporter::new(
            &self.config,
            initial_source,
            &self.consensus,
            &self.state_machine,
            &self.proposer,
        );
        let mut tasks = JoinSet::new();
        self.start_raft_tasks(&mut tasks);
        let interval = Duration::from_millis(self.config.state_flush_interval_ms);
        tasks.spawn(flush_state_periodically(self.state_machine.clone(), interval).boxed());
        self.start_leader_tasks(&mut tasks);
        let entry =
            bootstrap_or_join(self.consensus.clone(), self.peers.clone(), self.config.clone(), importer);
        tasks.spawn(
            async move {
                if let Err(error) = entry.await {
                    drop(join_failure.send(error).await);
                }
            }
            .boxed(),
        );
        self.start_peer_tasks(&mut tasks);
        tasks.spawn(self.clone().upgrade_format().boxed());
        tasks.spawn(async move { comparer.run(&self.peers).await }.boxed());
        tasks
    }

    /// Spawns the tasks for log compaction, heartbeats, elections and membership changes.
    fn start_raft_tasks(&self, tasks: &mut JoinSet<()>) {
        let Self { config, consensus, .. } = self;
        tasks.spawn(consensus.compaction(config).run().boxed());
        let (node, interval) = (consensus.clone(), Duration::from_millis(config.heartbeat_interval_ms));
        tasks.spawn(async move { node.run_heartbeats(interval).await }.boxed());
        let (node, election_timeout_min) =
            (consensus.clone(), Duration::from_millis(config.election_timeout_min_ms));
        tasks.spawn(async move { node.campaign_early(election_timeout_min).await }.boxed());
        let (node, peers) = (consensus.clone(), self.peers.clone());
        let stagger = Duration::from_millis(config.heartbeat_interval_ms);
        tasks.spawn(async move { node.replace_dead_leader(&peers, stagger).await }.boxed());
        let node = consensus.clone();
        tasks.spawn(async move { node.withdraw_on_failure().await }.boxed());
        let node = consensus.clone();
        tasks.spawn(async move { node.run_membership_changes().await }.boxed());
        tasks.spawn(warn_about_two_voters(consensus.clone()).boxed());
    }

    /// Spawns the tasks that expire leases while this node is the leader.
    fn start_leader_tasks(&self, tasks: &mut JoinSet<()>) {
        let (state_machine, lessor) = (self.state_machine.clone(), self.lessor.clone());
        tasks.spawn(
            watch_role_changes(self.consensus.clone(), move |is_leader| {
                if is_leader {
                    state_machine.with_registry(|registry| lessor.promote(registry));
                } else {
                    lessor.demote();
                }
            })
            .boxed(),
        );
        tasks.spawn(self.clone().expire_leases().boxed());
    }

    /// Spawns the tasks that deliver changes to Eureka peers and webhooks while this node is the leader, and those
    /// that announce a lost quorum.
    pub(crate) fn start_delivery_tasks(
        &self,
        outgoing: &Outgoing,
        state: &Arc<AppState>,
        parts: &mut TaskSupervisor,
    ) {
        let receivers: Arc<[_]> = outgoing.sinks().into();
        for receiver in &*receivers {
            let receiver = receiver.clone();
            let state = state.clone();
            parts.spawn(receiver.kind(), move || {
                let receiver = receiver.clone();
                let state = state.clone();
                async move {
                    let send =
                        || receiver.run(&state.state_machine, &state.proposer, &state.health, &state.quota);
                    state.consensus.while_leading(send).await;
                }
            });
        }
        for webhook in outgoing.webhooks.iter() {
            let node = self.clone();
            let webhook = webhook.clone();
            let health = state.health.clone();
            parts.spawn(webhook.kind(), move || {
let node = node.clone();
let webhook = webhook.clone();
let health = health.clone();
                async move { webhook.announce_quorum_losses(&health, &node.peers, &node.config.data_dir).await }
            });
        }
        let (node, webhooks) = (self.clone(), outgoing.webhooks.clone());
        parts.spawn("progress", move || {
            let (node, receivers, webhooks) = (node.clone(), receivers.clone(), webhooks.clone());
            async move {
                let Self { state_machine, proposer, consensus, .. } = &node;
                let checkpoint = || async {
                    if !receivers.is_empty() {
                        checkpoint_progress(&receivers, state_machine, proposer).await;
                    }
                };
                let record = || async {
                    tokio::join!(checkpoint(), webhooks.remove_stale_deliveries(state_machine, proposer));
                };
                consensus.while_leading(record).await;
            }
        });
    }

    /// Spawns the tasks that keep peer information, such as addresses, up to date.
    fn start_peer_tasks(&self, tasks: &mut JoinSet<()>) {
        let (consensus, peers) = (self.consensus.clone(), self.peers.clone());
        tasks.spawn(sync_peers_with_membership(consensus.clone(), peers.clone()).boxed());
        tasks.spawn(check_forwarding(consensus.clone(), peers.clone()).boxed());
        tasks.spawn(log_readiness_blockers(consensus.clone(), peers.clone()).boxed());
        let address = self.config.peer_addr.to_string();
        tasks.spawn(async move { consensus.reconcile_peer_address(&peers, &address).await }.boxed());
    }

    async fn upgrade_format(self) {
        let highest = self.config.highest_format();
        upgrade_format(&self.consensus, &self.state_machine, &self.peers, &self.proposer, highest).await;
    }

    async fn expire_leases(self) {
        let Self { config, consensus, state_machine, proposer, lessor, .. } = self;
        let tick = Duration::from_millis(config.lease_tick_ms);
        let work = || async {
            let clock_task = lessor::run(&lessor, &proposer);
            let take_over = || state_machine.with_registry(|registry| lessor.take_over(registry));
            let expiry_task = async {
                if state_machine.import_gate().awaits_import() {
                    // Clients cannot renew during the import, so their leases start when it ends.
                    state_machine.import_gate().wait_until_open().await;
                    state_machine.with_registry(|registry| lessor.promote(registry));
                }
                // The takeover must follow the entries of earlier terms.
                while !consensus.caught_up() {
                    tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
                }
                lessor::expire(&lessor, &proposer, tick, take_over, || state_machine.format()).await;
            };
            tokio::join!(clock_task, expiry_task);
        };
        consensus.while_leading(work).await;
    }
}

/// Flushes the state periodically. After a slow flush it waits four times the flush duration. This leaves
/// disk bandwidth for the log and coalesces more updates to the same record.
async fn flush_state_periodically(state_machine: StateMachine, interval: Duration) {
    const FLUSH_BACKOFF_FACTOR: u32 = 4;
    let mut last_flush_duration = Duration::ZERO;
    loop {
        tokio::time::sleep(interval.max(last_flush_duration * FLUSH_BACKOFF_FACTOR)).await;
        let started_at = Instant::now();
        let state_machine = state_machine.clone();
        match blocking(move || state_machine.flush_at_low_priority()).await {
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
        last_flush_duration = started_at.elapsed();
    }
}

const INTERVAL: Duration = Duration::from_secs(2);

/// Publishes denied writes, failed reloads and unreachable Eureka peers as node warnings, so that every node can raise their
/// alerts, and clears overload warnings. Runs until dropped.
pub(crate) async fn publish_warnings(state: Arc<AppState>) {
    loop {
        state.load_shedder.tick();
        let warnings = &state.metrics.warnings;
        warnings.set(WarningKind::DeniedWrites, "", denied_writes(&state.write_permissions));
        let failures = reload_failures().into_iter().map(|failure| Warning {
            kind: WarningKind::Reload,
            subject: failure.files.clone(),
            text: failure.message.clone(),
        });
        warnings.replace(&[WarningKind::Reload], failures.collect());
        for peer in state.cluster.eureka_peers.statuses() {
            let text = || {
                format!(
                    "the Eureka peer {} does not accept changes; they are queued and sent later",
                    peer.url
                )
            };
            warnings.set(WarningKind::EurekaPeer, &peer.url, (peer.is_reachable == Some(false)).then(text));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn denied_writes(authorizer: &WriteAuthorizer) -> Option<String> {
    let denied = authorizer.recent_denials();
    let last = denied.first()?;
    let count: u64 = denied.iter().map(|it| it.count).sum();
    let outcome = if last.is_enforced { "denied" } else { "allowed without permission" };
    let writes = if count == 1 { "write was" } else { "writes were" };
    Some(format!("{count} {writes} {outcome} in the last 10 minutes; the last one: {}", last.reason))
}
