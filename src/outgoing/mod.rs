//! Delivers instance changes to [Eureka peers](eureka_peers) and [webhooks]. Runs on the leader, except to
//! announce that there is none.
//!
//! The progress of each [`ChangeSink`] is checkpointed in the log under its key. A new leader resumes from
//! the checkpoint, so changes after it may be delivered twice.

pub mod eureka_peers;
pub mod webhooks;

use std::sync::Arc;
use std::time::Duration;

use eureka_peers::EurekaPeers;
use futures_util::future::BoxFuture;
use rs_registry_core::command::Command;
use rs_registry_core::registry::PeerProgress;
use webhooks::Webhooks;

use crate::alerting::HealthMonitor;
use crate::propose::{Proposer, Submission};
use crate::quota::RegistryQuota;
use crate::state_machine::StateMachine;

/// An external destination for changes.
pub trait ChangeSink: Send + Sync + 'static {
    /// A human-readable name for this type of sink.
    fn kind(&self) -> &'static str;

    /// The key under which the sink's progress is stored in the replicated state.
    fn key(&self) -> &str;

    /// Log time (epoch milliseconds) up to which the sink has received all changes, if known.
    fn received_ms(&self) -> Option<i64>;

    /// How far the sink's progress must advance before a new checkpoint is written.
    fn checkpoint_step_ms(&self) -> i64;

    /// Delivers changes, starting at the last checkpoint. Runs until dropped on loss of leadership.
    fn run<'s>(
        &'s self,
        machine: &'s StateMachine,
        proposer: &'s Proposer,
        health: &'s Arc<HealthMonitor>,
        quota: &'s RegistryQuota,
    ) -> BoxFuture<'s, ()>;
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

    /// Records in the log what each sink has received, so that the next leader continues there. Runs on the leader.
    pub(crate) async fn record_progress(&self, machine: &StateMachine, proposer: &Proposer) {
        let sinks = self.checkpointed_sinks();
        let cleanup = self.webhooks.remove_stale_deliveries(machine, proposer);
        if sinks.is_empty() {
            cleanup.await;
        } else {
            tokio::join!(checkpoint_progress(&sinks, machine, proposer), cleanup);
        }
    }

    /// The sinks that resume from a checkpoint. Alert records track their own deliveries.
    fn checkpointed_sinks(&self) -> Vec<Arc<dyn ChangeSink>> {
        let mut sinks = self.sinks();
        sinks.retain(|sink| !self.webhooks.receives_alerts(sink.key()));
        sinks
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Short interval until every sink has a checkpoint: a new leader treats a sink without one as new.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Progress of a sink that has received nothing yet in a new cluster. Precedes every change.
pub(crate) const NOTHING_RECEIVED_MS: i64 = 1;

/// Proposes a checkpoint for all sinks whenever one of them has advanced far enough. Runs until dropped.
async fn checkpoint_progress(sinks: &[Arc<dyn ChangeSink>], machine: &StateMachine, proposer: &Proposer) {
    let mut delay = INITIAL_POLL_INTERVAL;
    loop {
        tokio::time::sleep(delay).await;
        let stored = machine.with_registry(|registry| registry.peer_progress().clone());
        let has_checkpoint =
            |sink: &Arc<dyn ChangeSink>| stored.get(sink.key()).is_some_and(|ms| *ms > NOTHING_RECEIVED_MS);
        delay = if sinks.iter().all(has_checkpoint) { POLL_INTERVAL } else { INITIAL_POLL_INTERVAL };
        if let Some(progress) = next_checkpoint(sinks, &stored)
            && let Err(error) =
                proposer.propose(Submission::Leader(&[Command::SetPeerProgress { progress }])).await
        {
            tracing::debug!(%error, "failed to checkpoint webhook and Eureka peer progress");
        }
    }
}

/// Returns the progress to store, if a checkpoint is due. Sinks that are no longer configured are omitted.
fn next_checkpoint(sinks: &[Arc<dyn ChangeSink>], stored: &PeerProgress) -> Option<PeerProgress> {
    let (mut progress, mut is_due) = (PeerProgress::new(), false);
    for sink in sinks {
        let stored_ms = stored.get(sink.key()).copied();
        if let Some(received_ms) = sink.received_ms().max(stored_ms) {
            is_due |= stored_ms.is_none_or(|stored_ms| received_ms - stored_ms >= sink.checkpoint_step_ms());
            progress.insert(sink.key().into(), received_ms);
        }
    }
    (is_due || stored.keys().any(|key| !progress.contains_key(key))).then_some(progress)
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;

    use super::*;

    struct FakeSink(&'static str, Option<i64>);

    impl ChangeSink for FakeSink {
        fn kind(&self) -> &'static str {
            "test"
        }

        fn key(&self) -> &str {
            self.0
        }

        fn received_ms(&self) -> Option<i64> {
            self.1
        }

        fn checkpoint_step_ms(&self) -> i64 {
            10
        }

        fn run<'s>(
            &'s self,
            _: &'s StateMachine,
            _: &'s Proposer,
            _: &'s Arc<HealthMonitor>,
            _: &'s RegistryQuota,
        ) -> BoxFuture<'s, ()> {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn checkpoints_all_sinks_when_one_advances_far_enough() {
        let next_checkpoint = |sinks: &[(&'static str, Option<i64>)], stored: &[(&str, i64)]| {
            let sinks: Vec<Arc<dyn ChangeSink>> = sinks
                .iter()
                .map(|(key, at_ms)| Arc::new(FakeSink(key, *at_ms)) as Arc<dyn ChangeSink>)
                .collect();
            let stored = stored.iter().map(|(key, at_ms)| (Box::from(*key), *at_ms)).collect();
            next_checkpoint(&sinks, &stored).map(|progress| {
                progress.iter().map(|(key, at_ms)| format!("{key} {at_ms}")).collect::<Vec<_>>().join(", ")
            })
        };
        let stored = [("a", 100), ("b", 100)];
        assert_eq!(next_checkpoint(&[("a", Some(109)), ("b", None)], &stored), None);
        assert_eq!(
            next_checkpoint(&[("a", Some(110)), ("b", Some(101))], &stored).as_deref(),
            Some("a 110, b 101")
        );
        assert_eq!(
            next_checkpoint(&[("a", Some(50)), ("b", None)], &stored),
            None,
            "progress never regresses"
        );
        assert_eq!(
            next_checkpoint(&[("a", Some(50)), ("c", Some(7))], &stored).as_deref(),
            Some("a 100, c 7")
        );
        assert_eq!(
            next_checkpoint(&[("a", None), ("c", None)], &stored[..1]),
            None,
            "a new sink has no progress yet"
        );
    }
}
