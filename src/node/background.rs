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
use crate::diagnosis::{check_forwarding, log_readiness_blockers};
use crate::http::AppState;
use crate::leases::lessor;
use crate::leases::lessor::Lessor;
use crate::outgoing::webhooks::Webhook;
use crate::outgoing::{ChangeSink, Outgoing, checkpoint_progress};
use crate::peers::Peers;
use crate::propose::Proposer;
use crate::raft::{
    Comparer, Consensus, sync_peers_with_membership, warn_about_two_voters, watch_role_changes,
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
        tasks.spawn(self.clone().enter_cluster(importer, join_failure).boxed());
        self.start_peer_tasks(&mut tasks);
        tasks.spawn(self.clone().upgrade_format().boxed());
        tasks.spawn(async move { comparer.run(&self.peers).await }.boxed());
        tasks
    }

    /// Spawns the tasks for log compaction, heartbeats, elections and membership changes.
    fn start_raft_tasks(&self, tasks: &mut JoinSet<()>) {
        let Self { config, consensus, .. } = self;
        let heartbeat_interval = Duration::from_millis(config.heartbeat_interval_ms);
        let election_timeout_min = Duration::from_millis(config.election_timeout_min_ms);
        tasks.spawn(consensus.compaction(config).run().boxed());
        let node = consensus.clone();
        tasks.spawn(async move { node.run_heartbeats(heartbeat_interval).await }.boxed());
        let node = consensus.clone();
        tasks.spawn(async move { node.campaign_early(election_timeout_min).await }.boxed());
        let node = consensus.clone();
        let peers = self.peers.clone();
        tasks.spawn(async move { node.replace_dead_leader(&peers, heartbeat_interval).await }.boxed());
        let node = consensus.clone();
        tasks.spawn(async move { node.withdraw_on_failure().await }.boxed());
        let node = consensus.clone();
        tasks.spawn(async move { node.run_membership_changes().await }.boxed());
        tasks.spawn(warn_about_two_voters(consensus.clone()).boxed());
    }

    /// Spawns the tasks that expire leases while this node is the leader.
    fn start_leader_tasks(&self, tasks: &mut JoinSet<()>) {
        let node = self.clone();
        let role_changes =
            watch_role_changes(self.consensus.clone(), move |is_leader| node.change_role(is_leader));
        tasks.spawn(role_changes.boxed());
        let node = self.clone();
        tasks.spawn(async move { node.proposer.while_leading(|| node.run_lessor()).await }.boxed());
    }

    /// Spawns the tasks that deliver changes to Eureka peers and webhooks while this node is the leader, and those
    /// that announce a lost quorum.
    pub(crate) fn start_delivery_tasks(
        &self,
        outgoing: &Outgoing,
        state: &Arc<AppState>,
        supervisor: &mut TaskSupervisor,
    ) {
        for sink in outgoing.sinks() {
            let state = state.clone();
            supervisor.spawn(sink.kind(), move || deliver_changes(sink.clone(), state.clone()));
        }
        for webhook in outgoing.webhooks.iter() {
            let webhook = webhook.clone();
            let node = self.clone();
            let state = state.clone();
            supervisor.spawn(webhook.kind(), move || {
                node.clone().announce_quorum_losses(webhook.clone(), state.clone())
            });
        }
        let node = self.clone();
        let outgoing = outgoing.clone();
        supervisor.spawn("progress", move || node.clone().record_delivery_progress(outgoing.clone()));
    }

    /// Spawns the tasks that keep peer information, such as addresses, up to date.
    fn start_peer_tasks(&self, tasks: &mut JoinSet<()>) {
        let consensus = self.consensus.clone();
        let peers = self.peers.clone();
        tasks.spawn(sync_peers_with_membership(consensus.clone(), peers.clone()).boxed());
        tasks.spawn(check_forwarding(consensus.clone(), peers.clone()).boxed());
        tasks.spawn(log_readiness_blockers(consensus.clone(), peers.clone()).boxed());
        if self.config.has_peer_port() {
            let address = self.config.peer_addr.to_string();
            tasks.spawn(async move { consensus.reconcile_peer_address(&peers, &address).await }.boxed());
        }
    }

    async fn upgrade_format(self) {
        let highest = self.config.highest_format();
        upgrade_format(&self.consensus, &self.state_machine, &self.peers, &self.proposer, highest).await;
    }

    async fn enter_cluster(
        self,
        importer: Option<InitialImporter>,
        join_failure: mpsc::Sender<anyhow::Error>,
    ) {
        if let Err(error) = bootstrap_or_join(self.consensus, self.peers, self.config, importer).await {
            drop(join_failure.send(error).await);
        }
    }

    fn change_role(&self, is_leader: bool) {
        if is_leader {
            self.state_machine.with_registry(|registry| self.lessor.promote(registry));
        } else {
            self.lessor.demote();
        }
    }

    /// Runs the lessor's clock and expires leases, for one term of leadership.
    async fn run_lessor(&self) {
        // The clock goes first, so that a scan at the same instant does not miss a pulse and expire leases a tick late.
        tokio::join!(biased; lessor::run(&self.lessor, &self.proposer), self.expire_leases());
    }

    async fn expire_leases(&self) {
        let Self { config, consensus, state_machine, proposer, lessor, .. } = self;
        if state_machine.import_gate().awaits_import() {
            // Clients cannot renew during the import, so their leases start when it ends.
            state_machine.import_gate().wait_until_open().await;
            state_machine.with_registry(|registry| lessor.promote(registry));
        }
        // The takeover must follow the entries of earlier terms.
        while !consensus.caught_up() {
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
        let tick = Duration::from_millis(config.lease_tick_ms);
        let take_over = || state_machine.with_registry(|registry| lessor.take_over(registry));
        lessor::expire(lessor, proposer, tick, take_over).await;
    }

    async fn announce_quorum_losses(self, webhook: Arc<Webhook>, state: Arc<AppState>) {
        webhook.announce_quorum_losses(&state.health, &self.peers, &self.config.data_dir).await;
    }

    /// While this node leads, records in the log what each sink has received, so that the next leader continues there.
    async fn record_delivery_progress(self, outgoing: Outgoing) {
        self.proposer.while_leading(|| self.record_progress_as_leader(&outgoing)).await;
    }

    async fn record_progress_as_leader(&self, outgoing: &Outgoing) {
        let sinks = outgoing.checkpointed_sinks();
        let cleanup = outgoing.webhooks.remove_stale_deliveries(&self.state_machine, &self.proposer);
        if sinks.is_empty() {
            cleanup.await;
        } else {
            tokio::join!(checkpoint_progress(&sinks, &self.state_machine, &self.proposer), cleanup);
        }
    }
}

/// Sends changes to a Eureka peer or a webhook while this node leads.
async fn deliver_changes(sink: Arc<dyn ChangeSink>, state: Arc<AppState>) {
    let AppState { state_machine, proposer, health, quota, .. } = &*state;
    proposer.while_leading(|| sink.run(state_machine, proposer, health, quota)).await;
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

const WARNING_INTERVAL: Duration = Duration::from_secs(2);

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
            let text = match peer.is_reachable {
                Some(false) => Some(format!(
                    "the Eureka peer {} does not accept changes; they are queued and sent later",
                    peer.url
                )),
                Some(true) | None => None,
            };
            warnings.set(WarningKind::EurekaPeer, &peer.url, text);
        }
        tokio::time::sleep(WARNING_INTERVAL).await;
    }
}

fn denied_writes(authorizer: &WriteAuthorizer) -> Option<String> {
    let denied = authorizer.recent_denials();
    let last = denied.first()?;
    let count: u64 = denied.iter().map(|write| write.count).sum();
    let outcome = if last.is_enforced { "denied" } else { "allowed without permission" };
    let writes = if count == 1 { "write was" } else { "writes were" };
    Some(format!("{count} {writes} {outcome} in the last 10 minutes; the last one: {}", last.reason))
}
