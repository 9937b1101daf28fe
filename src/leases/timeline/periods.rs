//! The periods in which clients were able to renew, and which instances have missed their heartbeats in one.

use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{ExpiryPolicy, InstanceKey, LogTime, Status};
use rs_registry_core::view::{AppView, InstanceView, View};

/// Only the earlier periods that no later one outlasted are retained, and at most this many.
const MAX_EARLIER_PERIODS: usize = 6;

/// A lower bound that needs no decoding.
fn earliest_overdue_ms(heartbeat_ms: i64, lease_ms: u64) -> i64 {
    heartbeat_ms.saturating_add_unsigned(lease_ms / 2)
}

/// This node's estimate of log time, and of when clients were able to renew.
///
/// An instance is overdue if it failed to renew for too long within one uninterrupted period. An interruption
/// therefore neither makes a live instance overdue nor a dead one healthy.
#[derive(Debug, Clone, Copy, Default)]
pub struct HealthClock {
    pub now_ms: i64,
    /// When the current leader restarted all leases. `None` while clients cannot renew.
    pub leases_restarted_ms: Option<i64>,
    /// This node's settings, which stand in for the leader's.
    pub policy: ExpiryPolicy,
    /// The start and end of earlier periods, longest and oldest first. Unused entries are empty.
    earlier_periods: [(i64, i64); MAX_EARLIER_PERIODS],
}

impl HealthClock {
    #[cfg(test)]
    pub(crate) fn new(now_ms: i64, leases_restarted_ms: Option<i64>) -> Self {
        let policy = ExpiryPolicy {
            double_leases: false,
            self_preservation_limit_ms: 600_000,
            floor_limit_ms: 1_800_000,
            ..ExpiryPolicy::default()
        };
        Self { now_ms, leases_restarted_ms, ..Self::with_policy(policy) }
    }

    pub(super) fn with_policy(policy: ExpiryPolicy) -> Self {
        Self { policy, ..Self::default() }
    }

    /// Advances to `now_ms`. Unless `is_continuous`, the current period ended with the previous call.
    pub(crate) fn advance(&mut self, now_ms: i64, accepts_renewals: bool, is_continuous: bool) {
        if let Some(since_ms) = self.leases_restarted_ms.take_if(|_| !(accepts_renewals && is_continuous)) {
            let longer =
                self.earlier_periods.iter().take_while(|(start, end)| end - start > self.now_ms - since_ms);
            let index = longer.count().min(MAX_EARLIER_PERIODS - 1);
            self.earlier_periods[index..].fill((0, 0));
            self.earlier_periods[index] = (since_ms, self.now_ms);
        }
        // The estimate is not monotonic: it follows this node's wall clock until the leader writes an entry.
        self.leases_restarted_ms =
            accepts_renewals.then(|| self.leases_restarted_ms.unwrap_or(now_ms).min(now_ms));
        self.now_ms = now_ms;
    }

    /// The latest time against which a renewal is compared. It exceeds `now_ms` if the estimate has moved backward.
    pub(crate) fn latest_ms(&self) -> i64 {
        self.earlier_periods.iter().map(|(_, end)| *end).fold(self.now_ms, i64::max)
    }

    /// The health that every surface reports. `Up` is `Registration::is_healthy`, which the history counts.
    pub fn health(self, instance: &InstanceView) -> InstanceHealth {
        if let Some(mark) = instance.registration().effective_mark() {
            // An instance that hangs can fail its health check before its heartbeats are missed.
            let has_crashed = mark.is_crash() || instance.has_timed_out();
            return if has_crashed { InstanceHealth::Crashed } else { InstanceHealth::NotServing };
        }
        match instance.registration().status {
            Status::Down => InstanceHealth::Down,
            Status::OutOfService => InstanceHealth::OutOfService,
            Status::Starting => InstanceHealth::Starting,
            Status::Unknown => InstanceHealth::Unknown,
            Status::Up if self.is_overdue(instance) => InstanceHealth::Overdue,
            Status::Up => InstanceHealth::Up,
        }
    }

    /// Older storage formats have no overdue mark, so each node uses its own clock for their leases.
    fn is_overdue(&self, instance: &InstanceView) -> bool {
        instance.is_overdue().unwrap_or_else(|| self.has_missed_heartbeats(instance))
    }

    /// The instances that the leader must mark as overdue, and their last heartbeats.
    pub(crate) fn newly_overdue(&self, view: &View) -> Vec<(InstanceKey, i64)> {
        let latest_ms = self.latest_ms();
        let mut overdue = Vec::new();
        let late_applications = view.applications().filter(|app| {
            earliest_overdue_ms(app.oldest_heartbeat_ms(), app.shortest_lease_ms()) < latest_ms
        });
        for (app, id, instance) in late_applications.flat_map(AppView::named_instances) {
            // Read first, so that a concurrent heartbeat voids the mark.
            let Some(heartbeat_ms) = instance.recorded_heartbeat_ms() else { continue };
            if earliest_overdue_ms(heartbeat_ms, instance.registration().lease.duration_ms) < latest_ms
                && !instance.has_timed_out()
                && self.is_silent_for(heartbeat_ms, instance.registration().lease_terms().overdue_after_ms())
            {
                overdue.push((InstanceKey::new(app.clone(), id.clone()), heartbeat_ms));
            }
        }
        overdue
    }

    pub(crate) fn has_missed_heartbeats(&self, instance: &InstanceView) -> bool {
        self.has_not_renewed_for(instance, instance.registration().lease_terms().overdue_after_ms())
    }

    pub(crate) fn has_not_renewed_for(&self, instance: &InstanceView, duration_ms: u64) -> bool {
        self.is_silent_for(instance.heartbeat_ms(), duration_ms)
    }

    fn is_silent_for(&self, heartbeat_ms: i64, duration_ms: u64) -> bool {
        let current = self.leases_restarted_ms.map(|since_ms| (since_ms, self.now_ms));
        let mut periods = current.iter().chain(&self.earlier_periods).filter(|(start, end)| start < end);
        periods.any(|(start, end)| heartbeat_ms.max(*start).saturating_add_unsigned(duration_ms) < *end)
    }

    pub(crate) fn lifetime_ms(&self, instance: &InstanceView) -> u64 {
        self.policy.lifetime_ms(instance.registration().lease_terms(), instance.has_renewed())
    }

    /// When a period that began at `time_ms` began for the current leader, which starts each one again.
    pub(crate) fn restarted(&self, time_ms: i64) -> LogTime {
        LogTime(time_ms.max(self.leases_restarted_ms.unwrap_or(self.now_ms)))
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::cluster::StorageFormat;
    use rs_registry_core::command::Command;
    use rs_registry_core::registry::{Origin, Registry};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    #[test]
    fn restart_loop_is_marked_overdue_once_it_stops() {
        let key = key_of("ORDERS", "a");
        let origin = Origin::Client;
        let mut registry = Registry::default();
        let changes = &mut Vec::new();
        Command::RaiseFormat { to: StorageFormat::HEARTBEATS }.apply(&mut registry, changes);
        registry.register(key.clone(), plain_instance(&key).into(), None, origin, changes);
        Command::Renew { key: key.clone(), last_dirty_ms: None, overridden: None, reported: None, origin }
            .apply(&mut registry, changes);
        let renew_seq = registry.get(&key).unwrap().lease.renew_seq;
        Command::Expire { leases: vec![(key.clone(), renew_seq)] }.apply(&mut registry, changes);
        for now_ms in [20_000, 40_000] {
            registry.advance_time(now_ms, changes);
            registry.register(key.clone(), plain_instance(&key).into(), None, origin, changes);
        }
        assert!(registry.get(&key).unwrap().lease.is_restart_loop());

        let view = View::from_registry(&registry, 1);
        assert!(HealthClock::new(100_000, Some(0)).newly_overdue(&view).is_empty());
        assert_eq!(HealthClock::new(100_001, Some(0)).newly_overdue(&view), [(key, 40_000)]);
    }
}
