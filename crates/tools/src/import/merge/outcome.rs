//! Applies the cluster's responses to import tasks.

use std::sync::Arc;
use std::time::Instant;

use rs_registry_core::registry::InstanceKey;

use super::ImportReconciler;
use super::entry::LocalState;
use crate::import::listed::SourceInstance;
use crate::import::task::{ImportStep, ImportTask};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskOutcome {
    Registered {
        overridden: bool,
    },
    /// The instance was already registered with the same data, and was renewed.
    Confirmed,
    Renewed,
    /// The instance is no longer registered in this cluster, and will be registered again.
    NotFound,
    Cancelled,
    /// Not modified, because its own client or another server owns the lease.
    OwnedElsewhere,
    /// Rejected with this HTTP status.
    Rejected(u16),
}

impl ImportReconciler {
    /// Records the HTTP status of each step of a task.
    pub(crate) fn record_result(&mut self, task: &ImportTask, statuses: &[u16], now: Instant) -> TaskOutcome {
        let steps = || task.steps.iter().zip(statuses.iter().copied());
        let on_registered = steps().find_map(|(step, status)| match step {
            ImportStep::Register(listed) => Some((listed, status)),
            _ => None,
        });
        let outcome = match (on_registered, task.steps.first(), statuses.first()) {
            (Some((listed, status)), ..) => {
                let overridden =
                    steps().any(|(step, status)| matches!(step, ImportStep::SetStatus(_)) && status == 200);
                self.on_registered(&task.key, listed, status, overridden, now)
            }
            (None, Some(ImportStep::Renew(listed)), Some(status)) => {
                self.on_renewed(&task.key, listed, *status, now)
            }
            (None, _, status) => self.on_cancelled(&task.key, status.copied().unwrap_or(0)),
        };
        self.refresh(&task.key);
        outcome
    }

    fn on_registered(
        &mut self,
        key: &InstanceKey,
        listed: &Arc<SourceInstance>,
        status: u16,
        overridden: bool,
        now: Instant,
    ) -> TaskOutcome {
        let (local, outcome) = match status {
            200 => (LocalState::Registered(listed.clone()), TaskOutcome::Registered { overridden }),
            409 => (LocalState::Unmanaged(listed.clone()), TaskOutcome::OwnedElsewhere),
            status => (LocalState::Unmanaged(listed.clone()), TaskOutcome::Rejected(status)),
        };
        match &local {
            LocalState::Registered(listed) => self.renewals.schedule(key, listed.renewal_interval(), now),
            _ => self.renewals.remove(key),
        }
        self.set_local(key, local);
        outcome
    }

    fn on_renewed(
        &mut self,
        key: &InstanceKey,
        listed: &Arc<SourceInstance>,
        status: u16,
        now: Instant,
    ) -> TaskOutcome {
        match status {
            404 => {
                self.renewals.remove(key);
                self.set_local(key, LocalState::Unknown);
                TaskOutcome::NotFound
            }
            409 => {
                self.renewals.remove(key);
                self.set_local(key, LocalState::Unmanaged(listed.clone()));
                TaskOutcome::OwnedElsewhere
            }
            status => {
                let was_preexisting = self
                    .entries
                    .get(key)
                    .is_some_and(|entry| matches!(entry.local, LocalState::Preexisting(_)));
                self.renewals.reschedule(key, listed.renewal_interval(), now);
                self.set_local(key, LocalState::Registered(listed.clone()));
                match status {
                    200 if was_preexisting => TaskOutcome::Confirmed,
                    200 => TaskOutcome::Renewed,
                    status => TaskOutcome::Rejected(status),
                }
            }
        }
    }

    fn on_cancelled(&mut self, key: &InstanceKey, status: u16) -> TaskOutcome {
        self.renewals.remove(key);
        self.set_local(key, LocalState::Unknown);
        match status {
            200 | 404 => TaskOutcome::Cancelled,
            409 => TaskOutcome::OwnedElsewhere,
            status => TaskOutcome::Rejected(status),
        }
    }

    fn set_local(&mut self, key: &InstanceKey, local: LocalState) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.local = local;
        }
    }
}
