//! The replication backlog of one Eureka peer, coalesced to one entry per instance.
//!
//! Entries record only which actions are pending; the payload is read from the registry at send time. A peer
//! that recovers from a long outage therefore receives only the latest state.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use rs_registry_core::registry::{DELTA_RETENTION_MS, InstanceKey, LaneApp, Registration, Registry};
use rs_registry_core::view::View;
use tokio::time::Instant;

use super::items::ClientAction;

/// The most recent action on a status override.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatusAction {
    Set,
    Removed,
    /// Removes the override of a process that runs on the peer, and whose own status this cluster does not know.
    Reset,
}

/// The pending actions for one instance. Fields are in send order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PendingActions {
    pub cancelled: bool,
    pub status: Option<StatusAction>,
    pub registered: bool,
    pub renewed: bool,
}

impl PendingActions {
    fn of(action: ClientAction) -> Self {
        let none = Self::default();
        match action {
            ClientAction::Registered => Self { registered: true, ..none },
            ClientAction::Renewed => Self { renewed: true, ..none },
            ClientAction::StatusSet => Self { status: Some(StatusAction::Set), ..none },
            ClientAction::StatusRemoved => Self { status: Some(StatusAction::Removed), ..none },
            ClientAction::Cancelled => Self { cancelled: true, ..none },
        }
    }

    fn merge(self, later: Self) -> Self {
        // A cancellation supersedes all earlier actions.
        if later.cancelled {
            return later;
        }
        Self {
            cancelled: self.cancelled,
            status: later.status.or(self.status),
            registered: self.registered || later.registered,
            renewed: self.renewed || later.renewed,
        }
    }

    /// Whether a rejection by the peer loses an action. A status change is retried every second instead, along with
    /// any renewal that has arrived since.
    pub(crate) fn is_dropped_on_rejection(self) -> bool {
        self.cancelled || self.registered || self.status.is_none()
    }

    /// Whether the actions change what the peer's clients see, as opposed to only renewing the lease.
    fn is_change(self) -> bool {
        self.cancelled || self.status.is_some() || self.registered
    }
}

/// An instance with its pending actions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OutboxEntry {
    pub key: InstanceKey,
    pub pending: PendingActions,
    since: Instant,
    /// `since` in log time (epoch milliseconds), for [`Outbox::progress_ms`].
    since_ms: i64,
    /// Log time of the pending cancellation, if there is one.
    pub cancelled_ms: i64,
    /// The peer may never have seen this instance, so even a renewal counts as a change.
    is_initial_sync: bool,
}

impl OutboxEntry {
    /// Whether a successor has had time to register on the peer since the instance deregistered here.
    pub(crate) fn is_late_cancellation(&self, resumed_ms: i64) -> bool {
        const MIN_RESTART_TIME: Duration = Duration::from_millis(500);
        self.pending.cancelled && (self.since_ms <= resumed_ms || self.since.elapsed() >= MIN_RESTART_TIME)
    }

    pub(crate) fn into_status_change(self) -> Self {
        Self { pending: PendingActions { status: self.pending.status, ..PendingActions::default() }, ..self }
    }

    pub(crate) fn age(&self) -> Duration {
        self.since.elapsed()
    }

    fn is_change(&self) -> bool {
        self.is_initial_sync || self.pending.is_change()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    entries: HashMap<InstanceKey, OutboxEntry, RandomState>,
    /// Send queue for changes, in log order.
    changes: VecDeque<InstanceKey>,
    /// Changes that could not be sent safely or that the peer did not confirm, in log order.
    postponed: VecDeque<InstanceKey>,
    /// Send queue for renewals. A renewal that was later upgraded to a change is in both queues.
    renewals: VecDeque<InstanceKey>,
    /// Log time of the most recently recorded change.
    last_ms: i64,
    /// Every change before this log time has been recorded.
    recorded_until_ms: i64,
}

impl Outbox {
    /// Creates an empty outbox for a peer that is up to date as of log time `now_ms`.
    pub(crate) fn up_to_date_at(now_ms: i64) -> Self {
        Self { last_ms: now_ms, ..Self::default() }
    }

    /// Records a client action that happened at log time `at_ms`.
    pub(crate) fn record(&mut self, key: &InstanceKey, action: ClientAction, at_ms: i64) {
        self.add(key, PendingActions::of(action), at_ms, false);
    }

    /// Enqueues an instance that the peer may never have seen.
    pub(crate) fn enqueue_initial_sync(&mut self, key: &InstanceKey) {
        self.add(key, PendingActions::of(ClientAction::Renewed), i64::MIN, true);
    }

    /// Enqueues a full registration of the instance.
    pub(crate) fn register(&mut self, key: &InstanceKey) {
        self.record(key, ClientAction::Registered, self.last_ms);
    }

    pub(crate) fn reset_status(&mut self, key: &InstanceKey) {
        let pending = PendingActions { status: Some(StatusAction::Reset), ..PendingActions::default() };
        self.add(key, pending, self.last_ms, false);
    }

    /// Lets the progress pass a change even if it is not forwarded, because a drain may wait for that.
    pub(crate) fn mark_seen(&mut self, at_ms: i64) {
        self.last_ms = self.last_ms.max(at_ms);
    }

    /// Declares that every change before log time `now_ms` has been recorded.
    pub(crate) fn mark_recorded_until(&mut self, now_ms: i64) {
        self.recorded_until_ms = now_ms;
    }

    pub(crate) fn has_change(&self, key: &InstanceKey) -> bool {
        self.entries.get(key).is_some_and(OutboxEntry::is_change)
    }

    fn add(&mut self, key: &InstanceKey, pending: PendingActions, since_ms: i64, is_initial_sync: bool) {
        let incoming = OutboxEntry {
            key: key.clone(),
            pending,
            since: Instant::now(),
            since_ms,
            cancelled_ms: since_ms,
            is_initial_sync,
        };
        if incoming.is_change() {
            self.last_ms = self.last_ms.max(since_ms);
        }
        let entry = match self.entries.remove(key) {
            None => incoming,
            Some(queued) => {
                let cancelled_ms = if pending.cancelled { since_ms } else { queued.cancelled_ms };
                let pending = queued.pending.merge(pending);
                let is_initial_sync = queued.is_initial_sync || is_initial_sync;
                if queued.is_change() || !incoming.is_change() {
                    self.entries.insert(
                        key.clone(),
                        OutboxEntry { pending, cancelled_ms, is_initial_sync, ..queued },
                    );
                    return;
                }
                // Use the new timestamps: the queued renewal must not make the change appear older.
                OutboxEntry { pending, is_initial_sync, ..incoming }
            }
        };
        let queue = if entry.is_change() { &mut self.changes } else { &mut self.renewals };
        queue.push_back(key.clone());
        self.entries.insert(key.clone(), entry);
    }

    /// Dequeues up to `limit` entries. Changes go first, but up to half of the batch is reserved for
    /// renewals.
    pub(crate) fn take(&mut self, limit: usize) -> Vec<OutboxEntry> {
        let is_renewal = |key: &InstanceKey| self.entries.get(key).is_some_and(|entry| !entry.is_change());
        let renewals = self.renewals.iter().filter(|key| is_renewal(key)).take(limit / 2).count();
        let mut taken = Vec::new();
        while taken.len() < limit - renewals
            && let Some(key) = self.changes.pop_front()
        {
            taken.extend(self.entries.remove(&key));
        }
        while taken.len() < limit
            && let Some(key) = self.renewals.pop_front()
        {
            if self.entries.get(&key).is_some_and(|entry| !entry.is_change()) {
                taken.extend(self.entries.remove(&key));
            }
        }
        taken
    }

    /// Returns undelivered entries to the front of the queue. Must be called before recording anything else.
    pub(crate) fn requeue(&mut self, entries: Vec<OutboxEntry>) {
        for entry in entries.into_iter().rev() {
            let queue = if entry.is_change() { &mut self.changes } else { &mut self.renewals };
            queue.push_front(entry.key.clone());
            self.entries.insert(entry.key.clone(), entry);
        }
    }

    /// Sets aside changes that were just taken, so that later ones can pass them. They still count as undelivered.
    pub(crate) fn postpone(&mut self, changes: Vec<OutboxEntry>) {
        for entry in changes {
            let is_older = |key: &InstanceKey| self.entries[key].since_ms <= entry.since_ms;
            self.postponed.insert(self.postponed.partition_point(is_older), entry.key.clone());
            self.entries.insert(entry.key.clone(), entry);
        }
    }

    /// Queues the postponed changes again, unless that would delay other changes.
    pub(crate) fn retry_postponed(&mut self) {
        if self.changes.is_empty() {
            self.changes.append(&mut self.postponed);
        }
    }

    pub(crate) fn has_sendable_entries(&self) -> bool {
        self.entries.len() > self.postponed.len()
    }

    /// Drops entries queued before log time `before_ms` whose instances no longer exist.
    pub(crate) fn prune(&mut self, before_ms: i64, exists: impl Fn(&InstanceKey) -> bool) {
        self.entries.retain(|key, entry| entry.since_ms >= before_ms || exists(key));
        self.changes.retain(|key| self.entries.contains_key(key));
        self.postponed.retain(|key| self.entries.contains_key(key));
        self.renewals.retain(|key| self.entries.contains_key(key));
    }

    /// Returns the log time (epoch milliseconds) up to which the peer has received every client action, or
    /// `None` until the initial sync is complete.
    pub(crate) fn progress_ms(&self) -> Option<i64> {
        // Progress must include the last change, or the next leader repeats it. It must not follow log time any
        // further, because each checkpoint advances that.
        if self.first_change().is_none() && self.last_ms < self.recorded_until_ms {
            return Some(self.last_ms);
        }
        match self.first_change().map_or(self.last_ms, |entry| entry.since_ms) {
            i64::MIN => None,
            // Subtract one because further changes may share this timestamp.
            undelivered_ms => Some(undelivered_ms.saturating_sub(1)),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// When the oldest pending change was enqueued.
    pub(crate) fn oldest_change(&self) -> Option<Instant> {
        self.first_change().map(|entry| entry.since)
    }

    /// The queues are in log order, so the oldest change is at the front of one.
    fn first_change(&self) -> Option<&OutboxEntry> {
        let fronts = self.postponed.front().into_iter().chain(self.changes.front());
        fronts.filter_map(|key| self.entries.get(key)).min_by_key(|entry| entry.since_ms)
    }
}

/// A point-in-time snapshot of the registry. It shares the view instead of copying it, to keep the lock
/// short.
///
/// A peer's backlog is reconstructed from it after a leader change, or when the change feed no longer reaches
/// back far enough.
pub(crate) struct BacklogSnapshot {
    now_ms: i64,
    /// Log time up to which the peer has received everything. `None` for a new peer.
    received_ms: Option<i64>,
    /// Instances deregistered by clients after `received_ms`. Earlier deregistrations do not matter: those
    /// leases have already expired on the peer.
    cancelled: Vec<(i64, InstanceKey)>,
    view: Arc<View>,
}

impl BacklogSnapshot {
    /// `view` must be consistent with `registry`.
    pub(crate) fn after(received_ms: Option<i64>, registry: &Registry, view: Arc<View>) -> Self {
        let now_ms = registry.now_ms();
        let since_ms = received_ms.unwrap_or_else(|| now_ms.saturating_sub(DELTA_RETENTION_MS));
        let recent = registry.delta().entries().filter(|(_, entry)| entry.at_ms > since_ms);
        let cancelled = recent.filter_map(|(_, entry)| {
            let is_replicated = |last: &&Arc<Registration>| {
                last.lease.owner.is_client()
                    && LaneApp::from_instance(&entry.key.app, &last.instance).is_none()
            };
            let last = entry.deleted.as_ref().filter(is_replicated);
            last.map(|_| (entry.at_ms, entry.key.clone()))
        });
        Self { now_ms, received_ms, cancelled: cancelled.collect(), view }
    }

    /// Log time of the snapshot.
    pub(crate) fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// Builds the backlog. The exact actions are unknown, so it includes every action that could have
    /// occurred.
    pub(crate) fn into_outbox(self) -> Outbox {
        let mut into_outbox = Outbox::up_to_date_at(self.now_ms);
        let since_ms = self.received_ms.unwrap_or(self.now_ms.saturating_sub(DELTA_RETENTION_MS));
        let mut missing = self.cancelled;
        for app in self.view.applications().filter(|app| app.lane().is_none()) {
            for (id, instance) in app.instances() {
                let registration = instance.registration();
                if !registration.lease.owner.is_client() {
                    continue;
                }
                let key = InstanceKey { app: app.name().clone(), id: id.clone() };
                if self.received_ms.is_none() {
                    into_outbox.enqueue_initial_sync(&key);
                }
                if registration.last_updated_ms > since_ms {
                    missing.push((registration.last_updated_ms, key));
                }
            }
        }
        missing.sort_by_key(|(at_ms, _)| *at_ms);
        for (at_ms, key) in missing {
            let current = self.view.application(&key.app).and_then(|app| app.instance(key.id.as_str()));
            let actions = match current.map(|current| current.registration().overridden) {
                None => &[ClientAction::Cancelled][..],
                Some(Some(_)) => &[ClientAction::StatusSet, ClientAction::Registered],
                // An override may have been removed in the meantime.
                Some(None) => &[ClientAction::StatusRemoved, ClientAction::Registered],
            };
            actions.iter().for_each(|action| into_outbox.record(&key, *action, at_ms));
        }
        into_outbox
    }
}

#[cfg(test)]
mod tests;
