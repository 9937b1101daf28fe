//! Converts the state when a log entry raises the storage format.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cluster::StorageFormat;
use crate::registry::{
    AppHistory, AppName, HealthRecord, LaneApp, Registry, Status, WEBHOOK_PROGRESS_PREFIX,
};

impl Registry {
    /// Call before the format changes.
    pub(in crate::registry) fn migrate(&mut self, to: StorageFormat) {
        if self.format < StorageFormat::ALERTS && to >= StorageFormat::ALERTS {
            self.migrate_to_alerts();
        }
        if self.format < StorageFormat::ALERT_DELIVERIES && to >= StorageFormat::ALERT_DELIVERIES {
            self.migrate_to_deliveries();
        }
        if self.format < StorageFormat::HEARTBEATS && to >= StorageFormat::HEARTBEATS {
            self.remove_jobs_from_histories();
        }
    }

    /// Migrates the format 6 records and creates a history for every registered application.
    fn migrate_to_alerts(&mut self) {
        let mut health = self.format_6_health();
        self.drop_format_6_records();
        let mut histories: BTreeMap<AppName, AppHistory> = BTreeMap::new();
        for (key, registration) in
            self.registrations().filter(|(key, it)| LaneApp::from_instance(&key.app, &it.instance).is_none())
        {
            let history = histories.entry(key.app).or_insert_with_key(|app| {
                let expired = health.applications.get(app).map(|it| it.expired.clone()).unwrap_or_default();
                AppHistory { expired, ..AppHistory::default() }
            });
            history.registered += 1;
            history.up += u32::from(registration.status == Status::Up);
            let up_ms = Some(registration.lease.service_up_ms).filter(|ms| *ms > 0);
            history.serving_since_ms = history.serving_since_ms.into_iter().chain(up_ms).min();
            history.down_since_ms =
                history.down_since_ms.max(Some(registration.last_updated_ms)).filter(|_| history.up == 0);
        }
        health.applications.extend(histories.into_iter().map(|(app, history)| (app, Arc::new(history))));
        health.records().for_each(|record| self.put_health(record));
    }

    /// Derives the deliveries of firing alerts from the webhooks' checkpoints, so that their endings are sent.
    fn migrate_to_deliveries(&mut self) {
        for (key, record) in self.health.alerts.clone() {
            let mut record = Arc::unwrap_or_clone(record);
            for (receiver, checkpoint_ms) in &self.peer_progress {
                if receiver.starts_with(WEBHOOK_PROGRESS_PREFIX) {
                    record.set_delivery(
                        receiver.to_string(),
                        record.delivery(record.notified_ms <= *checkpoint_ms),
                    );
                }
            }
            self.put_health(HealthRecord::Alert(key, Some(record.into())));
        }
    }

    fn remove_jobs_from_histories(&mut self) {
        let mut jobs = Vec::new();
        for (key, registration) in self.registrations() {
            if registration.is_job() && LaneApp::from_instance(&key.app, &registration.instance).is_none() {
                jobs.push((key.app, registration.is_healthy()));
            }
        }
        for (app, is_up) in jobs {
            self.update_history(&app, &mut Vec::new(), |history, now_ms| {
                history.registered = history.registered.saturating_sub(1);
                if is_up {
                    history.on_no_longer_up(now_ms);
                }
            });
        }
    }
}
