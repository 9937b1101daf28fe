//! Joins all alerts with their replicated records and computes the health summary.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rs_registry_api::alerts::{self as api, AlertList, Headline, KeyedSilence};
use rs_registry_api::applications::Overview;
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{
    Acknowledgment, AlertRecord, AlertSilence, HealthState, InstanceKey, Notification, OperatorOverride,
    Registry, Severity,
};
use rs_registry_core::view::View;

use super::alert::{Alert, Visibility, application_silence_key, plural};
use super::failure_domains::{FailureDomains, Preservation, is_outage_key, outage_keys};
use super::scan::{LeaseClock, applications, overview, scan_all};
use super::{availability, configuration};
use crate::raft::NodeId;
use crate::state_machine::DuplicateId;

/// Cardinality limit for `rs_registry_alerts`. Excess series are summed under [`OTHER_LABEL`].
const MAX_METRIC_SERIES: usize = 500;
/// Application names are uppercase, so this label cannot collide with one.
const OTHER_LABEL: &str = "(other)";

/// Evaluation inputs that are not in the view. Cheap to copy, so the registry lock is held only briefly.
pub struct RegistryFacts {
    pub health: HealthState,
    pub unregistered_overrides: Vec<(InstanceKey, OperatorOverride)>,
    pub preservation: Preservation,
    pub duplicate_ids: Vec<DuplicateId>,
    /// The event history is complete from this time on.
    pub events_since_ms: i64,
}

impl RegistryFacts {
    pub fn of(registry: &Registry, max_hold_ms: u64) -> Self {
        let scopes = registry.self_preservation().map(|(scope, active)| (scope.clone(), *active)).collect();
        Self {
            health: registry.health(),
            unregistered_overrides: registry.pending_overrides(),
            preservation: Preservation { scopes, max_hold_ms },
            duplicate_ids: Vec::new(),
            events_since_ms: 0,
        }
    }
}

/// The result of scanning all instances. This is the expensive part of an evaluation, so it is shared.
pub struct InstanceReport {
    alerts: Vec<Arc<Alert>>,
    pub overview: Overview,
    /// `(up, total)` instance counts for each application that has at least one UP instance.
    pub(super) serving: BTreeMap<String, (usize, usize)>,
    /// Applications with instances that look healthy only because their leases were restarted.
    pub(super) unconfirmed: BTreeSet<String>,
    /// Recorded zone and host outages that have a healthy instance again.
    pub(super) recovered_domains: BTreeSet<String>,
}

impl InstanceReport {
    pub fn new(view: &View, facts: &RegistryFacts, clock: LeaseClock) -> Self {
        let instances = scan_all(view, clock);
        let applications = applications(&instances, &facts.health, clock.now_ms);
        let domains = FailureDomains::find(&applications, &facts.preservation, clock);
        let mut alerts: Vec<Alert> =
            applications.iter().flat_map(|app| availability::alerts(app, &domains, clock)).collect();
        alerts.extend(configuration::overrides(
            &instances,
            &facts.unregistered_overrides,
            &domains,
            clock.now_ms,
        ));
        alerts.extend(configuration::client_misconfigurations(&applications));
        alerts.extend(configuration::duplicates(&instances, &facts.duplicate_ids));
        alerts.extend(domains.alerts);

        let healthy = || instances.iter().filter(|it| it.health == InstanceHealth::Up);
        let records = &facts.health.alerts;
        let recovered_domains = if records.keys().any(|key| is_outage_key(key)) {
            healthy().flat_map(outage_keys).filter(|key| records.contains_key(key.as_str())).collect()
        } else {
            BTreeSet::new()
        };
        let serving = applications.iter().filter(|app| app.counts.up > 0);
        Self {
            alerts: alerts.into_iter().map(Arc::new).collect(),
            overview: overview(view, &applications, facts.events_since_ms, clock),
            serving: serving.map(|app| (app.name.to_owned(), (app.counts.up, app.total()))).collect(),
            unconfirmed: healthy()
                .filter(|it| clock.is_unconfirmed(it.instance))
                .map(|it| it.app.to_string())
                .collect(),
            recovered_domains,
        }
    }
}

/// A firing alert with its acknowledgment and silence.
#[derive(Debug, Clone)]
pub struct ActiveAlert {
    pub alert: Arc<Alert>,
    pub since_ms: i64,
    pub acknowledgment: Option<Acknowledgment>,
    pub silence: Option<AlertSilence>,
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
    api::Silence { who, reason, since_ms, until_ms, max_severity: silence.max_severity.map(api_severity) }
}

/// A point-in-time evaluation of instance and cluster health.
pub struct Evaluation {
    pub now_ms: i64,
    pub instances: Arc<InstanceReport>,
    /// Most important first, including inhibited ones.
    pub(super) all: Vec<ActiveAlert>,
    pub(super) state: HealthState,
    pub(super) unreachable_nodes: BTreeSet<NodeId>,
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
            let announced_ms = own.and_then(|it| it.notification.as_ref()).map(|it| it.since_ms);
            ActiveAlert {
                since_ms: announced_ms.unwrap_or(alert.observed_since_ms.min(now_ms)),
                acknowledgment: own.into_iter().chain(legacy).find_map(|it| it.acknowledgment.clone()),
                silence: silence(&state, &alert.key, alert.application(), alert.severity, now_ms).cloned(),
                alert,
            }
        };
        let alerts = cluster_alerts.into_iter().map(Arc::new).chain(instances.alerts.iter().cloned());
        let mut all: Vec<ActiveAlert> = alerts.map(activate).collect();
        // Break ties by newest first, so that old alerts never push a new outage off the list.
        all.sort_by_key(|it| {
            (it.silence.is_some(), Reverse(it.alert.severity), it.alert.kind, Reverse(it.since_ms))
        });
        Self { now_ms, instances, all, state, unreachable_nodes }
    }

    /// Most important first.
    pub fn alerts(&self) -> impl Iterator<Item = &ActiveAlert> {
        self.all.iter().filter(|it| it.alert.visibility != Visibility::Inhibited)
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
        let recorded = self.record(key).and_then(|it| it.notification.as_ref()).map(|it| it.severity);
        self.alerts().any(|it| {
            it.alert.keys().any(|own| own == key)
                && it.silence.is_none()
                && Some(it.alert.severity) >= recorded
        })
    }

    /// With `app`, only that application's alerts are listed and counted.
    pub fn list(&self, app: Option<&str>, limit: usize) -> AlertList {
        let is_selected = |own: Option<&str>| app.is_none() || own == app;
        let selected: Vec<&ActiveAlert> =
            self.alerts().filter(|it| is_selected(it.alert.application())).collect();
        let count = |severity| {
            selected.iter().filter(|it| it.silence.is_none() && it.alert.severity == severity).count()
        };
        let records =
            self.state.alerts.iter().filter(|(_, record)| is_selected(record.application.as_deref()));
        let silences = records.filter_map(|(key, record)| {
            Some(KeyedSilence {
                key: key.to_string(),
                silence: api_silence(record.active_silence(self.now_ms)?),
            })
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
        let (up, registered) = (counts.up, counts.registered());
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
        let mut recorded: BTreeMap<&str, &Notification> =
            self.records().filter_map(|(key, record)| Some((key, record.notification.as_ref()?))).collect();
        let mut series: BTreeMap<[String; 4], usize> = BTreeMap::new();
        let mut add = |key: &str, it: &Notification| {
            if silence(&self.state, key, it.application(), it.severity, self.now_ms).is_some() {
                return;
            }
            let subject = ["zone", "host", "site"].iter().find_map(|name| it.labels.get(*name));
            let [app, subject] = [it.application(), subject.map(String::as_str)].map(|label| {
                label.map_or("", |label| if series.len() < MAX_METRIC_SERIES { label } else { OTHER_LABEL })
            });
            *series.entry([&it.kind, it.severity.as_str(), app, subject].map(str::to_owned)).or_default() +=
                1;
        };
        for ActiveAlert { alert, .. } in self.alerts() {
            let last = alert.keys().filter_map(|key| recorded.remove(key)).max_by_key(|it| it.severity);
            add(&alert.key, last.filter(|it| it.severity > alert.severity).unwrap_or(&alert.notification(0)));
        }
        for (key, last) in recorded {
            add(key, last);
        }
        series
    }
}

/// The silence that covers an alert of this severity: its own, or else its application's.
fn silence<'s>(
    state: &'s HealthState,
    key: &str,
    app: Option<&str>,
    _severity: Severity,
    now_ms: i64,
) -> Option<&'s AlertSilence> {
    let covering = |key: &str| state.alerts.get(key)?.active_silence(now_ms);
    covering(key).or_else(|| covering(&application_silence_key(app?)))
}

/// `None` if no alert needs attention.
fn headline(alerts: &[&ActiveAlert]) -> Option<Headline> {
    let urgent = || alerts.iter().filter(|it| it.needs_attention()).map(|it| &it.alert);
    let worst = urgent().next()?;
    let applications: BTreeSet<&str> = urgent().filter_map(|alert| alert.application()).collect();
    let text = match (worst.application(), applications.len()) {
        (Some(_), count @ 2..) => format!("{count} applications degraded"),
        _ => worst.summary.clone(),
    };
    Some(Headline { severity: Some(api_severity(worst.severity)), text })
}
