//! Keeps a Eureka server from registering an instance again after it has canceled it.
//!
//! A server that gets a 404 for a replicated heartbeat queues the registration that the heartbeat belonged to,
//! even if it has canceled the instance since. Here that is common: the server has one queue per node, so a
//! heartbeat can reach this node after another node has committed the cancellation. This node then receives
//! the heartbeat, the cancellation and the registration, in that order, and must ignore the last.
//!
//! The state is local, because the registration goes to the node that returned the 404. A live instance is
//! not affected for long even if it reuses its `lastDirtyTimestamp`: its next 404 starts a new request.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{CommandOutcome, InstanceKey, Origin};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

/// Eureka retries a registration for one renewal interval, which is 30 s by default.
const RETENTION: Duration = Duration::from_secs(120);
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);
const MAX_REQUESTS: usize = 100_000;

/// The registrations that this node has requested with a 404, and has not applied yet.
#[derive(Debug, Default)]
pub struct ReregistrationTracker {
    pending: Mutex<PendingRequests>,
}

#[derive(Debug, Default)]
struct PendingRequests {
    by_instance: BTreeMap<InstanceKey, RegistrationRequest>,
    pruned_at: Option<Instant>,
}

#[derive(Debug)]
struct RegistrationRequest {
    sent_at: Instant,
    /// Distinguishes the requested registration from that of a restarted instance.
    last_dirty_ms: i64,
    is_canceled: bool,
}

impl ReregistrationTracker {
    /// Whether to propose a batch item. Call this for every item, in order.
    pub(super) fn admit(&self, command: &Command) -> bool {
        match command {
            Command::Register { key, last_dirty_ms: Some(dirty_ms), origin: Origin::Replication, .. } => {
                lock(&self.pending).admit_registration(key, *dirty_ms)
            }
            Command::Cancel { key, origin: Origin::Replication } => {
                lock(&self.pending).cancel(key);
                true
            }
            _ => true,
        }
    }

    /// Records a committed batch. Call this before responding.
    pub(super) fn record(&self, commands: &[Command], outcomes: &[CommandOutcome]) {
        let mut pending = lock(&self.pending);
        pending.prune();
        for (command, outcome) in commands.iter().zip(outcomes) {
            match (command, outcome) {
                (
                    Command::Renew { key, last_dirty_ms, origin: Origin::Replication, .. },
                    CommandOutcome::NotFound,
                ) => pending.request(key, *last_dirty_ms),
                // The heartbeat may not have had an outcome yet when the cancellation was admitted.
                (Command::Cancel { key, origin: Origin::Replication }, _) => pending.cancel(key),
                _ => {}
            }
        }
    }
}

impl PendingRequests {
    fn request(&mut self, key: &InstanceKey, last_dirty_ms: Option<i64>) {
        self.by_instance.remove(key);
        let Some(last_dirty_ms) = last_dirty_ms else { return };
        if self.by_instance.len() < MAX_REQUESTS {
            let request = RegistrationRequest { sent_at: Instant::now(), last_dirty_ms, is_canceled: false };
            self.by_instance.insert(key.clone(), request);
        }
    }

    fn cancel(&mut self, key: &InstanceKey) {
        if let Some(request) = self.by_instance.get_mut(key) {
            request.is_canceled = true;
        }
    }

    fn admit_registration(&mut self, key: &InstanceKey, last_dirty_ms: i64) -> bool {
        let Some(request) = self.by_instance.get(key) else { return true };
        if request.last_dirty_ms != last_dirty_ms {
            return true;
        }
        if request.is_canceled && request.sent_at.elapsed() < RETENTION {
            // The request stays, because the sender may retry the batch.
            tracing::debug!(instance = %key, last_dirty_ms, "ignoring replicated registration of canceled instance");
            return false;
        }
        self.by_instance.remove(key);
        true
    }

    fn prune(&mut self) {
        let now = Instant::now();
        if self.pruned_at.is_none_or(|pruned_at| now - pruned_at >= PRUNE_INTERVAL) {
            self.by_instance.retain(|_, request| now - request.sent_at < RETENTION);
            self.pruned_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{AppName, InstanceId};

    use super::*;

    fn key(number: usize) -> InstanceKey {
        InstanceKey::new(AppName::parse("APP").unwrap(), InstanceId::parse(&number.to_string()).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_limited_in_number_and_age() {
        let mut pending = PendingRequests::default();
        for number in 0..=MAX_REQUESTS {
            pending.request(&key(number), Some(7));
            pending.cancel(&key(number));
        }
        assert!(pending.admit_registration(&key(MAX_REQUESTS), 7));

        tokio::time::advance(RETENTION - PRUNE_INTERVAL).await;
        pending.prune();
        assert!(!pending.admit_registration(&key(0), 7));

        tokio::time::advance(PRUNE_INTERVAL).await;
        assert!(pending.admit_registration(&key(0), 7));
        pending.prune();
        assert!(pending.by_instance.is_empty());
    }
}
