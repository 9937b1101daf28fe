//! Logs alert transitions. Every node logs each one when it applies the entry, and again if it replays the entry
//! after a restart, so `index` and `key` identify a transition across the cluster.

use rs_registry_core::registry::{AlertEvent, Change};

pub(super) fn log_transitions(changes: &[Change], index: u64) {
    for change in changes {
        let Change::Alert(Some(event)) = change else {
            continue;
        };
        let AlertEvent { key, transition, notification, .. } = &**event;
        tracing::info!(
            key = &**key,
            state = transition.as_str(),
            kind = notification.kind.as_str(),
            severity = notification.severity.as_str(),
            app = notification.application(),
            summary = notification.summary.as_str(),
            index,
            "alert state changed"
        );
    }
}
