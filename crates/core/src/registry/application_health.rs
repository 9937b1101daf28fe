//! Decides which of an application's instances count, for holds, probes and alerts alike.
//!
//! A lost instance counts until another takes its place. [`super::replaceable_from_ms`] defines which can, and each
//! takes only one place. An instance that returns under its own ID takes its own.
//!
//! - While a lost instance is listed, a [`HealthCounter`] matches it. The lessor updates one per application as leases
//!   change, and other nodes fill one on demand.
//! - Once it is removed, [`AppHistory::missing`] matches its vacancy.

use std::time::Duration;

use super::replacements::{ReplacementRole, ReplacementTracker};
use super::{
    AppHistory, AppName, InstanceId, InstanceKey, LeaseFacts, ProbeMark, Registration, Registry, Status,
    Successor, Vacancy,
};

/// For this long, a missing instance counts toward [`Registry::expected_instances`].
pub const RECENT_LOSS: Duration = Duration::from_secs(10 * 60);

fn is_recent_loss(expired_ms: i64, now_ms: i64) -> bool {
    now_ms.saturating_sub(expired_ms) < RECENT_LOSS.as_millis() as i64
}

impl AppHistory {
    /// The instances that expired in the last hour, and whose place none of `instances` has taken.
    pub fn missing<'i>(
        &self,
        instances: impl Iterator<Item = (&'i InstanceId, &'i Registration)>,
        now_ms: i64,
    ) -> Vec<&Vacancy> {
        self.vacancies.open(instances.map(|(id, registration)| Successor::new(id, registration)), now_ms)
    }

    /// The recently expired instances that have not returned, whether or not they were replaced.
    pub fn recent_losses(&self, now_ms: i64) -> usize {
        let recent = self.expired.iter().filter(|expired| is_recent_loss(expired.at_ms, now_ms)).count();
        let may_be_more = recent > 0 && recent == self.expired.len();
        recent + if may_be_more { self.more_expired as usize } else { 0 }
    }
}

impl Registry {
    /// An application's `UP` instances, and the crashed and recently missing ones that none has replaced. Without those,
    /// probes would follow a fault that spreads, and mark one half of the application after another.
    pub fn expected_instances(&self, app: &AppName, now_ms: i64) -> usize {
        let listed = self.instances_of(app).map(|(id, registration)| (id, &**registration));
        let (crashed, up): (Vec<_>, Vec<_>) = listed
            .filter(|(_, registration)| registration.status == Status::Up)
            .partition(|(_, registration)| registration.lease.mark.is_some_and(ProbeMark::is_crash));
        let Some(history) = self.health.applications.get(app) else { return up.len() + crashed.len() };
        let losses = history.recent_losses(now_ms) + crashed.len();
        if losses == 0 || !history.vacancies.has_room_for(crashed.len()) {
            return up.len() + losses;
        }
        // A crashed instance counts as the vacancy that its expiry will leave.
        let mut vacancies = history.vacancies.clone();
        for (_, registration) in &crashed {
            vacancies.add(registration, &registration.instance.summary(), now_ms);
        }
        // An instance that deregistered before it returned has left no vacancy, and must not fill another's.
        let successors = up.iter().filter(|(_, registration)| {
            !registration.lease.has_returned || vacancies.may_include(registration)
        });
        let missing =
            vacancies.open(successors.map(|(id, registration)| Successor::new(id, registration)), now_ms);
        let missing = missing.iter().filter(|vacancy| is_recent_loss(vacancy.expired_ms, now_ms)).count();
        // Vacancies merge the attempts of a crash loop, but these may also be instances that a fault hit early.
        let failed_starts =
            vacancies.unreplaced_starts(up.iter().map(|(_, registration)| *registration), now_ms);
        let failed_starts =
            failed_starts.filter(|vacancy| is_recent_loss(vacancy.expired_ms, now_ms)).count();
        up.len() + losses.min(missing + failed_starts)
    }

    /// See [`super::Lease::has_returned`].
    pub(super) fn is_returning(&self, key: &InstanceKey) -> bool {
        if !self.records_heartbeats() {
            return false;
        }
        if let Some(last) = self.delta.deleted(key) {
            return last.lease.has_returned || last.lease.service_up_ms > 0;
        }
        let history = self.health.applications.get(&key.app);
        history.is_some_and(|history| history.expired.iter().any(|expired| expired.id == key.id))
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ApplicationHealth {
    /// The `UP` instances, except those that were replaced or that stopped before their first renewal.
    pub up: u32,
    pub healthy: u32,
}

impl ApplicationHealth {
    /// An application that needs each of its leases.
    pub const DOWN: Self = Self { up: 1, healthy: 0 };

    /// Whether fewer than half of the instances are healthy, as in Envoy's panic mode.
    pub fn is_below_floor(self) -> bool {
        self.healthy * 2 < self.up
    }

    /// Whether the application is too unhealthy to lose this lease. An instance that never renewed is more likely to
    /// have crashed, so it is needed only if callers have no other.
    pub(super) fn needs<T>(self, lease: &LeaseFacts<T>) -> bool {
        lease.is_up && if lease.has_renewed { self.is_below_floor() } else { self.healthy == 0 }
    }
}

/// What is known about a lease's heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    Renewing,
    /// The leader is new, or a fault of the lease's path may explain its silence.
    Unconfirmed,
    Expiring,
}

/// One lease's share of a [`HealthCounter`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealthContribution {
    /// Callers get the instance, even if it counts for nothing else.
    is_routable: bool,
    is_up: bool,
    is_healthy: bool,
    role: ReplacementRole,
}

impl HealthContribution {
    const NONE: Self =
        Self { is_routable: false, is_up: false, is_healthy: false, role: ReplacementRole::None };

    #[inline]
    pub fn of<T>(lease: &LeaseFacts<T>, liveness: Liveness, is_overdue: bool) -> Self {
        let is_failed_start = liveness == Liveness::Expiring && !lease.has_renewed;
        if !lease.is_up || is_failed_start {
            return Self { is_routable: lease.is_up, ..Self::NONE };
        }
        let role = match liveness {
            Liveness::Renewing if lease.has_returned => ReplacementRole::None,
            // A new instance replaces an old one even before its first renewal.
            Liveness::Renewing => ReplacementRole::renewed(lease.up_since.0),
            Liveness::Unconfirmed => ReplacementRole::None,
            Liveness::Expiring => {
                let heartbeat_ms = lease.heartbeat.map_or(lease.renewed.0, |heartbeat| heartbeat.at_ms);
                ReplacementRole::expiring(lease.up_since.0, heartbeat_ms, lease.terms.interval_ms)
            }
        };
        Self { is_routable: true, is_up: true, is_healthy: !is_overdue, role }
    }
}

#[derive(Debug, Default)]
pub struct HealthCounter {
    routable: u32,
    /// Includes replaced instances.
    up: u32,
    healthy: u32,
    replacements: ReplacementTracker,
    replaced: u32,
}

impl HealthCounter {
    /// Records that a lease was added (`before` is `None`), removed (`after` is `None`) or updated.
    pub fn update(&mut self, before: Option<HealthContribution>, after: Option<HealthContribution>) {
        if let Some(before) = before {
            self.routable -= u32::from(before.is_routable);
            self.up -= u32::from(before.is_up);
            self.healthy -= u32::from(before.is_healthy);
        }
        if let Some(after) = after {
            self.routable += u32::from(after.is_routable);
            self.up += u32::from(after.is_up);
            self.healthy += u32::from(after.is_healthy);
        }
        let old_role = before.map(|lease| lease.role);
        let new_role = after.map(|lease| lease.role);
        if old_role != new_role {
            self.replacements.update(old_role, new_role);
            self.replaced = self.replacements.count();
        }
    }

    pub fn health(&self) -> ApplicationHealth {
        ApplicationHealth { up: self.up - self.replaced, healthy: self.healthy }
    }

    /// The expiring leases that can each be matched to a distinct new instance.
    pub fn replaced(&self) -> u32 {
        self.replaced
    }

    /// All listed `UP` instances.
    pub fn routable(&self) -> u32 {
        self.routable
    }

    pub fn is_empty(&self) -> bool {
        self.routable == 0 && self.replacements.is_empty()
    }
}

/// Matches the replacements once, rather than after each lease.
impl FromIterator<HealthContribution> for HealthCounter {
    fn from_iter<I: IntoIterator<Item = HealthContribution>>(leases: I) -> Self {
        let mut counter = Self::default();
        for lease in leases {
            counter.routable += u32::from(lease.is_routable);
            counter.up += u32::from(lease.is_up);
            counter.healthy += u32::from(lease.is_healthy);
            counter.replacements.update(None, Some(lease.role));
        }
        counter.replaced = counter.replacements.count();
        counter
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::{Lease, LeaseProfile, LogTime};

    /// A lease that became `UP` at `up_secs`, and was last renewed at 1,000 s.
    fn facts(up_secs: i64) -> LeaseFacts<LogTime> {
        let lease = Lease { service_up_ms: up_secs * 1000, renewed_ms: 1_000_000, ..Lease::default() };
        LeaseFacts::new(&lease, LeaseProfile::default(), LogTime(0))
    }

    #[test]
    fn replaced_instances_and_failed_starts_do_not_count() {
        let old = HealthContribution::of(&facts(1), Liveness::Renewing, false);
        let dead = HealthContribution::of(&facts(1), Liveness::Expiring, true);
        let hanging = HealthContribution::of(&facts(1), Liveness::Unconfirmed, true);
        let new = HealthContribution::of(&facts(1000), Liveness::Renewing, false);
        let unproven = LeaseFacts { has_renewed: false, ..facts(1000) };
        let awaiting = HealthContribution::of(&unproven, Liveness::Renewing, true);
        let failed_start = HealthContribution::of(&unproven, Liveness::Expiring, true);
        let down =
            HealthContribution::of(&LeaseFacts { is_up: false, ..facts(1000) }, Liveness::Renewing, false);
        let returned = HealthContribution::of(
            &LeaseFacts { has_returned: true, ..facts(1000) },
            Liveness::Renewing,
            false,
        );
        for (case, leases, expected) in [
            ("a crash", vec![dead, dead, dead, old, old], (2, 5)),
            ("a deployment that scales in", vec![dead, dead, dead, new, new], (2, 3)),
            ("a deployment that has only begun", vec![dead, dead, dead, new], (1, 3)),
            ("a partition that two have escaped", vec![dead, dead, dead, returned, returned], (2, 5)),
            ("a node fault", vec![hanging, hanging, new], (1, 3)),
            ("a replacement that is not healthy yet", vec![dead, awaiting], (0, 1)),
            ("a release that reports DOWN", vec![dead, dead, old, down, down], (1, 3)),
            ("a crash loop", vec![dead, old, failed_start, failed_start], (1, 2)),
        ] {
            let health = leases.iter().copied().collect::<HealthCounter>().health();
            assert_eq!((health.healthy, health.up), expected, "{case}");

            let mut incremental = HealthCounter::default();
            leases.iter().for_each(|lease| incremental.update(None, Some(*lease)));
            assert_eq!(incremental.health(), health, "{case}");
            leases.iter().for_each(|lease| incremental.update(Some(*lease), None));
            assert!(incremental.is_empty(), "{case}");
        }
    }
}
