//! Detects changes that leave an application without an `UP` instance. Counts are maintained incrementally,
//! because a scan after each change would be linear in the application's size.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use rs_registry_core::registry::{AppName, Change, Registration, Registry, Status};

/// Instance counts per application. Applications without instances have no entry.
#[derive(Debug, Default)]
pub(crate) struct OutageDetector(HashMap<AppName, InstanceCounts, RandomState>);

#[derive(Debug, Clone, Copy, Default)]
struct InstanceCounts {
    registered: usize,
    up: usize,
}

impl OutageDetector {
    pub(crate) fn from_registry(registry: &Registry) -> Self {
        let count = |count: InstanceCounts, registration: &Registration| InstanceCounts {
            registered: count.registered + 1,
            up: count.up + usize::from(is_up(Some(registration))),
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
                _ => continue,
            };
            let count = self.0.entry(key.app.clone()).or_default();
            let adjust = |count: usize, before: bool, after: bool| {
                (count + usize::from(after)).saturating_sub(usize::from(before))
            };
            count.registered = adjust(count.registered, before.is_some(), after.is_some());
            count.up = adjust(count.up, is_up(before), is_up(after));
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
    registration.is_some_and(|registration| registration.status == Status::Up)
}
