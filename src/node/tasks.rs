//! Every task that a node runs. The server and the simulation start the same table.
//!
//! If a **critical** task panics, the node exits. A **restartable** task is started again instead, and its name is the
//! `part` label of `rs_registry_part_panics_total`. A task **on the leader** starts whenever this node is elected, and is
//! canceled when it steps down.

use std::sync::Arc;

use super::bootstrap::bootstrap_or_join;
use super::cluster_events::{record_leadership_events, record_quorum_losses};
use super::format_upgrade::upgrade_format;
use super::initial_import::InitialImporter;
use super::override_expiry::expire_overrides;
use super::quota_monitor::monitor_quota;
use super::rejoin_check::warn_about_stale_lists;
use super::shared_settings::SettingsExchange;
use super::state_flush::flush_state;
use super::supervisor::Supervisor;
use crate::context::NodeContext;
use crate::diagnosis::{check_forwarding, log_readiness_blockers};
use crate::http::{AppState, publish_warnings, send_dashboard_events, wake_subscribers};
use crate::outgoing::ChangeSink;
use crate::outgoing::webhooks::Webhook;
use crate::propose::Batcher;
use crate::raft::{Comparer, sync_peers_with_membership, warn_about_two_voters};
use crate::readers::publish_max_poll_interval;

/// The values that only one task uses.
pub(super) struct TaskInputs {
    pub batcher: Batcher,
    pub comparer: Comparer,
    pub importer: Option<InitialImporter>,
    pub settings: SettingsExchange,
}

pub(super) fn start_tasks(tasks: &mut Supervisor, http: &Arc<AppState>, inputs: TaskInputs) {
    let TaskInputs { batcher, comparer, importer, settings } = inputs;

    // The log and the state.
    tasks.critical("batcher", |_| batcher.run());
    tasks.critical("compaction", |node| node.consensus.compaction(&node.config).run());
    tasks.critical("state_flush", flush_state);
    tasks.critical("format_upgrade", upgrade_format);
    tasks.critical("comparison", |_| comparer.run());

    // Leadership and membership.
    tasks.critical("heartbeats", async |node| node.consensus.run_heartbeats().await);
    tasks.critical("early_campaign", async |node| node.consensus.campaign_early(&node.config).await);
    tasks.critical("dead_leader", async |node| node.consensus.replace_dead_leader(&node.peers).await);
    tasks.critical("withdrawal", async |node| node.consensus.withdraw_on_failure().await);
    tasks.fallible("join", |node| bootstrap_or_join(node, importer));
    tasks.critical("membership", async |node| node.consensus.run_membership_changes().await);
    tasks.critical("two_voters", |node| warn_about_two_voters(node.consensus.clone()));
    tasks.critical("member_lists", warn_about_stale_lists);

    // Peers.
    tasks.critical("poller", async |node| node.peers.run_poller(|| node.consensus.knows_leader()).await);
    tasks.critical("peer_set", async |node| sync_peers_with_membership(&node.consensus, &node.peers).await);
    tasks.critical("peer_address", reconcile_peer_address);
    tasks.critical("forwarding", |node| check_forwarding(node.consensus.clone(), node.peers.clone()));
    tasks.critical("blockers", async |node| log_readiness_blockers(&node.consensus, &node.peers).await);
    tasks.critical("settings", |_| settings.run());

    // Leases.
    tasks.critical("role", async |node| node.leases.follow_role().await);
    tasks.critical_on_leader("lessor", async |node| node.leases.run_lessor().await);
    tasks.critical("timeline", async |node| node.leases.run_timeline().await);
    tasks.restartable_on_leader("overdue", async |node| node.leases.mark_overdue().await);
    tasks.restartable_on_leader("failing", mark_failing_applications);
    tasks.restartable("probes", async |node| node.leases.run_probes().await);

    // Clients.
    tasks.critical("provisional", async |node| node.provisional.run(&node.config).await);
    tasks.restartable("standing", async |node| node.serving.run().await);
    tasks.restartable("readers", async |node| publish_max_poll_interval(&node.readers, &node.peers).await);
    tasks.restartable("quota", monitor_quota);
    tasks.restartable_with("changes", http, |_, http| wake_subscribers(http));

    // Operators, webhooks and Eureka peers.
    tasks.restartable("health", |node| node.health.clone().watch());
    tasks.restartable_on_leader("alerts", async |node| node.health.notify(&node.proposer).await);
    tasks.restartable_on_leader("overrides", expire_overrides);
    tasks.restartable_on_leader("cluster_events", record_leadership_events);
    tasks.restartable("quorum_losses", record_quorum_losses);
    tasks.restartable_with("warnings", http, |_, http| publish_warnings(http));
    tasks.restartable_with("dashboard", http, |_, http| send_dashboard_events(http));
    tasks.restartable_on_leader("progress", record_delivery_progress);
    for sink in http.outgoing.sinks() {
        tasks.restartable_on_leader(sink.kind(), move |node| deliver_changes(node, sink.clone()));
    }
    for webhook in http.outgoing.webhooks.iter() {
        tasks.restartable_with(webhook.kind(), webhook, announce_quorum_losses);
    }
}

async fn reconcile_peer_address(node: Arc<NodeContext>) {
    if node.config.has_peer_port() {
        node.consensus.reconcile_peer_address(&node.peers, node.config.peer_addr.as_str()).await;
    }
}

async fn mark_failing_applications(node: Arc<NodeContext>) {
    let health = node.health.clone();
    node.leases.mark_failing(move || health.evaluate_in_background().failure_changes()).await;
}

async fn deliver_changes(node: Arc<NodeContext>, sink: Arc<dyn ChangeSink>) {
    sink.run(&node.state_machine, &node.proposer, &node.health, &node.quota).await;
}

async fn record_delivery_progress(node: Arc<NodeContext>) {
    node.outgoing.record_progress(&node.state_machine, &node.proposer).await;
}

async fn announce_quorum_losses(node: Arc<NodeContext>, webhook: Arc<Webhook>) {
    webhook.announce_quorum_losses(&node.health, &node.peers, &node.config.data_dir).await;
}
