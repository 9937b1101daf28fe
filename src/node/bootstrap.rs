//! Bootstraps a new cluster, or joins an existing one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt};

use super::initial_import::InitialImporter;
use crate::config::Config;
use crate::context::NodeContext;
use crate::peers::Peers;
use crate::raft::{Consensus, auto_join, replace_lost_node, run_admission};

/// Delay before an initial member attempts to bootstrap, so that the one with the lowest ID goes first.
const BOOTSTRAP_HEAD_START: Duration = Duration::from_millis(1500);

/// Bootstraps or joins the cluster, and concurrently records when the node first catches up. From then on
/// it serves its local state, even if its disk fails or it loses contact with the cluster.
/// Fails if this node cannot store its admission barrier, or must import `initial_registry` and cannot.
pub(super) async fn bootstrap_or_join(
    node: Arc<NodeContext>,
    importer: Option<InitialImporter>,
) -> anyhow::Result<()> {
    let NodeContext { consensus, peers, config, .. } = &*node;
    let caught_up = consensus.wait_until_caught_up().map(Ok);
    let admission = run_admission(consensus, peers, config).err_into();
    tokio::try_join!(caught_up, admission, enter_cluster(consensus, peers, config, importer)).map(drop)
}

/// Waits for admission, then bootstraps a cluster with the peers or joins theirs.
async fn enter_cluster(
    consensus: &Consensus,
    peers: &Arc<Peers>,
    config: &Config,
    mut importer: Option<InitialImporter>,
) -> anyhow::Result<()> {
    consensus.wait_for_admission().await;
    if consensus.may_bootstrap() {
        if let Some(importer) = &mut importer {
            importer.prepare().await?;
        }
        bootstrap_cluster(consensus, config).await;
    } else {
        warn_about_missing_members(consensus, config);
    }
    if let Some(replaced_id) = config.replaces {
        replace_lost_node(consensus, peers, &config.peer_addr.to_string(), replaced_id).await;
    }
    if config.auto_join {
        let initial = config.initial_cluster.keys().copied();
        auto_join(consensus, peers, config.peer_addr.as_str(), initial).await;
    }
    match importer {
        Some(importer) => importer.run().await,
        None => Ok(()),
    }
}

/// Bootstraps a cluster from the initial members. Any of them may do so; giving one a head start prevents
/// them all from campaigning at the same time.
async fn bootstrap_cluster(consensus: &Consensus, config: &Config) {
    let lowest_id = config.initial_cluster.iter().next().map(|(id, _)| *id);
    if lowest_id != Some(config.node_id) {
        tokio::time::sleep(BOOTSTRAP_HEAD_START).await;
    }
    if !consensus.may_bootstrap() {
        return;
    }
    if let Err(error) = consensus.initialize(config).await {
        tracing::error!(%error, "failed to bootstrap the cluster");
    }
}

/// Warns if `initial_cluster` lists non-members. Operators often add a node there and expect it to join the
/// running cluster.
fn warn_about_missing_members(consensus: &Consensus, config: &Config) {
    let members = consensus.status().nodes;
    let configured = config.initial_cluster.keys().copied();
    let missing: Vec<_> = configured.filter(|id| !members.contains_key(id)).collect();
    if !config.joins_existing_cluster() && !members.is_empty() && !missing.is_empty() {
        tracing::warn!(
            ?missing,
            "initial_cluster lists nodes that are not members; it has no effect on an existing cluster: start the \
             new node with --join, then add it with `rs-registry cluster add-learner` and `promote`"
        );
    }
}
