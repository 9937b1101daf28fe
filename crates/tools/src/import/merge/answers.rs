//! Applies the cluster's responses to import tasks.

use std::sync::Arc;
use std::time::Instant;

use rs_registry_core::registry::Key;

use super::Merged;
use super::entry::LocalState;
use crate::import::listed::Listed;
use crate::import::task::{Step, Task};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Registered {
        overridden: bool,
    },
    /// The instance was already registered with the same data, and was renewed.
    Confirmed,
    Renewed,
    /// The instance is no longer registered in this cluster, and will be registered again.
    Gone,
    Cancelled,
    /// Not modified, because its own client or another server owns the lease.
    Kept,
    /// Rejected with this HTTP status.
    Refused(u16),
}

impl Merged {
    /// Records the HTTP status of each step of a task.
    pub fn answered(&mut self, task: &Task, statuses: &[u16], now: Instant) -> Outcome {
        let steps = || task.steps.iter().zip(statuses.iter().copied());
        let registered = steps().find_map(|(step, status)| match step {
            Step::Register(listed) => Some((listed, status)),
            _ => None,
        });
        let outcome = match (registered, task.steps.first(), statuses.first()) {
            (Some((listed, status)), ..) => {
                let overridden =
                    steps().any(|(step, status)| matches!(step, Step::SetStatus(_)) && status == 200);
                self.registered(&task.key, listed, status, overridden, now)
            }
            (None, Some(Step::Renew(listed)), Some(status)) => self.renewed(&task.key, listed, *status, now),
            (None, _, status) => self.cancelled(&task.key, status.copied().unwrap_or(0)),
        };
        self.refresh(&task.key);
        outcome
    }

    fn registered(
        &mut self,
        key: &Key,
        listed: &Arc<Listed>,
        status: u16,
        overridden: bool,
        now: Instant,
    ) -> Outcome {
        let (local, outcome) = match status {
            200 => (LocalState::Registered(listed.clone()), Outcome::Registered { overridden }),
            409 => (LocalState::LeftAlone(listed.clone()), Outcome::Kept),
            status => (LocalState::LeftAlone(listed.clone()), Outcome::Refused(status)),
        };
        match &local {
            LocalState::Registered(listed) => self.renewals.begin(key, listed.renewal_interval(), now),
            _ => self.renewals.remove(key),
        }
        self.set_local(key, local);
        outcome
    }

    fn renewed(&mut self, key: &Key, listed: &Arc<Listed>, status: u16, now: Instant) -> Outcome {
        match status {
            404 => {
                self.renewals.remove(key);
                self.set_local(key, LocalState::Unknown);
                Outcome::Gone
            }
            409 => {
                self.renewals.remove(key);
                self.set_local(key, LocalState::LeftAlone(listed.clone()));
                Outcome::Kept
            }
            status => {
                let found =
                    self.entries.get(key).is_some_and(|entry| matches!(entry.local, LocalState::Found(_)));
                self.renewals.go_on(key, listed.renewal_interval(), now);
                self.set_local(key, LocalState::Registered(listed.clone()));
                match status {
                    200 if found => Outcome::Confirmed,
                    200 => Outcome::Renewed,
                    status => Outcome::Refused(status),
                }
            }
        }
    }

    fn cancelled(&mut self, key: &Key, status: u16) -> Outcome {
        self.renewals.remove(key);
        self.set_local(key, LocalState::Unknown);
        match status {
            200 | 404 => Outcome::Cancelled,
            409 => Outcome::Kept,
            status => Outcome::Refused(status),
        }
    }

    fn set_local(&mut self, key: &Key, local: LocalState) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.local = local;
        }
    }
}
