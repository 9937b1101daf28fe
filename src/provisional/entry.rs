//! One uncommitted write, and the evidence that ends it.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::registry::{
    Action, EncodedInstance, InstanceKey, InstanceOverrides, LogTime, MAX_BACKOFF_INTERVALS, Registration,
    Registry, Status,
};
use tokio::time::Instant;

/// A heartbeat within this time of a deregistration may be a retry that raced with the shutdown.
const SHUTDOWN_OVERLAP: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub(super) struct UncommittedWrite {
    /// What callers see. Its action is `Deleted` for a deregistration.
    pub registration: Arc<Registration>,
    /// When the client last sent this write.
    pub received_at: Instant,
    /// When the client last sent this write or a heartbeat.
    last_attempt_at: Instant,
    last_dirty_ms: Option<i64>,
    overrides: InstanceOverrides,
    /// The client's timestamp in the committed document when this write arrived.
    replaced_dirty_ms: Option<i64>,
    /// When this node had caught up again. The entries before that may be older than this write, and comparing their
    /// times with the local clock would be a guess.
    caught_up: Option<LogTime>,
}

impl UncommittedWrite {
    pub(super) fn registration(
        key: &InstanceKey,
        instance: &EncodedInstance,
        last_dirty_ms: Option<i64>,
        received_at: Instant,
        registry: &Registry,
    ) -> Option<Self> {
        let registration = registry.preview_registration(key, instance.clone(), last_dirty_ms)?;
        Some(Self { last_dirty_ms, ..Self::new(key, registration, received_at, registry) })
    }

    /// `None` if the instance has no committed lease to hide.
    pub(super) fn deregistration(
        key: &InstanceKey,
        received_at: Instant,
        registry: &Registry,
    ) -> Option<Self> {
        let deleted = registry.get(key)?.as_deleted();
        Some(Self::new(key, Arc::new(deleted), received_at, registry))
    }

    fn new(
        key: &InstanceKey,
        registration: Arc<Registration>,
        received_at: Instant,
        registry: &Registry,
    ) -> Self {
        Self {
            registration,
            received_at,
            last_attempt_at: received_at,
            last_dirty_ms: None,
            overrides: registry.overrides_of(key),
            replaced_dirty_ms: last_committed(key, registry).map(Registration::client_dirty_ms),
            caught_up: None,
        }
    }

    pub(super) fn is_deregistration(&self) -> bool {
        self.registration.action == Action::Deleted
    }

    pub(super) fn record_heartbeat(&mut self, received_at: Instant) {
        self.last_attempt_at = self.last_attempt_at.max(received_at);
    }

    /// Whether a heartbeat shows that the client has changed its status since, in a write that went to another node. If
    /// it has changed something else, this write is still better than the committed state.
    pub(super) fn is_contradicted_by(&self, last_dirty_ms: Option<i64>, reported: Option<Status>) -> bool {
        let own_ms = self.last_dirty_ms.or(self.replaced_dirty_ms);
        let is_newer = own_ms.is_some() && last_dirty_ms > own_ms;
        let shows_up = !self.is_deregistration() && self.registration.status == Status::Up;
        is_newer && shows_up != reported.is_none_or(|status| status == Status::Up)
    }

    pub(super) fn mark_caught_up(&mut self, registry: &Registry) {
        self.caught_up.get_or_insert(LogTime(registry.now_ms()));
    }

    /// Applies overrides that were committed since. Returns whether there were any.
    pub(super) fn update_overrides(&mut self, key: &InstanceKey, registry: &Registry) -> bool {
        let overrides = registry.overrides_of(key);
        if self.is_deregistration() || overrides == self.overrides {
            return false;
        }
        self.overrides = overrides;
        let instance = self.registration.instance.clone();
        if let Some(registration) = registry.preview_registration(key, instance, self.last_dirty_ms) {
            self.registration = registration;
        }
        true
    }

    pub(super) fn is_obsolete(&self, key: &InstanceKey, registry: &Registry, now: Instant) -> bool {
        let committed = registry.get(key);
        let last = last_committed(key, registry);
        if last.is_some_and(|last| self.is_superseded_by(last)) {
            return true;
        }
        let has_silent_lease =
            committed.is_some_and(|committed| !self.precedes(committed.lease.heartbeat_ms()));
        if self.is_deregistration() {
            let is_still_running = self.last_attempt_at > self.received_at + SHUTDOWN_OVERLAP;
            return is_still_running || !has_silent_lease;
        }
        if committed.is_some_and(|committed| self.is_reflected_in(committed)) {
            return true;
        }
        // A client that reports `DOWN` and exits must not become `UP` again.
        let hides_silent_lease = self.registration.status != Status::Up && has_silent_lease;
        !hides_silent_lease && now > self.last_attempt_at + self.max_retry_gap()
    }

    fn is_superseded_by(&self, last: &Registration) -> bool {
        let dirty_ms = last.client_dirty_ms();
        let has_later_document = Some(dirty_ms) != self.replaced_dirty_ms
            && self.last_dirty_ms.is_some_and(|own_ms| dirty_ms >= own_ms);
        // An expired lease has no owner. It is no evidence, because the client could not renew it.
        let was_deregistered = last.lease.owner.is_client() && self.precedes(last.lease.evicted_ms);
        has_later_document || was_deregistered || self.precedes(last.lease.registered_ms)
    }

    fn is_reflected_in(&self, committed: &Registration) -> bool {
        committed.instance == self.registration.instance
            && committed.status == self.registration.status
            && self.last_dirty_ms.is_none_or(|own_ms| own_ms == committed.client_dirty_ms())
    }

    /// Whether this write is known to be older than an event in the log.
    fn precedes(&self, event_ms: i64) -> bool {
        self.caught_up.is_some_and(|caught_up| caught_up < LogTime(event_ms))
    }

    fn max_retry_gap(&self) -> Duration {
        let terms = self.registration.lease_terms();
        Duration::from_millis(terms.effective_ms() + u64::from(MAX_BACKOFF_INTERVALS) * terms.interval_ms)
    }
}

/// The committed registration, even if it was recently removed.
fn last_committed<'r>(key: &InstanceKey, registry: &'r Registry) -> Option<&'r Registration> {
    registry.get(key).map(Arc::as_ref).or_else(|| registry.delta().deleted(key))
}
