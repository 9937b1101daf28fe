//! Linearizable reads: a node serves from its local state once it has applied the leader's read index.

use std::time::Duration;

use tokio::time::Instant;

use crate::peers::Peers;
use crate::raft::{Consensus, Leader};

/// Delay before retrying when there is no leader or it has no quorum.
const RETRY_DELAY: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("timed out waiting for a leader with a quorum, or for this node to catch up with it")]
pub struct NoQuorum;

/// Waits until this node has applied every entry committed before the call. Fails after the write timeout, or if this
/// node has failed.
pub(crate) async fn linearize(consensus: &Consensus, peers: &Peers) -> Result<(), NoQuorum> {
    inject!(SkipsReadIndex => return Ok(()));
    let deadline = Instant::now() + consensus.write_timeout;
    let index = loop {
        if let Some(index) = read_index(consensus, peers, deadline).await {
            break index;
        }
        if Instant::now() + RETRY_DELAY >= deadline || consensus.failure().is_some() {
            return Err(NoQuorum);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    };
    if consensus.wait_applied(index, deadline).await { Ok(()) } else { Err(NoQuorum) }
}

async fn read_index(consensus: &Consensus, peers: &Peers, deadline: Instant) -> Option<u64> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    match consensus.leader() {
        Leader::ThisNode => tokio::time::timeout(remaining, consensus.read_index()).await.ok()?,
        Leader::Other(node) => peers.read_index(node, remaining).await,
        Leader::Unknown => None,
    }
}
