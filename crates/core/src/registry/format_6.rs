//! Converts between alerts and their predecessors in format 6, turnovers and known troubles. This serves the migration to format 7,
//! and clusters that still write format 6 during a rolling upgrade.

use std::sync::Arc;

use super::Registry;
use super::alert_record::{APPLICATION_LABEL, Acknowledgment, AlertRecord, Notification, Severity};
use super::app_history::{AppHistory, Exit, ExpiredInstance};
use super::churn::InstanceChurn;
use super::health_state::HealthState;
use super::legacy_alerts::LegacyAlert;

/// The kind of a notification that format 6 recorded, which has neither kind nor severity.
const UNKNOWN_ALERT_KIND: &str = "unknown";

impl LegacyAlert {
    /// `None` if the trouble was only acknowledged. It is assumed critical, so that the upgrade does not announce it again.
    pub(super) fn notification(&self) -> Option<Notification> {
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

/// The history that follows from an application's lost instances if none is registered.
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
    pub(super) fn format_6_health(&self) -> HealthState {
        let applications =
            self.churn_by_app().filter_map(|(app, churn)| Some((app.clone(), Arc::new(history(churn)?))));
        let alerts = self.legacy_alerts().map(|(key, known)| (Arc::<str>::from(key), known.record()));
        let alerts =
            alerts.filter(|(_, record)| !record.is_empty()).map(|(key, record)| (key, Arc::new(record)));
        HealthState { applications: applications.collect(), alerts: alerts.collect() }
    }

    pub(super) fn drop_format_6_records(&mut self) {
        for (app, churn) in std::mem::take(&mut self.churn_by_app) {
            self.hash.remove(churn.hash(&app));
        }
        self.lost_count = 0;
        for key in self.legacy_alerts.clone().keys() {
            self.put_legacy_alert(key, None);
        }
    }
}
