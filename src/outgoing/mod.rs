//! Delivers instance changes to [Eureka peers](eureka_peers) and [webhooks]. Runs only on the leader.
//!
//! The progress of each [`ChangeSink`] is checkpointed in the log under its key. A new leader resumes from
//! the checkpoint, so changes after it may be delivered twice.

pub mod eureka_peers;
mod progress;
pub mod webhooks;

use std::sync::Arc;

use eureka_peers::EurekaPeers;
use futures_util::future::BoxFuture;
pub use progress::checkpoint_progress;
use rs_registry_support::runtime::blocking;
use webhooks::Webhooks;

use crate::raft::propose::Proposer;
use crate::state_machine::StateMachine;

/// An external destination for changes.
pub trait ChangeSink: Send + Sync + 'static {
    /// A human-readable name for this type of sink.
    fn kind(&self) -> &'static str;

    /// The key under which its progress is stored in the replicated state.
    fn key(&self) -> &str;

    /// Log time (epoch milliseconds) up to which it has received all changes, if known.
    fn received_ms(&self) -> Option<i64>;

    /// How far its progress must advance before a new checkpoint is written.
    fn checkpoint_step_ms(&self) -> i64;

    /// Delivers changes, starting at the last checkpoint. Runs until dropped on loss of leadership.
    fn run<'s>(&'s self, machine: &'s StateMachine, proposer: &'s Proposer) -> BoxFuture<'s, ()>;
}

/// Runs work that scales with the registry size on a blocking thread. Propagates panics.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    blocking(work).await.expect("blocking task panicked")
}

/// The configured sinks.
#[derive(Clone, Default)]
pub struct Outgoing {
    pub eureka_peers: Arc<EurekaPeers>,
    pub webhooks: Webhooks,
}

impl Outgoing {
    pub fn sinks(&self) -> Vec<Arc<dyn ChangeSink>> {
        let eureka_peers = self.eureka_peers.iter().map(|peer| peer.clone() as Arc<dyn ChangeSink>);
        let webhooks = self.webhooks.iter().map(|webhook| webhook.clone() as Arc<dyn ChangeSink>);
        eureka_peers.chain(webhooks).collect()
    }
}
