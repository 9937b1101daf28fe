//! Keeps an operator from taking out more instances than an application can spare.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{AppName, CommandOutcome, InstanceId, InstanceKey, Registry};

/// What the rule needs to know about one instance of an application.
#[derive(Debug, Clone, Copy)]
pub struct RemovalCandidate {
    pub is_selected: bool,
    pub is_healthy: bool,
    pub min_instances: Option<u32>,
}

/// An application that would be left with too few healthy instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    pub app: String,
    pub remaining: u32,
    pub minimum: u32,
}

impl Shortfall {
    /// `None` if the application can spare the selected instances. It can always spare jobs and unhealthy instances.
    pub fn of(app: &str, instances: impl IntoIterator<Item = RemovalCandidate>) -> Option<Self> {
        let mut minimum = 1;
        let mut remaining = 0;
        let mut removes_healthy = false;
        for instance in instances {
            minimum = minimum.max(instance.min_instances.unwrap_or(0));
            if !instance.is_healthy || instance.min_instances == Some(0) {
                continue;
            }
            if instance.is_selected {
                removes_healthy = true;
            } else {
                remaining += 1;
            }
        }
        (removes_healthy && remaining < minimum).then(|| Self { app: app.to_owned(), remaining, minimum })
    }
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { app, remaining, minimum } = self;
        match remaining {
            0 => write!(f, "{app} with no healthy instance"),
            _ => write!(f, "{app} with {remaining} healthy, below its min-instances of {minimum}"),
        }
    }
}

impl Registry {
    /// The applications that cannot spare these instances.
    pub fn shortfalls(&self, keys: &[InstanceKey]) -> Vec<Shortfall> {
        let mut selected: BTreeMap<&AppName, BTreeSet<&InstanceId>> = BTreeMap::new();
        for key in keys {
            selected.entry(&key.app).or_default().insert(&key.id);
        }
        selected.into_iter().filter_map(|(app, ids)| self.shortfall(app, &ids)).collect()
    }

    fn shortfall(&self, app: &AppName, selected: &BTreeSet<&InstanceId>) -> Option<Shortfall> {
        let cleared_ms = self.health.applications.get(app).map_or(0, |history| history.cleared_ms);
        let instances = self.instances_of(app).map(|(id, registration)| {
            let is_cleared = registration.lease.registered_ms <= cleared_ms;
            RemovalCandidate {
                is_selected: selected.contains(id),
                is_healthy: registration.is_healthy(),
                min_instances: registration.min_instances().filter(|minimum| *minimum == 0 || !is_cleared),
            }
        });
        Shortfall::of(app.as_str(), instances)
    }

    /// Rejects the next `guarded` commands of this log entry unless their applications can spare these instances.
    pub fn require_minimum(&mut self, keys: &[InstanceKey], guarded: u32) -> CommandOutcome {
        if self.shortfalls(keys).is_empty() {
            return CommandOutcome::Done;
        }
        self.commands_to_reject = guarded;
        CommandOutcome::Conflict(None)
    }

    /// Whether a guard rejects the command that is being applied. Call it once per command.
    pub(crate) fn take_rejection(&mut self) -> bool {
        let is_rejected = self.commands_to_reject > 0;
        self.commands_to_reject -= u32::from(is_rejected);
        is_rejected
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::StorageFormat;
    use crate::command::Command;
    use crate::registry::arbitrary::{key_of, plain_instance};
    use crate::registry::{Instance, MIN_INSTANCES_KEY, Metadata, Origin, Status};

    /// Registers the instances `a`, `b` and `c`.
    fn registry(min_instances: Option<&str>) -> Registry {
        let mut registry = Registry::default();
        registry.raise_format(StorageFormat::MINIMUM_GUARD);
        registry.advance_time(1000, &mut Vec::new());
        for key in keys("abc") {
            let metadata = Metadata::from_pairs(min_instances.map(|minimum| (MIN_INSTANCES_KEY, minimum)));
            let instance = Instance { metadata, ..plain_instance(&key) };
            registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        }
        registry
    }

    fn keys(ids: &str) -> Vec<InstanceKey> {
        ids.chars().map(|id| key_of("ORDERS", &id.to_string())).collect()
    }

    /// Applies one guarded drain per group, all in one log entry. Returns the instances that stay `UP`.
    fn drain(mut registry: Registry, groups: &[&str]) -> String {
        for group in groups {
            let guard = Command::RequireMinimum { keys: keys(group), guarded: group.len() as u32 };
            let outcome = guard.apply(&mut registry, &mut Vec::new());
            for key in keys(group) {
                assert_eq!(Command::StartDrain { key }.apply(&mut registry, &mut Vec::new()), outcome);
            }
        }
        let up = registry.registrations().filter(|(_, registration)| registration.status == Status::Up);
        up.map(|(key, _)| key.id.to_string()).collect()
    }

    #[test]
    fn a_group_is_taken_out_whole_or_not_at_all() {
        for (min_instances, groups, expected) in [
            (None, &["ab"][..], "c"),
            (None, &["abc"], "abc"),
            (None, &["a", "bc", "b", "c"], "c"),
            (None, &["ab", "ab"], "c"),
            (Some("2"), &["ab", "c", "a"], "ab"),
            (Some("0"), &["abc"], ""),
            (Some("many"), &["ab", "c"], "c"),
        ] {
            assert_eq!(drain(registry(min_instances), groups), expected, "{min_instances:?} {groups:?}");
        }
    }

    #[test]
    fn an_overdue_instance_is_neither_counted_nor_protected() {
        let mut registry = registry(Some("2"));
        registry.advance_time(100_000, &mut Vec::new());
        registry.mark_overdue(&[(key_of("ORDERS", "a"), 1000)], &mut Vec::new());
        assert_eq!(drain(registry, &["b", "a"]), "bc");
    }
}
