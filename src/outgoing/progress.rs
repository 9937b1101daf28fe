//! Checkpoints the delivery progress of each sink in the log.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::PeerProgress;

use super::Receiver;
use crate::raft::propose::Proposer;
use crate::state_machine::StateMachine;

const INTERVAL: Duration = Duration::from_secs(1);
/// Faster poll interval until every sink has a checkpoint: the next leader would treat one without as new.
const FIRST_INTERVAL: Duration = Duration::from_millis(100);
/// Progress of a sink that has received nothing yet in a new cluster. Precedes every change.
pub const NOTHING_RECEIVED_MS: i64 = 1;

/// Proposes a checkpoint for all sinks whenever one of them has advanced far enough. Runs until dropped.
pub async fn keep_progress(receivers: &[Arc<dyn Receiver>], machine: &StateMachine, proposer: &Proposer) {
    let mut pause = FIRST_INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        let known = machine.with_registry(|registry| registry.peer_progress().clone());
        let has_begun = |receiver: &Arc<dyn Receiver>| {
            known.get(receiver.key()).is_some_and(|ms| *ms > NOTHING_RECEIVED_MS)
        };
        pause = if receivers.iter().all(has_begun) { INTERVAL } else { FIRST_INTERVAL };
        if let Some(progress) = due(receivers, &known)
            && let Err(error) = proposer.propose_as_leader(&Command::SetPeerProgress { progress }).await
        {
            tracing::debug!(%error, "failed to checkpoint webhook and Eureka peer progress");
        }
    }
}

/// Returns the progress to store, if a checkpoint is due. Sinks that are no longer configured are omitted.
fn due(receivers: &[Arc<dyn Receiver>], known: &PeerProgress) -> Option<PeerProgress> {
    let (mut progress, mut is_due) = (PeerProgress::new(), false);
    for receiver in receivers {
        let known_ms = known.get(receiver.key()).copied();
        if let Some(received_ms) = receiver.received_ms().max(known_ms) {
            is_due |= known_ms.is_none_or(|known_ms| received_ms - known_ms >= receiver.progress_step_ms());
            progress.insert(receiver.key().into(), received_ms);
        }
    }
    (is_due || known.keys().any(|key| !progress.contains_key(key))).then_some(progress)
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;

    use super::*;

    struct At(&'static str, Option<i64>);

    impl Receiver for At {
        fn kind(&self) -> &'static str {
            "test"
        }

        fn key(&self) -> &str {
            self.0
        }

        fn received_ms(&self) -> Option<i64> {
            self.1
        }

        fn progress_step_ms(&self) -> i64 {
            10
        }

        fn send<'s>(&'s self, _: &'s StateMachine, _: &'s Proposer) -> BoxFuture<'s, ()> {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn all_progress_is_stored_when_one_receiver_has_come_far_enough() {
        let due = |receivers: &[(&'static str, Option<i64>)], known: &[(&str, i64)]| {
            let receivers: Vec<Arc<dyn Receiver>> =
                receivers.iter().map(|(key, at_ms)| Arc::new(At(key, *at_ms)) as Arc<dyn Receiver>).collect();
            let known = known.iter().map(|(key, at_ms)| (Box::from(*key), *at_ms)).collect();
            due(&receivers, &known).map(|progress| {
                progress.iter().map(|(key, at_ms)| format!("{key} {at_ms}")).collect::<Vec<_>>().join(", ")
            })
        };
        let known = [("a", 100), ("b", 100)];
        assert_eq!(due(&[("a", Some(109)), ("b", None)], &known), None);
        assert_eq!(due(&[("a", Some(110)), ("b", Some(101))], &known).as_deref(), Some("a 110, b 101"));
        assert_eq!(due(&[("a", Some(50)), ("b", None)], &known), None, "progress never regresses");
        assert_eq!(due(&[("a", Some(50)), ("c", Some(7))], &known).as_deref(), Some("a 100, c 7"));
        assert_eq!(due(&[("a", None), ("c", None)], &known[..1]), None, "a new sink has no progress yet");
    }
}
