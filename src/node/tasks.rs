//! Every task that a node runs. The server and the simulation start the same table.
//!
//! If a **critical** task panics, the node exits. A **restartable** task is started again instead, and its name is the
//! `part` label of `rs_registry_part_panics_total`. A task **on the leader** starts whenever this node is elected, and is
//! canceled when it steps down.

use std::sync::Arc;

use futures_util::FutureExt;

use super::bootstrap::bootstrap_or_join;
use super::cluster_events::{record_leadership_events, record_quorum_losses};
use super::format_upgrade::upgrade_format;
use super::initial_import::InitialImporter;
use super::override_expiry::expire_overrides;
use super::quota_monitor::monitor_quota;
use super::rejoin_check::warn_about_stale_lists;
use super::shared_settings::SettingsExchange;
use super::state_flush::flush_state;
use super::supervisor::{Supervisor, on_leader, with};
use crate::context::NodeContext;
use crate::diagnosis::{check_forwarding, log_readiness_blockers};
use crate::http::{AppState, publish_warnings, send_dashboard_events, wake_subscribers};
use crate::outgoing::ChangeSink;
use crate::outgoing::webhooks::Webhook;
use crate::propose::Batcher;
use crate::raft::{Comparer, sync_peers_with_membership, warn_about_two_voters};
use crate::readers::publish_max_poll_interval;

pub(super) fn start_tasks(
    tasks: &mut Supervisor,
    http: &Arc<AppState>,
    batcher: Batcher,
    comparer: Comparer,
    importer: Option<InitialImporter>,
    settings: SettingsExchange,
) {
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
    tasks.fallible("join", |node| bootstrap_or_join(node, importer).boxed());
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
    tasks.critical("lessor", on_leader(async |node| node.leases.run_lessor().await));
    tasks.critical("timeline", async |node| node.leases.run_timeline().await);
    tasks.restartable("overdue", on_leader(async |node| node.leases.mark_overdue().await));
    tasks.restartable("failing", on_leader(mark_failing_applications));
    tasks.restartable("probes", run_probes);

    // Clients.
    tasks.critical("provisional", async |node| node.provisional.run(&node.config).await);
    tasks.restartable("standing", async |node| node.serving.run().await);
    tasks.restartable("readers", async |node| publish_max_poll_interval(&node.readers, &node.peers).await);
    tasks.restartable("quota", monitor_quota);
    tasks.restartable("changes", with(http.clone(), |_, http| wake_subscribers(http)));

    // Operators, webhooks and Eureka peers.
    tasks.restartable("health", |node| node.health.clone().watch());
    tasks.restartable("alerts", on_leader(async |node| node.health.notify(&node.proposer).await));
    tasks.restartable("overrides", on_leader(expire_overrides));
    tasks.restartable("cluster_events", on_leader(record_leadership_events));
    tasks.restartable("quorum_losses", record_quorum_losses);
    tasks.restartable("warnings", with(http.clone(), |_, http| publish_warnings(http)));
    tasks.restartable("dashboard", with(http.clone(), |_, http| send_dashboard_events(http)));
    tasks.restartable("progress", on_leader(record_delivery_progress));
    for sink in http.outgoing.sinks() {
        tasks.restartable(sink.kind(), on_leader(with(sink, deliver_changes)));
    }
    for webhook in http.outgoing.webhooks.iter() {
        tasks.restartable(webhook.kind(), with(webhook.clone(), announce_quorum_losses));
    }
}

async fn reconcile_peer_address(node: Arc<NodeContext>) {
    if node.config.has_peer_port() {
        node.consensus.reconcile_peer_address(&node.peers, node.config.peer_addr.as_str()).await;
    }
}

async fn run_probes(node: Arc<NodeContext>) {
    if let Some(prober) = &node.leases.prober {
        prober.run().await;
    } else {
        node.proposer.while_leading(|| node.leases.clear_probe_marks()).await;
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
