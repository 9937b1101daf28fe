//! Classifies every instance of a view, groups the instances by application, and counts them by zone and
//! version.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_api::applications::{ApplicationRow, Counts, Overview};
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{
    APPLICATION_LABEL, AppHistory, AppName, Author, ExpiredInstance, HealthState, InstanceId,
    InstanceSummary, LaneApp, MIN_INSTANCES_KEY, Registration, Status,
};
use rs_registry_core::view::{AppView, InstanceView, NamedInstance, View};

use super::alert::{ALL_INSTANCES, Scope, scope};

/// Only the earlier periods that no later one outlasted are retained, and at most this many.
const MAX_EARLIER_PERIODS: usize = 6;

/// This node's estimate of log time, and of when clients were able to renew.
///
/// An instance is overdue if it failed to renew for too long within one uninterrupted period. An interruption
/// therefore neither makes a live instance overdue nor a dead one healthy.
#[derive(Debug, Clone, Copy, Default)]
pub struct LeaseClock {
    pub now_ms: i64,
    /// When the current leader restarted all leases. `None` without a quorum, when clients cannot renew.
    pub leases_restarted_ms: Option<i64>,
    /// The start and end of earlier periods, longest and oldest first. Unused entries are empty.
    earlier_periods: [(i64, i64); MAX_EARLIER_PERIODS],
}

impl LeaseClock {
    #[cfg(test)]
    pub(crate) fn new(now_ms: i64, leases_restarted_ms: Option<i64>) -> Self {
        Self { now_ms, leases_restarted_ms, ..Self::default() }
    }

    /// Advances to `now_ms`. Unless `is_continuous`, the current period ended with the previous call.
    pub(super) fn advance(&mut self, now_ms: i64, has_leader: bool, is_continuous: bool) {
        if let Some(since_ms) = self.leases_restarted_ms.take_if(|_| !(has_leader && is_continuous)) {
            let longer =
                self.earlier_periods.iter().take_while(|(start, end)| end - start > self.now_ms - since_ms);
            let index = longer.count().min(MAX_EARLIER_PERIODS - 1);
            self.earlier_periods[index..].fill((0, 0));
            self.earlier_periods[index] = (since_ms, self.now_ms);
        }
        // The estimate is not monotonic: it follows this node's wall clock until the leader writes an entry.
        self.leases_restarted_ms = has_leader.then(|| self.leases_restarted_ms.unwrap_or(now_ms).min(now_ms));
        self.now_ms = now_ms;
    }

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

    fn is_overdue(&self, instance: &InstanceView) -> bool {
        self.has_not_renewed_for(instance, instance.registration().lease_terms().overdue_after_ms())
    }

    pub(super) fn has_not_renewed_for(&self, instance: &InstanceView, duration_ms: u64) -> bool {
        let current = self.leases_restarted_ms.map(|since_ms| (since_ms, self.now_ms));
        let mut periods = current.iter().chain(&self.earlier_periods).filter(|(start, end)| start < end);
        periods
            .any(|(start, end)| instance.renewed_ms().max(*start).saturating_add_unsigned(duration_ms) < *end)
    }

    /// Returns the lease expiry time, ignoring self-preservation.
    pub(super) fn expiry_ms(self, instance: &InstanceView) -> i64 {
        let start_ms = instance.renewed_ms().max(self.leases_restarted_ms.unwrap_or(self.now_ms));
        start_ms.saturating_add_unsigned(instance.registration().lease_terms().effective_ms())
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
    /// Whatever its status.
    pub(super) is_overdue: bool,
}

impl<'v> ScannedInstance<'v> {
    pub(crate) fn new(named: NamedInstance<'v>, clock: LeaseClock) -> Self {
        Self::with_metadata(named, clock, |_| true)
    }

    fn with_metadata(
        (app, id, instance): NamedInstance<'v>,
        clock: LeaseClock,
        keep: fn(&str) -> bool,
    ) -> Self {
        let mut summary = instance.registration().instance.summary();
        summary.metadata.retain(|(name, _)| keep(name));
        summary.metadata.shrink_to_fit();
        let (health, is_overdue) = (clock.health(instance), clock.is_overdue(instance));
        Self { app, id, instance, summary: summary.redacted(), health, is_overdue }
    }

    pub(super) fn scopes(&self) -> impl Iterator<Item = Scope<'_>> {
        let zone = self.summary.zone.as_deref().map(|zone| ("zone", zone));
        [(APPLICATION_LABEL, self.app.as_str()), ("host", &self.summary.ip_addr), ALL_INSTANCES]
            .into_iter()
            .chain(zone)
    }

    /// When it becomes overdue if the cluster accepts renewals throughout.
    pub(super) fn due_ms(&self) -> i64 {
        self.instance
            .renewed_ms()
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
            self.instance.renewed_ms()
        } else {
            self.registration().last_updated_ms
        }
    }

    /// Whether the instance is out of service because of an override rather than its reported status.
    pub(super) fn is_overridden_out_of_service(&self) -> bool {
        let registration = self.registration();
        registration.status != Status::Up && registration.overridden == Some(registration.status)
    }

    pub(super) fn override_author(&self) -> Option<&'v Author> {
        self.registration().override_origin.as_ref().map(|origin| &origin.author)
    }
}

/// All instances, ordered by application and id. They are decoded lazily: the metadata of a large registry takes hundreds of
/// megabytes.
pub(crate) fn scan(view: &View, clock: LeaseClock) -> impl Iterator<Item = ScannedInstance<'_>> {
    view.applications()
        .flat_map(AppView::named_instances)
        .map(move |named| ScannedInstance::new(named, clock))
}

/// Like [`scan`], with only the metadata that alerts use, so that all instances fit in memory together.
pub(super) fn scan_all<'v>(
    view: &'v View,
    state: &HealthState,
    clock: LeaseClock,
) -> Vec<ScannedInstance<'v>> {
    let recorded = RecordedAlerts::new(state, clock.now_ms);
    let keep = |name: &str| name == "version" || name == MIN_INSTANCES_KEY;
    let instances = view.applications().flat_map(AppView::named_instances);
    instances.map(|named| recorded.mark(ScannedInstance::with_metadata(named, clock, keep))).collect()
}

/// A restarted node has no earlier periods, so the records stand in for them: the notifier records an alert only
/// while every instance in its scope that is past [`ScannedInstance::due_ms`] is known to be overdue.
pub(crate) struct RecordedAlerts<'s> {
    recorded_ms: BTreeMap<Scope<'s>, i64>,
    now_ms: i64,
}

impl<'s> RecordedAlerts<'s> {
    pub(crate) fn new(state: &'s HealthState, now_ms: i64) -> Self {
        let mut recorded_ms = BTreeMap::new();
        for (scope, at_ms) in
            state.alerts.values().filter_map(|it| Some((scope(it.notification.as_ref()?)?, it.notified_ms)))
        {
            recorded_ms.entry(scope).and_modify(|ms| *ms = at_ms.max(*ms)).or_insert(at_ms);
        }
        Self { recorded_ms, now_ms }
    }

    /// Marks the instance as overdue if a record shows that it is.
    pub(crate) fn mark<'v>(&self, mut it: ScannedInstance<'v>) -> ScannedInstance<'v> {
        let (is_up, due_ms) = (it.health == InstanceHealth::Up, it.due_ms());
        // Only a host alert depends on the heartbeats of instances that are not UP.
        let is_proof =
            |scope: Scope<'_>| (is_up || scope.0 == "host") && self.recorded_ms.get(&scope) > Some(&due_ms);
        if due_ms < self.now_ms && it.scopes().any(is_proof) {
            (it.is_overdue, it.health) = (true, if is_up { InstanceHealth::Overdue } else { it.health });
        }
        it
    }
}

/// An application's instances and history. It may have no instances left.
#[derive(Debug)]
pub(crate) struct ScannedApplication<'s> {
    pub name: &'s str,
    pub instances: &'s [ScannedInstance<'s>],
    pub history: Option<&'s AppHistory>,
    pub expired: Vec<&'s ExpiredInstance>,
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
        let history =
            state.applications.get(app).map(AsRef::as_ref).filter(|it: &&AppHistory| !it.is_obsolete(now_ms));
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
            instance.summary.min_instances().filter(|minimum| *minimum == 0 || !is_cleared)
        };
        let min_instances = match instances {
            [] => history.and_then(AppHistory::last_min_instances),
            _ => instances.iter().filter_map(declared).max(),
        };
        let is_in_lane =
            |it: &ScannedInstance<'_>| LaneApp::from_instance(app, &it.registration().instance).is_some();
        let is_lane = !instances.is_empty() && instances.iter().all(is_in_lane);
        let min_instances = min_instances.map(|minimum| minimum as usize);
        Some(Self { name: app.as_str(), instances, history, expired, counts, min_instances, is_lane })
    }

    /// The N in "2 of N UP". An application that is down reports its size before the outage.
    pub(crate) fn total(&self) -> usize {
        let previous = self.history.filter(|_| self.counts.up == 0).map_or(0, |it| it.departures.0 as usize);
        self.instances.len().max(previous).max(self.min_instances.unwrap_or(0)).max(1)
    }

    pub(super) fn is_job(&self) -> bool {
        self.min_instances == Some(0)
    }
}

/// Groups the result of [`scan_all`], and adds the applications that have only a history. Ordered by name.
pub(super) fn applications<'s>(
    instances: &'s [ScannedInstance<'s>],
    state: &'s HealthState,
    now_ms: i64,
) -> Vec<ScannedApplication<'s>> {
    let mut by_name: BTreeMap<&AppName, &[ScannedInstance<'_>]> =
        state.applications.keys().map(|app| (app, &[][..])).collect();
    by_name.extend(instances.chunk_by(|one, other| one.app == other.app).map(|group| (group[0].app, group)));
    by_name
        .into_iter()
        .filter_map(|(app, instances)| ScannedApplication::new(app, instances, state, now_ms))
        .collect()
}

/// Each zone is a dashboard column; more would be unreadable, and most registries have only a few.
const MAX_ZONES: usize = 12;
/// Only the most common versions of an application are listed.
const MAX_VERSIONS: usize = 3;
const MAX_APPLICATIONS: usize = 5000;

pub(super) fn overview(
    view: &View,
    scanned: &[ScannedApplication<'_>],
    history_since_ms: i64,
    clock: LeaseClock,
) -> Overview {
    let groups: Vec<&ScannedApplication<'_>> = scanned.iter().filter(|app| !app.is_lane).collect();
    let mut counts =
        Counts { expired: groups.iter().map(|app| app.counts.expired).sum(), ..Counts::default() };
    groups.iter().flat_map(|app| app.instances).for_each(|instance| instance.add_to(&mut counts));
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in groups.iter().copied().flat_map(zones) {
        *sizes.entry(zone).or_default() += 1;
    }
    let mut largest: Vec<(&str, usize)> = sizes.into_iter().collect();
    largest.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let zones: BTreeSet<&str> = largest.into_iter().take(MAX_ZONES).map(|(zone, _)| zone).collect();
    let mut applications: Vec<ApplicationRow> =
        groups.iter().map(|group| application(group, &zones)).collect();
    applications.sort_by_cached_key(sort_key);
    let more_applications = applications.len().saturating_sub(MAX_APPLICATIONS);
    applications.truncate(MAX_APPLICATIONS);
    Overview {
        view_index: view.index(),
        now_ms: clock.now_ms,
        history_since_ms,
        instances: view.instance_count(),
        counts,
        without_instances: groups.iter().filter(|app| app.instances.is_empty()).count(),
        lane_instances: view.instance_count() - counts.registered(),
        more_applications,
        zones: zones.into_iter().map(str::to_owned).collect(),
        application_count: view.application_count(),
        applications,
    }
}

fn zones<'g>(group: &'g ScannedApplication<'_>) -> impl Iterator<Item = &'g str> {
    group.instances.iter().filter_map(|instance| instance.summary.zone.as_deref())
}

/// Sort key: severity bucket, then the per-mille share of instances that are up, then name.
fn sort_key(app: &ApplicationRow) -> (u8, usize, String) {
    let up = app.counts.up;
    let severity = match up {
        0 => 0,
        _ if up * 2 <= app.total => 1,
        _ if up < app.total => 2,
        _ => 3,
    };
    (severity, up * 1000 / app.total.max(1), app.name.clone())
}

fn application(group: &ScannedApplication<'_>, zones: &BTreeSet<&str>) -> ApplicationRow {
    let mut zone_counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let mut versions: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in self::zones(group).filter(|zone| zones.contains(zone)) {
        zone_counts.entry(zone.to_owned()).or_default().1 += 1;
    }
    for scanned in group.instances {
        let zone = scanned.summary.zone.as_deref().filter(|_| scanned.health == InstanceHealth::Up);
        if let Some((up, _)) = zone.and_then(|zone| zone_counts.get_mut(zone)) {
            *up += 1;
        }
        if let Some(version) = scanned.summary.version() {
            *versions.entry(version).or_default() += 1;
        }
    }
    let mut versions: Vec<(String, usize)> =
        versions.into_iter().map(|(version, count)| (version.to_owned(), count)).collect();
    versions.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let more_versions = versions.len().saturating_sub(MAX_VERSIONS);
    versions.truncate(MAX_VERSIONS);
    let changed = group.instances.iter().map(|scanned| scanned.instance.registration().last_updated_ms);
    ApplicationRow {
        name: group.name.to_owned(),
        total: group.total(),
        counts: group.counts,
        zones: zone_counts,
        versions,
        more_versions,
        changed_ms: changed.chain(group.history.and_then(|it| it.last_exit).map(|exit| exit.at_ms)).max(),
    }
}
