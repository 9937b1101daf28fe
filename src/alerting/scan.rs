//! Classifies instances and groups them by application.
//!
//! Probes must change what callers get, but not when someone is paged. A crashed instance is therefore pending until its
//! heartbeats are overdue, and one that is not serving until it has outlasted a graceful shutdown.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rs_registry_api::applications::Counts;
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{
    APPLICATION_LABEL, AppHistory, AppName, Author, ExpiredInstance, HealthState, HeartbeatKind, InstanceId,
    InstanceSummary, LaneApp, LeaseTerms, Registration, STARTUP_GRACE_MS, Status, Vacancy,
};
use rs_registry_core::view::{AppView, InstanceView, NamedInstance, View};

use super::alert::{ALL_INSTANCES, Scope};
use crate::leases::timeline::HealthClock;

/// A heartbeat is late once its interval has been exceeded by this fraction.
const JITTER_DIVISOR: u64 = 20;

/// How long an instance that shuts down gracefully may report DOWN, or have a closed port, before it deregisters.
pub(super) const SHUTDOWN_GRACE_MS: i64 = 45_000;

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

#[derive(Debug)]
pub(crate) struct ScannedInstance<'v> {
    pub app: &'v AppName,
    pub id: &'v InstanceId,
    pub instance: &'v InstanceView,
    pub summary: InstanceSummary<'v>,
    /// Secrets are redacted.
    version: Option<Cow<'v, str>>,
    pub(super) min_instances: Option<u32>,
    pub health: InstanceHealth,
    /// See [`late_after_ms`]. Independent of the status, and false while a new instance awaits its first heartbeat.
    pub(super) is_late: bool,
    /// A probe has marked it, but too recently for an alert.
    pub(super) is_recently_marked: bool,
}

impl<'v> ScannedInstance<'v> {
    pub(crate) fn new((app, id, instance): NamedInstance<'v>, clock: HealthClock) -> Self {
        let summary = instance.registration().instance.summary();
        let late_ms = late_after_ms(instance.registration().lease_terms_from(&summary));
        let is_late = instance.has_timed_out() || clock.has_not_renewed_for(instance, late_ms);
        let health = clock.health(instance);
        let marked_ms = instance.registration().last_updated_ms;
        let is_recently_marked = match health {
            InstanceHealth::Crashed => !instance.has_timed_out(),
            // Without a later heartbeat, it may have crashed.
            InstanceHealth::NotServing => {
                instance.heartbeat_ms() <= marked_ms
                    || clock.now_ms.saturating_sub(marked_ms) < SHUTDOWN_GRACE_MS
            }
            _ => false,
        };
        let version = summary.redacted_version();
        let min_instances = summary.min_instances();
        Self { app, id, instance, summary, version, min_instances, health, is_late, is_recently_marked }
    }

    pub(crate) fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }

    pub(super) fn scopes(&self) -> impl Iterator<Item = Scope<'_>> {
        scopes(self.app.as_str(), self.summary.zone, self.summary.ip_addr)
    }

    /// When it becomes overdue if the cluster accepts renewals throughout.
    pub(super) fn due_ms(&self) -> i64 {
        self.instance.heartbeat_ms().saturating_add_unsigned(self.lease_terms().overdue_after_ms())
    }

    pub(super) fn lease_terms(&self) -> LeaseTerms {
        self.registration().lease_terms_from(&self.summary)
    }

    pub(crate) fn registration(&self) -> &'v Registration {
        self.instance.registration()
    }

    pub(super) fn add_to(&self, counts: &mut Counts) {
        *match self.health {
            InstanceHealth::Up => &mut counts.up,
            InstanceHealth::Overdue => &mut counts.overdue,
            InstanceHealth::Down => &mut counts.down,
            InstanceHealth::Crashed => &mut counts.crashed,
            InstanceHealth::NotServing => &mut counts.not_serving,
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

    /// Whether it would be `UP` if its heartbeats arrived.
    pub(super) fn is_silent(&self) -> bool {
        matches!(self.health, InstanceHealth::Overdue | InstanceHealth::Crashed)
    }

    pub(super) fn has_stopped_renewing(&self) -> bool {
        self.is_silent() && self.is_late && !self.is_recently_marked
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
        self.min_instances == Some(0)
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

/// All instances, ordered by application and id.
pub(crate) fn scan(view: &View, clock: HealthClock) -> impl Iterator<Item = ScannedInstance<'_>> {
    view.applications()
        .flat_map(AppView::named_instances)
        .map(move |named| ScannedInstance::new(named, clock))
}

/// Like [`scan`] for one application.
pub(crate) fn scan_application(
    app: &AppView,
    clock: HealthClock,
) -> impl Iterator<Item = ScannedInstance<'_>> {
    app.named_instances().map(move |named| ScannedInstance::new(named, clock))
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
            instance.min_instances.filter(|minimum| *minimum > 0 && !is_cleared)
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
            is_crash_looping: !is_lane && is_crash_looping(&in_service, history, now_ms),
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

    /// The instances that were marked recently, or whose first heartbeat is not due yet. They neither start, escalate nor
    /// resolve an alert. The attempts of a crash loop do not count, because there may always be one.
    pub(super) fn pending(&self) -> usize {
        let is_pending = |scanned: &ScannedInstance<'_>| {
            let is_attempt = self.is_crash_looping && scanned.instance.is_overdue() == Some(true);
            !is_attempt && (scanned.is_recently_marked || scanned.awaits_first_heartbeat())
        };
        self.in_service.iter().filter(|scanned| is_pending(scanned)).count()
    }
}

fn is_crash_looping(in_service: &[&ScannedInstance<'_>], history: Option<&AppHistory>, now_ms: i64) -> bool {
    let vacancies = history.iter().flat_map(|history| history.vacancies.recent(now_ms));
    let failed_starts = vacancies.filter(|vacancy| vacancy.is_failed_start);
    let mut failed_start_ms = failed_starts.map(|vacancy| vacancy.fillable_from_ms).max();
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
    state: &'s HealthState,
    now_ms: i64,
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
        .filter_map(|(app, instances)| ScannedApplication::new(app, instances, state, now_ms))
        .collect()
}
