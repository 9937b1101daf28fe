//! Legacy format 6 alerts and their conversions. Needed to replay old logs, and to migrate to format 7.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::churn::InstanceChurn;
use crate::cluster::StorageFormat;
use crate::registry::alert_record::{
    APPLICATION_LABEL, Acknowledgment, AlertEvent, AlertRecord, AlertTransition, Notification, Severity,
};
use crate::registry::app_history::{AppHistory, Exit, ExpiredInstance};
use crate::registry::health_state::HealthState;
use crate::registry::state_hash::legacy_alert_hash;
use crate::registry::{Change, CommandOutcome, Registry};

/// Placeholder kind for format 6 alerts, which record neither a kind nor a severity.
const UNKNOWN_ALERT_KIND: &str = "unknown";

impl LegacyAlert {
    /// `None` if the alert was only acknowledged. Defaults to critical so the upgrade does not notify again.
    pub(in crate::registry) fn notification(&self) -> Option<Notification> {
        (!self.text.is_empty()).then(|| Notification {
            kind: UNKNOWN_ALERT_KIND.to_owned(),
            severity: Severity::Critical,
            labels: self.app.iter().map(|app| (APPLICATION_LABEL.to_owned(), app.to_string())).collect(),
            since_ms: self.since_ms,
            summary: self.text.to_string(),
            description: String::new(),
            next_step: String::new(),
        })
    }

    fn record(&self) -> AlertRecord {
        let acknowledgment = self
            .acknowledgment
            .as_ref()
            .map(|it| Acknowledgment { who: it.user.to_string(), since_ms: it.since_ms });
        AlertRecord {
            notification: self.notification(),
            notified_ms: self.since_ms,
            acknowledgment,
            ..AlertRecord::default()
        }
    }
}

/// Derives an application's history from its lost instances, assuming that no instance is registered.
fn history(churn: &InstanceChurn) -> Option<AppHistory> {
    let mut gone: Vec<_> = churn.lost().collect();
    gone.sort_by_key(|(_, gone)| gone.expired_ms);
    let at_ms = gone.last()?.1.expired_ms;
    let mut history = AppHistory {
        serving_since_ms: Some(at_ms),
        down_since_ms: Some(at_ms),
        last_exit: Some(Exit { at_ms, is_crash: true, min_instances: None }),
        departures: (u32::try_from(gone.len()).unwrap_or(u32::MAX), at_ms),
        ..AppHistory::default()
    };
    for (id, gone) in gone {
        history.push_expired(ExpiredInstance {
            id: id.clone(),
            zone: gone.zone.clone(),
            at_ms: gone.expired_ms,
        });
    }
    Some(history)
}

impl Registry {
    pub(in crate::registry) fn format_6_health(&self) -> HealthState {
        let applications =
            self.churn_by_app().filter_map(|(app, churn)| Some((app.clone(), Arc::new(history(churn)?))));
        let alerts = self.legacy_alerts().map(|(key, known)| (Arc::<str>::from(key), known.record()));
        let alerts =
            alerts.filter(|(_, record)| !record.is_empty()).map(|(key, record)| (key, Arc::new(record)));
        HealthState { applications: applications.collect(), alerts: alerts.collect() }
    }

    pub(in crate::registry) fn drop_format_6_records(&mut self) {
        for (app, churn) in std::mem::take(&mut self.churn_by_app) {
            self.hash.remove(churn.hash(&app));
        }
        self.lost_count = 0;
        for key in self.legacy_alerts.clone().keys() {
            self.put_legacy_alert(key, None);
        }
    }
}

/// New alerts are dropped at this limit.
pub(crate) const MAX_LEGACY_ALERTS: usize = 200;
pub(in crate::registry) type LegacyAlerts = BTreeMap<Box<str>, LegacyAlert>;

/// An active format 6 alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LegacyAlert {
    /// Start time in epoch milliseconds.
    pub since_ms: i64,
    /// The summary from when the alert started. Empty if it was acknowledged before the leader recorded it.
    pub text: Box<str>,
    /// The affected application, if any.
    pub app: Option<Box<str>>,
    pub acknowledgment: Option<LegacyAcknowledgment>,
}

/// An alert as detected by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LegacyAlertDetails {
    pub since_ms: i64,
    pub text: Box<str>,
    pub app: Option<Box<str>>,
}

/// Who acknowledged an alert, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LegacyAcknowledgment {
    pub user: Box<str>,
    pub since_ms: i64,
}

impl Registry {
    /// The active alerts, sorted by key.
    pub fn legacy_alerts(&self) -> impl ExactSizeIterator<Item = (&str, &LegacyAlert)> {
        self.legacy_alerts.iter().map(|(key, alert)| (&**key, alert))
    }

    /// Starts an alert, or resolves it (`None`).
    pub fn update_legacy_alert(
        &mut self,
        key: &str,
        details: Option<LegacyAlertDetails>,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let previous = self.legacy_alerts.get(key).cloned();
        let (transition, reported, alert) = match (details, previous) {
            (None, None) => return CommandOutcome::NotFound,
            (None, Some(previous)) => (AlertTransition::Resolved, previous, None),
            // Already active: keep the original start time and summary.
            (Some(_), Some(previous)) if !previous.text.is_empty() => return CommandOutcome::Done,
            (Some(LegacyAlertDetails { since_ms, text, app }), previous) => {
                let alert = LegacyAlert {
                    since_ms,
                    text,
                    app,
                    acknowledgment: previous.and_then(|previous| previous.acknowledgment),
                };
                (AlertTransition::Started, alert.clone(), Some(alert))
            }
        };
        // The command may have been proposed just before the format was raised.
        if self.format >= StorageFormat::ALERTS || !self.put_legacy_alert(key, alert) {
            return CommandOutcome::NotFound;
        }
        let event = |notification| Arc::new(AlertEvent { key: key.into(), transition, notification });
        changes.push(Change::Alert(reported.notification().map(event)));
        CommandOutcome::Done
    }

    /// Acknowledges an alert, or clears the acknowledgment (`None`).
    pub fn acknowledge_legacy_alert(
        &mut self,
        key: &str,
        user: Option<Box<str>>,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let since_ms = self.now_ms;
        // The acknowledgment can arrive before the leader records the alert.
        let new = LegacyAlert { since_ms, text: Box::default(), app: None, acknowledgment: None };
        let previous = self.legacy_alerts.get(key).cloned().unwrap_or(new);
        let acknowledgment = user.map(|user| LegacyAcknowledgment { user, since_ms });
        if self.format >= StorageFormat::ALERTS
            || !self.put_legacy_alert(key, Some(LegacyAlert { acknowledgment, ..previous }))
        {
            return CommandOutcome::NotFound;
        }
        changes.push(Change::Alert(None));
        CommandOutcome::Done
    }

    /// Stores or removes (`None`) an alert. Returns false if the alert limit is reached.
    pub(in crate::registry) fn put_legacy_alert(&mut self, key: &str, alert: Option<LegacyAlert>) -> bool {
        let previous = self.legacy_alerts.remove(key);
        if previous.is_none() && self.legacy_alerts.len() >= MAX_LEGACY_ALERTS {
            return false;
        }
        if let Some(previous) = previous {
            self.hash.remove(legacy_alert_hash(key, &previous));
        }
        if let Some(alert) = alert {
            self.hash.add(legacy_alert_hash(key, &alert));
            self.legacy_alerts.insert(key.into(), alert);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn details(since_ms: i64, text: &str) -> LegacyAlertDetails {
        LegacyAlertDetails { since_ms, text: text.into(), app: None }
    }

    #[test]
    fn alert_keeps_its_start_time_and_acknowledgment_until_resolved() {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        let alert = |registry: &Registry| registry.legacy_alerts().next().map(|(_, alert)| alert.clone());
        registry.advance_time(50, &mut changes);
        registry.acknowledge_legacy_alert("zone a", Some("Ann".into()), &mut changes);
        registry.update_legacy_alert("zone a", Some(details(40, "Zone a is lost")), &mut changes);
        registry.update_legacy_alert("zone a", Some(details(60, "Zone a: 3 of 4")), &mut changes);
        let acknowledgment = Some(LegacyAcknowledgment { user: "Ann".into(), since_ms: 50 });
        let expected = LegacyAlert { since_ms: 40, text: "Zone a is lost".into(), app: None, acknowledgment };
        assert_eq!(alert(&registry), Some(expected));
        assert_eq!(registry.update_legacy_alert("zone a", None, &mut changes), CommandOutcome::Done);
        assert_eq!(
            (alert(&registry), registry.state_hash()),
            (None, {
                let mut empty = Registry::default();
                empty.advance_time(50, &mut Vec::new());
                empty.state_hash()
            })
        );
        assert_eq!(registry.update_legacy_alert("zone a", None, &mut changes), CommandOutcome::NotFound);
        let events: Vec<_> = changes
            .into_iter()
            .filter_map(|change| match change {
                Change::Alert(event) => {
                    Some(event.map(|it| (it.notification.summary.clone(), it.transition)))
                }
                _ => None,
            })
            .collect();
        let lost = |transition| Some(("Zone a is lost".to_owned(), transition));
        assert_eq!(events, [None, lost(AlertTransition::Started), lost(AlertTransition::Resolved)]);
    }

    #[test]
    fn alert_count_is_bounded() {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        for number in 0..=MAX_LEGACY_ALERTS {
            let outcome =
                registry.update_legacy_alert(&number.to_string(), Some(details(1, "x")), &mut changes);
            assert_eq!(outcome == CommandOutcome::Done, number < MAX_LEGACY_ALERTS);
        }
        assert_eq!(registry.legacy_alerts().len(), MAX_LEGACY_ALERTS);
    }
}
