//! Bootstraps a new cluster with the other initial members, or joins an existing one.

use std::sync::Arc;
use std::time::Duration;

use crate::config::Config;
use crate::raft::{AdmissionOutcome, Consensus, Peers, auto_join, await_admission, replace_lost_node};

/// The initial member with the lowest ID bootstraps the cluster. The others wait this long before they try.
const BOOTSTRAP_HEAD_START: Duration = Duration::from_millis(1500);

/// Bootstraps or joins the cluster, and concurrently records when the node first catches up. From then on
/// it serves its local state, even if its disk fails or it loses contact with the cluster.
pub(crate) async fn bootstrap_or_join(consensus: Consensus, peers: Arc<Peers>, config: Config) {
    tokio::join!(consensus.wait_until_caught_up(), enter_cluster(&consensus, &peers, &config));
}

/// Requests admission from the peers, then bootstraps a cluster with them or joins theirs.
async fn enter_cluster(consensus: &Consensus, peers: &Arc<Peers>, config: &Config) {
    let may_bootstrap = !config.joins_existing_cluster();
    match await_admission(consensus, peers, may_bootstrap).await {
        AdmissionOutcome::MayBootstrap => bootstrap_cluster(consensus, config).await,
        AdmissionOutcome::Proceed => warn_about_missing_members(consensus, config),
    }
    if let Some(replaced_id) = config.replaces {
        replace_lost_node(consensus, peers, &config.peer_addr.to_string(), replaced_id).await;
    }
    if config.auto_join {
        let initial = config.initial_cluster.keys().copied();
        auto_join(consensus, peers, config.peer_addr.as_str(), initial).await;
    }
}

/// Bootstraps a cluster from the initial members. Any of them may do so; giving one a head start prevents
/// them all from campaigning at the same time.
async fn bootstrap_cluster(consensus: &Consensus, config: &Config) {
    let lowest_id = config.initial_cluster.iter().next().map(|(id, _)| *id);
    if lowest_id != Some(config.node_id) {
        tokio::time::sleep(BOOTSTRAP_HEAD_START).await;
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
