//! Reconstructs a peer's backlog after a leader change, or when the change feed no longer reaches back far
//! enough.

use std::sync::Arc;

use rs_registry_core::registry::{DELTA_RETENTION_MS, InstanceKey, LaneApp, Registration, Registry};
use rs_registry_core::view::View;

use super::client_action::ClientAction;
use super::outbox::Outbox;

/// A point-in-time snapshot of the registry. It shares the view instead of copying it, to keep the lock
/// short.
pub(crate) struct BacklogSnapshot {
    now_ms: i64,
    /// Log time up to which the peer has received everything. `None` for a new peer.
    received_ms: Option<i64>,
    /// Instances that clients deregistered since then. Older deregistrations do not matter: those leases have
    /// expired on the peer by now.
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
