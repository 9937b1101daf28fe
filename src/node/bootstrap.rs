//! Bootstraps a new cluster with the other initial members, or joins an existing one.

use std::sync::Arc;
use std::time::Duration;

use crate::config::Config;
use crate::raft::{Consensus, Peers, Start, ask_for_admission, auto_join, replace_lost_node};

/// The initial member with the lowest ID bootstraps the cluster. The others wait this long before they try.
const FOUNDER_HEAD_START: Duration = Duration::from_millis(1500);

/// Bootstraps or joins the cluster, and concurrently records when the node first catches up. From then on
/// it serves its local state, even if its disk fails or it loses contact with the cluster.
pub async fn found_or_join(consensus: Consensus, peers: Arc<Peers>, config: Config) {
    tokio::join!(consensus.until_caught_up(), take_part(&consensus, &peers, &config));
}

/// Requests admission from the peers, then bootstraps a cluster with them or joins theirs.
async fn take_part(consensus: &Consensus, peers: &Arc<Peers>, config: &Config) {
    let may_found = !config.joins();
    match ask_for_admission(consensus, peers, may_found).await {
        Start::MayFound => found_cluster(consensus, config).await,
        Start::GoesOn => warn_of_missing_members(consensus, config),
    }
    if let Some(lost) = config.replaces {
        replace_lost_node(consensus, peers, &config.peer_addr.to_string(), lost).await;
    }
    if config.auto_join {
        let initial = config.initial_cluster.keys().copied();
        auto_join(consensus, peers, config.peer_addr.as_str(), initial).await;
    }
}

/// Bootstraps a cluster from the initial members. Any of them may do so; giving one a head start prevents
/// them all from campaigning at the same time.
async fn found_cluster(consensus: &Consensus, config: &Config) {
    let founder = config.initial_cluster.iter().next().map(|(id, _)| *id);
    if founder != Some(config.node_id) {
        tokio::time::sleep(FOUNDER_HEAD_START).await;
    }
    if let Err(error) = consensus.initialize(config).await {
        tracing::error!(%error, "failed to bootstrap the cluster");
    }
}

/// Warns if `initial_cluster` lists non-members. Operators often add a node there and expect it to join the
/// running cluster.
fn warn_of_missing_members(consensus: &Consensus, config: &Config) {
    let members = consensus.status().nodes;
    let named = config.initial_cluster.keys().copied();
    let missing: Vec<_> = named.filter(|id| !members.contains_key(id)).collect();
    if !config.joins() && !members.is_empty() && !missing.is_empty() {
        tracing::warn!(
            ?missing,
            "initial_cluster lists nodes that are not members; it has no effect on an existing cluster: start the \
             new node with --join, then add it with `rs-registry cluster add-learner` and `promote`"
        );
    }
}
