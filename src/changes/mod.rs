//! Recent instance changes for all subscribers: long polls, watches, xDS clients and webhooks.
//!
//! [`history::ChangeHistory`] is deterministic and bounded. [`ChangeFeed`] shares it between threads and wakes the
//! subscribers of changed [`ChangeTopic`]s. A subscriber has no queue, only a [`FeedPosition`], so a slow one
//! uses no extra memory. One that falls behind the history must resync.

mod feed;
mod filter;
mod history;
mod position;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

pub(crate) use feed::{ChangeFeed, ChangeListener};
pub(crate) use filter::{ChangeTopic, InstanceFilter, WatchAction};
use foldhash::fast::RandomState;
pub(crate) use history::{ChangeKind, ChangeRecord, PositionOutOfRange};
pub(crate) use position::{FeedPosition, QualifiedPosition};
use rs_registry_core::registry::{AppName, Change, Registration, Registry, Status};

/// Detects changes that leave an application without an `UP` instance. Counts are maintained incrementally,
/// because a scan after each change would be linear in the application's size.
#[derive(Debug, Default)]
pub(crate) struct OutageDetector(HashMap<AppName, InstanceCounts, RandomState>);

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct InstanceCounts {
    pub registered: usize,
    pub up: usize,
    pub healthy: usize,
}

impl InstanceCounts {
    /// `None` stands for an instance that is not registered.
    pub(crate) fn replace(&mut self, old: Option<&Registration>, new: Option<&Registration>) {
        let adjust =
            |count: usize, old: bool, new: bool| (count + usize::from(new)).saturating_sub(usize::from(old));
        self.registered = adjust(self.registered, old.is_some(), new.is_some());
        self.up = adjust(self.up, is_up(old), is_up(new));
        self.healthy = adjust(
            self.healthy,
            old.is_some_and(Registration::is_healthy),
            new.is_some_and(Registration::is_healthy),
        );
    }
}

impl OutageDetector {
    pub(crate) fn from_registry(registry: &Registry) -> Self {
        let count = |count: InstanceCounts, registration: &Registration| InstanceCounts {
            registered: count.registered + 1,
            up: count.up + usize::from(is_up(Some(registration))),
            healthy: count.healthy + usize::from(registration.is_healthy()),
        };
        let applications = registry.applications().map(|(app, instances)| {
            (app.clone(), instances.fold(InstanceCounts::default(), |total, (_, it)| count(total, it)))
        });
        Self(applications.collect())
    }

    /// Applies an entry's changes to the counts. Maps the index of each change that caused an outage to the
    /// application's remaining instance count. An outage that ends within the same entry is not reported.
    pub(crate) fn outages(&mut self, changes: &[Change]) -> HashMap<usize, usize> {
        let mut losses = HashMap::new();
        for (change_index, change) in changes.iter().enumerate() {
            let (key, before, after) = match change {
                Change::Put { key, previous, registration, .. } => {
                    (key, previous.as_deref(), Some(&**registration))
                }
                Change::Removed { key, previous, .. } => (key, Some(&**previous), None),
                Change::Liveness { key, previous, registration } => {
                    (key, Some(&**previous), Some(&**registration))
                }
                _ => continue,
            };
            self.0.entry(key.app.clone()).or_default().replace(before, after);
            if is_up(before) && !is_up(after) && before.is_some_and(|it| it.is_monitored(&key.app)) {
                losses.insert(&key.app, change_index);
            }
        }
        let remaining =
            losses.into_iter().filter_map(|(app, change_index)| Some((change_index, self.0.get(app)?)));
        let outages = remaining
            .filter(|(_, count)| count.up == 0)
            .map(|(change_index, count)| (change_index, count.registered));
        let outages = outages.collect();
        for change in changes {
            if let Change::Removed { key, .. } = change
                && self.0.get(&key.app).is_some_and(|count| count.registered == 0)
            {
                self.0.remove(&key.app);
            }
        }
        outages
    }
}

fn is_up(registration: Option<&Registration>) -> bool {
    registration.is_some_and(|registration| registration.served_status() == Status::Up)
}
