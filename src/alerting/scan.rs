//! Classifies instances and groups them by application.

use std::collections::BTreeMap;

use rs_registry_api::applications::Counts;
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{
    APPLICATION_LABEL, AppHistory, AppName, Author, ExpiredInstance, ExpiryPolicy, HealthState,
    HeartbeatKind, InstanceId, InstanceKey, InstanceSummary, LaneApp, LeaseTerms, LogTime, MIN_INSTANCES_KEY,
    Registration, STARTUP_GRACE_MS, Status, Vacancy,
};
use rs_registry_core::view::{AppView, InstanceView, NamedInstance, View};

use super::alert::{ALL_INSTANCES, Scope};
use super::early_removals::{EarlyRemoval, EarlyRemovals, Lateness, past_expiry};

/// Only the earlier periods that no later one outlasted are retained, and at most this many.
const MAX_EARLIER_PERIODS: usize = 6;

/// A heartbeat is late once its interval has been exceeded by this fraction.
const JITTER_DIVISOR: u64 = 20;

/// Leases that stop together expire within a renewal interval of each other. This allows for two default intervals.
pub(super) const MAX_FAILURE_SPREAD_MS: i64 = 60_000;

/// Whether an expired instance belongs to the failure that was last observed at `last_failure_ms`, or died earlier.
pub(super) fn has_failed_together(expired_ms: i64, last_failure_ms: Option<i64>) -> bool {
    Some(expired_ms.saturating_add(MAX_FAILURE_SPREAD_MS)) >= last_failure_ms
}

/// When an instance has missed a heartbeat, and is at most one interval from being overdue. Once a fault makes the
/// first instance overdue, all others that it affects are late.
pub(super) fn late_after_ms(terms: LeaseTerms) -> u64 {
    let overdue_ms = terms.overdue_after_ms();
    let missed_ms = terms.interval_ms + terms.interval_ms / JITTER_DIVISOR;
    missed_ms.max(overdue_ms.saturating_sub(terms.interval_ms)).min(overdue_ms)
}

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
    pub(super) fn advance(&mut self, now_ms: i64, accepts_renewals: bool, is_continuous: bool) {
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
    pub(super) fn latest_ms(&self) -> i64 {
        self.earlier_periods.iter().map(|(_, end)| *end).fold(self.now_ms, i64::max)
    }

    /// The health that every surface reports. `Up` is [`Registration::is_healthy`], which the history counts.
    pub fn health(self, instance: &InstanceView) -> InstanceHealth {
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
    pub(super) fn newly_overdue(&self, view: &View) -> Vec<(InstanceKey, i64)> {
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

    pub(super) fn has_missed_heartbeats(&self, instance: &InstanceView) -> bool {
        self.has_not_renewed_for(instance, instance.registration().lease_terms().overdue_after_ms())
    }

    pub(super) fn has_not_renewed_for(&self, instance: &InstanceView, duration_ms: u64) -> bool {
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
    pub(super) fn restarted(&self, time_ms: i64) -> LogTime {
        LogTime(time_ms.max(self.leases_restarted_ms.unwrap_or(self.now_ms)))
    }
}

#[derive(Debug)]
pub(crate) struct ScannedInstance<'v> {
    pub app: &'v AppName,
    pub id: &'v InstanceId,
    pub instance: &'v InstanceView,
    /// Secrets are redacted.
    pub summary: InstanceSummary,
    pub health: InstanceHealth,
    /// See [`late_after_ms`]. Independent of the status, and false while a new instance awaits its first heartbeat.
    pub(super) is_late: bool,
}

impl<'v> ScannedInstance<'v> {
    pub(crate) fn new(named: NamedInstance<'v>, clock: HealthClock) -> Self {
        Self::with_metadata(named, clock, |_| true)
    }

    fn with_metadata(
        (app, id, instance): NamedInstance<'v>,
        clock: HealthClock,
        keep: fn(&str) -> bool,
    ) -> Self {
        let mut summary = instance.registration().instance.summary();
        summary.metadata.retain(|(name, _)| keep(name));
        summary.metadata.shrink_to_fit();
        let late_ms = late_after_ms(instance.registration().lease_terms());
        let is_late = instance.has_timed_out() || clock.has_not_renewed_for(instance, late_ms);
        Self { app, id, instance, summary: summary.redacted(), health: clock.health(instance), is_late }
    }

    pub(super) fn scopes(&self) -> impl Iterator<Item = Scope<'_>> {
        scopes(self.app.as_str(), self.summary.zone.as_deref(), &self.summary.ip_addr)
    }

    /// When it becomes overdue if the cluster accepts renewals throughout.
    pub(super) fn due_ms(&self) -> i64 {
        self.instance
            .heartbeat_ms()
            .saturating_add_unsigned(self.registration().lease_terms().overdue_after_ms())
    }

    pub(crate) fn registration(&self) -> &'v Registration {
        self.instance.registration()
    }

    pub(super) fn add_to(&self, counts: &mut Counts) {
        *match self.health {
            InstanceHealth::Up => &mut counts.up,
            InstanceHealth::Overdue => &mut counts.overdue,
            InstanceHealth::Down => &mut counts.down,
            InstanceHealth::OutOfService => &mut counts.out_of_service,
            InstanceHealth::Starting => &mut counts.starting,
            InstanceHealth::Unknown | InstanceHealth::Unrecognized => &mut counts.unknown,
        } += 1;
        counts.overridden += usize::from(self.registration().overridden.is_some());
    }

    /// When it entered its current state.
    pub(crate) fn changed_ms(&self) -> i64 {
        if self.health == InstanceHealth::Overdue {
            self.instance.heartbeat_ms()
        } else {
            self.registration().last_updated_ms
        }
    }

    /// Whether the instance is out of service because of an override rather than its reported status.
    pub(super) fn is_overridden_out_of_service(&self) -> bool {
        let registration = self.registration();
        registration.status != Status::Up && registration.overridden == Some(registration.status)
    }

    pub(super) fn has_stopped_renewing(&self) -> bool {
        self.health == InstanceHealth::Overdue && self.is_late
    }

    /// Whether it is overdue only because it started during a failure. Its first heartbeat is not due yet.
    pub(super) fn awaits_first_heartbeat(&self) -> bool {
        self.health == InstanceHealth::Overdue && !self.is_late
    }

    /// Whether it registered again under an ID that had sent renewals, and has sent none since.
    fn has_only_restarted(&self) -> bool {
        // A view's registration does not reflect renewals.
        self.registration().lease.heartbeat.is_some_and(|registered| {
            registered.kind == HeartbeatKind::Reregistration
                && registered.at_ms == self.instance.heartbeat_ms()
        })
    }

    pub(super) fn is_job(&self) -> bool {
        self.summary.min_instances() == Some(0)
    }

    pub(super) fn override_author(&self) -> Option<&'v Author> {
        self.registration().override_origin.as_ref().map(|origin| &origin.author)
    }
}

/// The scopes that contain an instance or its vacancy.
pub(super) fn scopes<'s>(
    app: &'s str,
    zone: Option<&'s str>,
    ip_addr: &'s str,
) -> impl Iterator<Item = Scope<'s>> {
    let zone = zone.map(|zone| ("zone", zone));
    [(APPLICATION_LABEL, app), ("host", ip_addr), ALL_INSTANCES].into_iter().chain(zone)
}

/// All instances, ordered by application and id. They are decoded lazily: the metadata of a large registry takes hundreds of
/// megabytes.
pub(crate) fn scan(view: &View, clock: HealthClock) -> impl Iterator<Item = ScannedInstance<'_>> {
    view.applications()
        .flat_map(AppView::named_instances)
        .map(move |named| ScannedInstance::new(named, clock))
}

/// Like [`scan`] for one application, with only the metadata that alerts use, so that all instances fit in memory
/// together.
pub(crate) fn scan_application(
    app: &AppView,
    clock: HealthClock,
) -> impl Iterator<Item = ScannedInstance<'_>> {
    let keep = |name: &str| name == "version" || name == MIN_INSTANCES_KEY;
    app.named_instances().map(move |named| ScannedInstance::with_metadata(named, clock, keep))
}

/// An application's history, unless it is too old to report.
pub(super) fn history<'s>(app: &AppName, state: &'s HealthState, now_ms: i64) -> Option<&'s AppHistory> {
    state.applications.get(app).map(AsRef::as_ref).filter(|it: &&AppHistory| !it.is_obsolete(now_ms))
}

/// An application's instances and history. It may have no instances left.
#[derive(Debug)]
pub(crate) struct ScannedApplication<'s> {
    pub name: &'s str,
    pub instances: &'s [ScannedInstance<'s>],
    pub history: Option<&'s AppHistory>,
    pub expired: Vec<&'s ExpiredInstance>,
    /// The instances that are meant to serve: neither jobs nor taken out of service.
    pub(super) in_service: Vec<&'s ScannedInstance<'s>>,
    /// The expired instances that nothing has replaced.
    pub(super) missing: Vec<&'s Vacancy>,
    /// The missing instances that count as failed, because they would have expired without probes too.
    pub(super) lost: Vec<&'s Vacancy>,
    pub(super) early_removals: &'s [EarlyRemoval],
    /// The healthy instances of a failing application that have yet to send a heartbeat. They replace nothing.
    pub(super) unproven: usize,
    /// Whether an instance has recently died before its first heartbeat, and no later one has sent any.
    pub(super) is_crash_looping: bool,
    pub counts: Counts,
    pub min_instances: Option<usize>,
    pub is_lane: bool,
}

impl<'s> ScannedApplication<'s> {
    /// `None` if the application has neither instances nor a history worth reporting.
    pub(crate) fn new(
        app: &'s AppName,
        instances: &'s [ScannedInstance<'s>],
        state: &'s HealthState,
        now_ms: i64,
    ) -> Option<Self> {
        Self::with_early_removals(
            app,
            instances,
            &[],
            state,
            HealthClock { now_ms, ..HealthClock::default() },
        )
    }

    fn with_early_removals(
        app: &'s AppName,
        instances: &'s [ScannedInstance<'s>],
        early_removals: &'s [EarlyRemoval],
        state: &'s HealthState,
        clock: HealthClock,
    ) -> Option<Self> {
        let now_ms = clock.now_ms;
        let history = history(app, state, now_ms);
        if instances.is_empty() && history.is_none() {
            return None;
        }
        let expired: Vec<_> = history.iter().flat_map(|it| it.recently_expired(now_ms)).collect();
        let unlisted =
            history.filter(|it| it.expired.len() == expired.len()).map_or(0, |it| it.more_expired as usize);
        let mut counts = Counts { expired: expired.len() + unlisted, ..Counts::default() };
        instances.iter().for_each(|instance| instance.add_to(&mut counts));
        let declared = |instance: &ScannedInstance<'_>| {
            let is_cleared =
                history.is_some_and(|it| instance.registration().lease.registered_ms <= it.cleared_ms);
            instance.summary.min_instances().filter(|minimum| *minimum > 0 && !is_cleared)
        };
        let in_service: Vec<_> = instances
            .iter()
            .filter(|scanned| !scanned.is_job() && !scanned.is_overridden_out_of_service())
            .collect();
        let mut min_instances = instances.iter().filter_map(declared).max();
        if in_service.is_empty() {
            min_instances = min_instances.max(history.and_then(AppHistory::last_min_instances));
        }
        // An instance that started just before the failure was recognized is trusted, but must not end the alert.
        let is_failing = history.is_some_and(|history| history.is_failing);
        let is_unproven = |scanned: &ScannedInstance<'_>| {
            is_failing && scanned.health == InstanceHealth::Up && !scanned.instance.has_renewed()
        };
        let unproven = in_service.iter().filter(|scanned| is_unproven(scanned)).count();
        let successors = in_service
            .iter()
            .filter(|scanned| scanned.health != InstanceHealth::OutOfService && !is_unproven(scanned))
            .map(|scanned| (scanned.id, scanned.registration()));
        let missing = history.map(|history| history.missing(successors, now_ms)).unwrap_or_default();
        let is_in_lane =
            |it: &ScannedInstance<'_>| LaneApp::from_instance(app, &it.registration().instance).is_some();
        let is_lane = !instances.is_empty() && instances.iter().all(is_in_lane);
        let min_instances = min_instances.map(|minimum| minimum as usize);
        Some(Self {
            name: app.as_str(),
            is_crash_looping: !is_lane && is_crash_looping(&in_service, early_removals, history, clock),
            lost: past_expiry(missing.clone(), early_removals, instances, clock),
            early_removals,
            instances,
            history,
            expired,
            in_service,
            missing,
            unproven,
            counts,
            min_instances,
            is_lane,
        })
    }

    /// The N in "2 of N healthy". An application that is down reports its size before the outage.
    pub(crate) fn total(&self) -> usize {
        let previous = self.history.filter(|_| self.counts.up == 0).map_or(0, |it| it.departures.0 as usize);
        (self.instances.len() + self.missing.len()).max(previous).max(self.min_instances.unwrap_or(0)).max(1)
    }

    /// The healthy instances other than jobs.
    pub(super) fn serving(&self) -> usize {
        self.in_service.iter().filter(|scanned| scanned.health == InstanceHealth::Up).count()
    }

    /// The instances whose first heartbeat is not due yet, which neither start, escalate nor resolve an alert. The
    /// attempts of a crash loop do not count, because there may always be one.
    pub(super) fn pending(&self) -> usize {
        if self.is_crash_looping {
            return 0;
        }
        self.in_service.iter().filter(|scanned| scanned.awaits_first_heartbeat()).count()
    }
}

fn is_crash_looping(
    in_service: &[&ScannedInstance<'_>],
    early_removals: &[EarlyRemoval],
    history: Option<&AppHistory>,
    clock: HealthClock,
) -> bool {
    let now_ms = clock.now_ms;
    let vacancies = history.iter().flat_map(|history| history.vacancies.recent(now_ms));
    let failed_starts = vacancies.filter(|vacancy| vacancy.is_failed_start).collect();
    let expired = past_expiry(failed_starts, early_removals, &[], clock);
    let overdue = early_removals.iter().filter(|removal| removal.lateness == Lateness::Overdue);
    let removed_starts_ms = overdue.filter_map(|removal| removal.failed_start_ms);
    let mut failed_start_ms =
        expired.iter().map(|vacancy| vacancy.fillable_from_ms).chain(removed_starts_ms).max();
    let mut successful_start_ms = None;
    for scanned in in_service {
        let lease = &scanned.registration().lease;
        let has_renewed = scanned.instance.has_renewed();
        if scanned.has_stopped_renewing() && (!has_renewed || scanned.has_only_restarted()) {
            failed_start_ms = failed_start_ms.max(Some(lease.registered_ms));
        } else if has_renewed {
            successful_start_ms = successful_start_ms.max(Some(lease.service_up_ms));
        }
    }
    failed_start_ms > successful_start_ms.max(Some(now_ms - STARTUP_GRACE_MS))
}

/// Groups instances that are ordered by application, and adds the applications that have only a history. Ordered
/// by name.
pub(super) fn applications<'s>(
    view: &View,
    instances: &'s [ScannedInstance<'s>],
    early_removals: &'s EarlyRemovals,
    state: &'s HealthState,
    clock: HealthClock,
) -> Vec<ScannedApplication<'s>> {
    let mut by_name: BTreeMap<&AppName, &[ScannedInstance<'_>]> = state
        .applications
        .keys()
        .filter(|app| view.application(*app).is_none())
        .map(|app| (app, &[][..]))
        .collect();
    by_name.extend(instances.chunk_by(|one, other| one.app == other.app).map(|group| (group[0].app, group)));
    by_name
        .into_iter()
        .filter_map(|(app, instances)| {
            let removals = early_removals.get(app).map(Vec::as_slice).unwrap_or_default();
            ScannedApplication::with_early_removals(app, instances, removals, state, clock)
        })
        .collect()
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
