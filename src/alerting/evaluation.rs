//! Joins all alerts with their replicated records and computes the health summary.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use rs_registry_api::alerts::{self as api, AlertList, Headline, KeyedSilence};
use rs_registry_api::applications::Overview;
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{
    APPLICATION_LABEL, Acknowledgment, AlertRecord, AlertSilence, AppName, HealthState, InstanceKey,
    Notification, OperatorOverride, PathFaultCause, Registry, Severity, redact_text,
};
use rs_registry_core::view::{AppView, View};

use super::alert::{
    ALL_INSTANCES, Alert, AlertKind, Inhibition, Scope, application_silence_key, plural, scope,
};
use super::failure_domains::{FailureDomains, Preservation};
use super::holds::HoldEstimator;
use super::overview::{overview, row};
use super::scan::{applications, history};
use super::steady::{Digest, Selection, select};
use super::{availability, configuration, health_checks, scan};
use crate::leases::FailureChanges;
use crate::leases::timeline::HealthClock;
use crate::raft::NodeId;
use crate::state_machine::DuplicateId;

/// Cardinality limit for `rs_registry_alerts`. Excess series are summed under [`OTHER_LABEL`].
const MAX_METRIC_SERIES: usize = 500;
/// Application names are uppercase, so this label cannot collide with one.
const OTHER_LABEL: &str = "(other)";

/// Evaluation inputs that are not in the view. Cheap to copy, so the registry lock is held only briefly.
pub(super) struct RegistryFacts {
    pub health: HealthState,
    pub unregistered_overrides: Vec<(InstanceKey, OperatorOverride)>,
    pub preservation: Preservation,
    /// The instances that have never accepted a probe of this node, unlike their siblings.
    pub unreached: Vec<(InstanceKey, SocketAddr)>,
    pub duplicate_ids: Vec<DuplicateId>,
    /// The event history is complete from this time on.
    pub events_since_ms: i64,
    /// Whether this node serves clients only on loopback.
    pub is_registry_local: bool,
}

impl RegistryFacts {
    pub(super) fn of(
        registry: &Registry,
        clock: HealthClock,
        has_alert: impl Fn(&PathFaultCause) -> bool,
    ) -> Self {
        let holds = HoldEstimator::new(registry, clock);
        let scopes = registry.self_preservation().map(|(scope, active)| (scope.clone(), *active)).collect();
        Self {
            health: registry.health(),
            unregistered_overrides: registry.pending_overrides(),
            preservation: Preservation {
                scopes,
                on_broken_paths: holds.on_broken_paths(registry, has_alert),
                trapped: holds.trapped(registry),
                holds,
            },
            unreached: Vec::new(),
            duplicate_ids: Vec::new(),
            events_since_ms: 0,
            is_registry_local: false,
        }
    }
}

/// The result of scanning all instances. This is the expensive part of an evaluation, so it is shared.
#[derive(Debug, PartialEq)]
pub struct InstanceReport {
    alerts: Vec<Arc<Alert>>,
    pub overview: Overview,
    /// The applications whose new instances are not to be trusted.
    pub(super) failing: BTreeSet<String>,
    /// The applications whose outage is over because they have declared themselves jobs.
    pub(super) new_jobs: BTreeSet<String>,
    /// The expired instances that nothing has replaced, in applications that still have others.
    missing: usize,
    /// By the label name and value of each scope that has a firing or recorded availability alert.
    tallies: BTreeMap<(&'static str, String), Tally>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Tally {
    pub registered: usize,
    pub healthy: usize,
    /// The instances that would still be healthy if probes had not marked them.
    pub recently_marked: usize,
    pub overdue: usize,
    /// The instances that are overdue, `DOWN`, marked, or expired and not replaced.
    pub failed: usize,
    /// Whether an instance counts as healthy only because the cluster could not accept its renewal. An alert does not
    /// end on that basis.
    pub is_unconfirmed: bool,
}

impl InstanceReport {
    /// `digest` returns the digest of a steady application.
    pub(super) fn new(
        view: &View,
        facts: &RegistryFacts,
        clock: HealthClock,
        digest: impl Fn(&Arc<AppView>) -> Option<Arc<Digest>>,
    ) -> Self {
        let Selection { instances, steady } = select(view, &facts.health, clock, digest);
        let applications = applications(view, &instances, &facts.health, clock.now_ms);
        let domains =
            FailureDomains::find(&applications, &steady, &facts.preservation, &facts.health, clock.now_ms);
        let mut alerts = Vec::new();
        let mut failing = BTreeSet::new();
        for app in &applications {
            let own = availability::alerts(app, &domains, &facts.health, clock);
            if availability::is_failing(app, &own, clock) {
                failing.insert(app.name.to_owned());
            }
            alerts.extend(own);
            alerts.extend(health_checks::failing_widely(app, clock.now_ms));
        }
        let unregistered = &facts.unregistered_overrides;
        alerts.extend(configuration::overrides(&instances, unregistered, &domains, clock.now_ms));
        let has_remote_instances = steady.iter().any(|it| it.has_remote_instances);
        alerts.extend(configuration::client_misconfigurations(
            &applications,
            has_remote_instances,
            facts.is_registry_local,
        ));
        alerts.extend(configuration::duplicates(&instances, &facts.duplicate_ids));
        alerts.extend(configuration::unreached_ports(view, &facts.unreached, clock));
        alerts.extend(domains.alerts);

        let firing: Vec<_> =
            alerts.iter().filter(|it| it.kind.is_availability_alert()).map(|it| it.notification(0)).collect();
        let recorded = facts.health.alerts.values().filter_map(|it| it.notification.as_ref());
        let scopes = firing
            .iter()
            .chain(recorded)
            .flat_map(|it| [scope(it), it.application().map(|app| (APPLICATION_LABEL, app))]);
        let mut tallies: BTreeMap<_, _> = scopes.flatten().map(|scope| (scope, Tally::default())).collect();
        let services = instances.iter().filter(|scanned| !scanned.is_job());
        for (instance, scope) in
            services.flat_map(|scanned| scanned.scopes().map(move |scope| (scanned, scope)))
        {
            let Some(tally) = tallies.get_mut(&scope) else { continue };
            let is_healthy = instance.health == InstanceHealth::Up;
            tally.registered += 1;
            tally.healthy += usize::from(is_healthy);
            tally.recently_marked += usize::from(instance.is_recently_marked);
            tally.overdue += usize::from(instance.is_silent());
            tally.failed += usize::from(instance.health.is_failed());
            tally.is_unconfirmed |= is_healthy
                && instance.due_ms() < clock.now_ms
                && !clock.has_missed_heartbeats(instance.instance);
        }
        for app in &applications {
            for vacancy in &app.missing {
                for scope in scan::scopes(app.name, vacancy.zone.as_deref(), &vacancy.ip_addr) {
                    tallies.entry(scope).and_modify(|tally| tally.failed += 1);
                }
            }
        }
        for Digest { name, row, .. } in steady.iter().map(Arc::as_ref) {
            let zones = row.zones().map(|(zone, up)| (("zone", zone), up));
            let whole =
                [(APPLICATION_LABEL, name.as_str()), ALL_INSTANCES].map(|label| (label, row.counts().up));
            for (scope, up) in zones.chain(whole) {
                let Some(tally) = tallies.get_mut(&scope) else { continue };
                tally.registered += up;
                tally.healthy += up;
            }
        }
        let steady_rows =
            steady.iter().map(|digest| (&digest.row, history(&digest.name, &facts.health, clock.now_ms)));
        let rows = applications.iter().filter(|app| !app.is_lane).map(row).collect();
        Self {
            alerts: alerts.into_iter().map(Arc::new).collect(),
            failing,
            new_jobs: applications
                .iter()
                .filter(|app| availability::has_become_job(app))
                .map(|app| app.name.to_owned())
                .collect(),
            missing: applications
                .iter()
                .filter(|app| !app.instances.is_empty())
                .map(|app| app.missing.len())
                .sum(),
            overview: overview(view, rows, steady_rows, facts.events_since_ms, clock),
            tallies: tallies.into_iter().map(|((name, value), it)| ((name, value.to_owned()), it)).collect(),
        }
    }

    pub(super) fn tally(&self, (name, value): Scope<'_>) -> Tally {
        self.tallies.get(&(name, value.to_owned())).copied().unwrap_or_default()
    }
}

/// A firing alert with its acknowledgment and silence.
#[derive(Debug, Clone)]
pub struct ActiveAlert {
    pub alert: Arc<Alert>,
    pub since_ms: i64,
    pub acknowledgment: Option<Acknowledgment>,
    pub silence: Option<AlertSilence>,
    pub(super) inhibition: Inhibition,
}

impl ActiveAlert {
    /// Whether the alert requires operator action.
    pub fn needs_attention(&self) -> bool {
        self.alert.severity > Severity::Info && self.silence.is_none()
    }

    fn to_api(&self) -> api::Alert {
        let alert = Alert::clone(&self.alert);
        let acknowledgment = self.acknowledgment.clone();
        api::Alert {
            key: alert.key,
            kind: alert.kind.as_str().to_owned(),
            severity: api_severity(alert.severity),
            labels: alert.labels.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            subject: alert.subject,
            summary: alert.summary,
            description: alert.description,
            next_step: alert.next_step,
            since_ms: self.since_ms,
            until_ms: alert.until_ms,
            who: alert.who,
            reason: alert.reason,
            expired: alert.expired,
            affected: alert.affected,
            acknowledgment: acknowledgment
                .map(|it| api::Acknowledgment { who: it.who, since_ms: it.since_ms }),
            silence: self.silence.as_ref().map(api_silence),
        }
    }
}

fn api_severity(severity: Severity) -> api::Severity {
    match severity {
        Severity::Info => api::Severity::Info,
        Severity::Warning => api::Severity::Warning,
        Severity::Critical => api::Severity::Critical,
    }
}

fn api_silence(silence: &AlertSilence) -> api::Silence {
    let AlertSilence { who, reason, since_ms, until_ms, .. } = silence.clone();
    let reason = redact_text(&reason).into_owned();
    api::Silence {
        id: since_ms,
        who,
        reason,
        since_ms,
        until_ms,
        max_severity: silence.max_severity.map(api_severity),
    }
}

/// A point-in-time evaluation of instance and cluster health.
pub struct Evaluation {
    pub now_ms: i64,
    pub instances: Arc<InstanceReport>,
    /// Most important first, including inhibited ones.
    pub(super) all: Vec<ActiveAlert>,
    pub(super) state: HealthState,
    pub(super) unreachable_nodes: BTreeSet<NodeId>,
    announceable_keys: OnceLock<BTreeSet<String>>,
}

impl Evaluation {
    pub(super) fn new(
        instances: Arc<InstanceReport>,
        cluster_alerts: Vec<Alert>,
        unreachable_nodes: BTreeSet<NodeId>,
        state: HealthState,
        now_ms: i64,
    ) -> Self {
        let activate = |alert: Arc<Alert>| {
            let [own, legacy] =
                [Some(&alert.key), alert.legacy_key.as_ref()].map(|key| state.alerts.get(key?.as_str()));
            let recorded = own.and_then(|it| Some((it.notification.as_ref()?, it.notified_ms)));
            let is_escalating = recorded.is_some_and(|(last, _)| last.severity < alert.severity);
            let since_ms = match recorded {
                Some((_, notified_ms)) if is_escalating => {
                    alert.observed_since_ms.max(notified_ms).min(now_ms)
                }
                Some((last, _)) => last.since_ms,
                None => alert.observed_since_ms.min(now_ms),
            };
            let silence = silence(&state, &alert.key, alert.application(), alert.severity, now_ms).cloned();
            let acknowledgment = own.into_iter().chain(legacy).find_map(|it| it.acknowledgment.clone());
            // The state machine clears an acknowledgment only when it records an escalation.
            let is_current = |it: &Acknowledgment| {
                !(is_escalating && silence.is_none())
                    && (alert.kind != AlertKind::Outage || it.since_ms >= since_ms)
            };
            ActiveAlert {
                since_ms,
                acknowledgment: acknowledgment.filter(is_current),
                inhibition: if recorded.is_none() || is_escalating {
                    alert.inhibition
                } else {
                    Inhibition::None
                },
                silence,
                alert,
            }
        };
        let alerts = cluster_alerts.into_iter().map(Arc::new).chain(instances.alerts.iter().cloned());
        let mut all: Vec<ActiveAlert> = alerts.map(activate).collect();
        // Break ties by newest first, so that old alerts never push a new outage off the list.
        all.sort_by_key(|it| {
            (it.silence.is_some(), Reverse(it.alert.severity), it.alert.kind.rank(), Reverse(it.since_ms))
        });
        Self { now_ms, instances, all, state, unreachable_nodes, announceable_keys: OnceLock::new() }
    }

    /// Most important first.
    pub fn alerts(&self) -> impl Iterator<Item = &ActiveAlert> {
        self.all.iter().filter(|it| it.inhibition < Inhibition::Inhibited)
    }

    pub fn record(&self, key: &str) -> Option<&AlertRecord> {
        self.state.alerts.get(key).map(AsRef::as_ref)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (&str, &AlertRecord)> {
        self.state.alerts.iter().map(|(key, record)| (&**key, &**record))
    }

    /// Whether the alert with this key or legacy key is firing with at least its recorded severity, and is neither
    /// silenced nor inhibited.
    pub(crate) fn is_announceable(&self, key: &str) -> bool {
        let keys = || {
            let unsilenced = self.alerts().filter(|it| it.silence.is_none());
            let keys = unsilenced.flat_map(|it| it.alert.keys().map(|key| (key, it.alert.severity)));
            let recorded = |key| self.notification(key).map(|last| last.severity);
            keys.filter(|(key, now)| recorded(key) <= Some(*now)).map(|(key, _)| key.to_owned()).collect()
        };
        self.announceable_keys.get_or_init(keys).contains(key)
    }

    pub(super) fn notification(&self, key: &str) -> Option<&Notification> {
        self.record(key)?.notification.as_ref()
    }

    /// With `app`, only that application's alerts are listed and counted, including an inhibited outage.
    pub fn list(&self, app: Option<&str>, limit: usize) -> AlertList {
        let is_selected = |own: Option<&str>| app.is_none() || own == app;
        let is_shown = |it: &&ActiveAlert| {
            it.inhibition < Inhibition::Inhibited || (app.is_some() && it.alert.kind == AlertKind::Outage)
        };
        let selected: Vec<&ActiveAlert> =
            self.all.iter().filter(is_shown).filter(|it| is_selected(it.alert.application())).collect();
        let count = |severity| {
            selected.iter().filter(|it| it.silence.is_none() && it.alert.severity == severity).count()
        };
        let records =
            self.state.alerts.iter().filter(|(_, record)| is_selected(record.application.as_deref()));
        let silences = records.flat_map(|(key, record)| {
            record
                .active_silences(self.now_ms)
                .map(|silence| KeyedSilence { key: key.to_string(), silence: api_silence(silence) })
        });
        AlertList {
            now_ms: self.now_ms,
            headline: headline(&selected).unwrap_or_else(|| self.baseline()),
            baseline: self.baseline(),
            instances: self.instances.overview.counts,
            counts: [Severity::Info, Severity::Warning, Severity::Critical]
                .map(|it| (api_severity(it), count(it)))
                .into(),
            alerts: selected.iter().take(limit).map(|it| it.to_api()).collect(),
            more: selected.len().saturating_sub(limit),
            silences: silences.take(limit).collect(),
        }
    }

    fn baseline(&self) -> Headline {
        let (counts, without_instances) =
            (self.instances.overview.counts, self.instances.overview.without_instances);
        let (up, registered) = (counts.up, counts.registered() + self.instances.missing);
        let mut text = match registered {
            0 => "No instances registered".to_owned(),
            _ if up == registered => "All instances healthy".to_owned(),
            _ => format!("{up} of {} healthy", plural(registered, "instance")),
        };
        if registered > 0 && without_instances > 0 {
            text = format!("{text}; {} without instances", plural(without_instances, "application"));
        }
        Headline { severity: (up < registered || without_instances > 0).then_some(api::Severity::Info), text }
    }

    /// The values of `rs_registry_alerts` by kind, severity, application, and zone, host or site. An alert keeps its
    /// recorded severity until its downgrade or end is recorded, so that Prometheus does not resolve a flapping one.
    /// Silenced alerts are excluded, so that a silence also stops Prometheus from paging.
    pub fn metric_series(&self) -> BTreeMap<[String; 4], usize> {
        let recorded = self.records().filter_map(|(key, record)| Some((key, record.notification.as_ref()?)));
        // Format 6 records have no kind or severity.
        let mut recorded: BTreeMap<_, _> =
            recorded.filter(|(_, it)| AlertKind::from_name(&it.kind).is_some()).collect();
        let mut series: BTreeMap<[String; 4], usize> = BTreeMap::new();
        let mut add = |key: &str, it: &Notification| {
            if silence(&self.state, key, it.application(), it.severity, self.now_ms).is_some() {
                return;
            }
            let subject = ["zone", "host", "site"].iter().find_map(|name| it.labels.get(*name));
            let [app, subject] = [it.application(), subject.map(String::as_str)].map(|label| {
                label.map_or("", |label| if series.len() < MAX_METRIC_SERIES { label } else { OTHER_LABEL })
            });
            let labels = [&it.kind, it.severity.as_str(), app, subject].map(str::to_owned);
            *series.entry(labels).or_default() += 1;
        };
        for ActiveAlert { alert, .. } in self.alerts().filter(|active| active.inhibition == Inhibition::None)
        {
            let last = alert.keys().filter_map(|key| recorded.remove(key)).max_by_key(|it| it.severity);
            add(&alert.key, last.filter(|it| it.severity > alert.severity).unwrap_or(&alert.notification(0)));
        }
        for (key, last) in recorded {
            add(key, last);
        }
        series
    }

    pub(super) fn has_become_job(&self, app: &AppName) -> bool {
        // The scan may be older than the history.
        self.instances.new_jobs.contains(app.as_str())
            && self.state.applications.get(app).is_some_and(|history| history.registered == 0)
    }

    pub(crate) fn failure_changes(&self) -> FailureChanges {
        let mut changes = FailureChanges { now_ms: self.now_ms, ..FailureChanges::default() };
        for (app, history) in self.state.applications.iter().filter(|(app, _)| !self.has_become_job(app)) {
            match (history.is_failing, self.instances.failing.contains(app.as_str())) {
                (false, true) => changes.failing.push(app.clone()),
                (true, false) => changes.recovered.push(app.clone()),
                _ => {}
            }
        }
        changes
    }
}

/// The silence that covers an alert of this severity: its own longest, or else its application's.
fn silence<'s>(
    state: &'s HealthState,
    key: &str,
    app: Option<&str>,
    severity: Severity,
    now_ms: i64,
) -> Option<&'s AlertSilence> {
    let covers = |it: &&AlertSilence| it.max_severity.is_none_or(|max| severity <= max);
    let covering = |key: &str| {
        state.alerts.get(key)?.active_silences(now_ms).filter(covers).max_by_key(|silence| silence.until_ms)
    };
    covering(key).or_else(|| covering(&application_silence_key(app?)))
}

/// `None` if no alert needs attention.
fn headline(alerts: &[&ActiveAlert]) -> Option<Headline> {
    let urgent = || alerts.iter().filter(|it| it.needs_attention()).map(|it| &it.alert);
    let worst = urgent().next()?;
    let applications: BTreeSet<&str> = urgent().filter_map(|alert| alert.application()).collect();
    let down = urgent().filter(|alert| alert.kind == AlertKind::Outage).count();
    let text = match (down, applications.len() - down) {
        _ if worst.application().is_none() || applications.len() == 1 => worst.summary.clone(),
        (0, degraded) => format!("{degraded} applications degraded"),
        (_, 0) => format!("{down} applications down"),
        (_, degraded) => format!("{} down, {degraded} degraded", plural(down, "application")),
    };
    Some(Headline { severity: Some(api_severity(worst.severity)), text })
}
