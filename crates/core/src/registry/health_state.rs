//! Replicated alerting state: one history per application and one record per alert, both bounded in number.

use std::mem::take;
use std::sync::{Arc, OnceLock};

use super::alert_record::{AlertEvent, AlertRecord, AlertUpdate};
use super::app_history::AppHistory;
use super::instance::Status;
use super::lane::LaneApp;
use super::lease::Registration;
use super::name::{AppName, InstanceKey};
use super::state_hash::health_record_hash;
use super::{Change, ChangeCause, CommandOutcome, Registry, Successor};
use crate::cluster::StorageFormat;

pub const MAX_ALERT_RECORDS: usize = 10_000;
/// Histories of applications that have no instances.
pub(super) const MAX_IDLE_HISTORIES: usize = 10_000;
/// Histories are evicted in batches to amortize the cost of scanning for candidates.
const EVICTION_BATCH: usize = 1000;
const SWEEP_INTERVAL_MS: i64 = 60_000;
const REHASH_INTERVAL_MS: i64 = 1000;

/// Cheap to clone, so that alerts can be evaluated without holding the registry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthState {
    pub applications: imbl::OrdMap<AppName, Arc<AppHistory>>,
    pub alerts: imbl::OrdMap<Arc<str>, Arc<AlertRecord>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthKey {
    Application(AppName),
    Alert(Arc<str>),
}

/// The unit of storage and hashing. `None` means that the record was removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HealthRecord {
    Application(AppName, Option<Arc<AppHistory>>),
    Alert(Arc<str>, Option<Arc<AlertRecord>>),
}

impl HealthRecord {
    fn key(&self) -> HealthKey {
        match self {
            Self::Application(app, _) => HealthKey::Application(app.clone()),
            Self::Alert(key, _) => HealthKey::Alert(key.clone()),
        }
    }

    pub(super) fn is_removed(&self) -> bool {
        matches!(self, Self::Application(_, None) | Self::Alert(_, None))
    }
}

impl HealthState {
    pub fn record_count(&self) -> usize {
        self.applications.len() + self.alerts.len()
    }

    pub fn records(&self) -> impl Iterator<Item = HealthRecord> {
        let applications = self
            .applications
            .iter()
            .map(|(app, it)| HealthRecord::Application(app.clone(), Some(it.clone())));
        applications
            .chain(self.alerts.iter().map(|(key, it)| HealthRecord::Alert(key.clone(), Some(it.clone()))))
    }

    pub fn record(&self, key: &HealthKey) -> HealthRecord {
        match key {
            HealthKey::Application(app) => {
                HealthRecord::Application(app.clone(), self.applications.get(app).cloned())
            }
            HealthKey::Alert(key) => HealthRecord::Alert(key.clone(), self.alerts.get(key).cloned()),
        }
    }

    pub fn put(&mut self, record: HealthRecord) {
        match record {
            HealthRecord::Application(app, Some(history)) => drop(self.applications.insert(app, history)),
            HealthRecord::Application(app, None) => drop(self.applications.remove(&app)),
            HealthRecord::Alert(key, Some(alert)) => drop(self.alerts.insert(key, alert)),
            HealthRecord::Alert(key, None) => drop(self.alerts.remove(&key)),
        }
    }
}

impl Registry {
    /// The stored records, empty before [`StorageFormat::ALERTS`]. Most callers should use [`Self::health`].
    pub fn stored_health(&self) -> &HealthState {
        &self.health
    }

    /// The health state. Before [`StorageFormat::ALERTS`], it is approximated from the format 6 records.
    pub fn health(&self) -> HealthState {
        if self.format >= StorageFormat::ALERTS { self.health.clone() } else { self.format_6_health() }
    }

    pub fn update_alert(
        &mut self,
        key: &str,
        update: AlertUpdate,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let previous = self.health.alerts.get(key);
        let is_new = previous.is_none();
        let mut record = previous.map(|it| AlertRecord::clone(it)).unwrap_or_default();
        let transition = record.apply(update, &self.author, self.now_ms, self.format);
        if record.silences.len() > super::MAX_SILENCES {
            return CommandOutcome::TooLarge;
        }
        if is_new && !record.is_empty() && !self.make_room_for(&record, changes) {
            return CommandOutcome::TooLarge;
        }
        self.write_health(
            HealthRecord::Alert(key.into(), (!record.is_empty()).then(|| record.into())),
            changes,
        );
        if let Some((transition, notification)) = transition {
            changes.push(Change::Alert(Some(Arc::new(AlertEvent {
                key: key.into(),
                transition,
                notification,
            }))));
        }
        CommandOutcome::Done
    }

    /// Evicts a less important record if the store is full. Evicting on ties would repeat notifications.
    fn make_room_for(&mut self, record: &AlertRecord, changes: &mut Vec<Change>) -> bool {
        if self.health.alerts.len() < MAX_ALERT_RECORDS {
            return true;
        }
        let least = self.health.alerts.iter().min_by_key(|(_, it)| (it.importance(), it.notified_ms));
        let Some((key, _)) = least.filter(|(_, it)| it.importance() < record.importance()) else {
            return false;
        };
        self.write_health(HealthRecord::Alert(key.clone(), None), changes);
        true
    }

    /// Clears an application's expired instances, last `min-instances` and, if it has no instances, outage.
    pub fn clear_application(&mut self, app: &AppName, changes: &mut Vec<Change>) -> CommandOutcome {
        if !self.health.applications.contains_key(app) {
            return CommandOutcome::NotFound;
        }
        self.update_history(app, changes, AppHistory::clear);
        CommandOutcome::Done
    }

    pub fn set_failing(
        &mut self,
        app: &AppName,
        is_failing: bool,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        self.update_history(app, changes, |history, _| history.is_failing = is_failing);
        CommandOutcome::Done
    }

    /// Records that an instance arrived, left or changed its health. Instances in lanes are not tracked, nor are
    /// jobs from [`StorageFormat::HEARTBEATS`] on.
    pub(super) fn track_availability(
        &mut self,
        key: &InstanceKey,
        [before, after]: [Option<&Registration>; 2],
        cause: ChangeCause,
        changes: &mut Vec<Change>,
    ) {
        if self.format < StorageFormat::ALERTS {
            return;
        }
        let has_heartbeats = self.records_heartbeats();
        let is_tracked = |registration: &&Registration| {
            LaneApp::from_instance(&key.app, &registration.instance).is_none()
                && !(has_heartbeats && registration.is_job())
        };
        let job = after.filter(|after| has_heartbeats && after.is_job());
        let before = before.filter(is_tracked);
        let after = after.filter(is_tracked);
        let was_up = before.is_some_and(Registration::is_healthy);
        let is_up = after.is_some_and(Registration::is_healthy);
        if before.is_some() == after.is_some() && was_up == is_up {
            return;
        }
        self.update_history(&key.app, changes, |history, now_ms| {
            if before.is_none() {
                history.on_arrival(&key.id, now_ms);
            }
            match (was_up, is_up) {
                (false, true) => history.on_up(now_ms),
                (true, false) => history.on_no_longer_up(now_ms),
                // Each attempt of a crash loop takes the place of an earlier one.
                _ if after.is_some_and(|after| after.status == Status::Up) => {
                    history.departures.0 = history.departures.0.saturating_sub(1);
                }
                _ => {}
            }
            let Some(last) = before else { return };
            if !is_up && last.lease.has_renewed() && last.status == Status::Up {
                history.vacancies.settle(Successor::new(&key.id, last));
            }
            if after.is_none() {
                // An instance that declares itself a job leaves as one.
                history.on_departure(&key.id, job.unwrap_or(last), cause == ChangeCause::Expired, now_ms);
            }
        });
        let idle = self.health.applications.len().saturating_sub(self.instances.application_count());
        if idle > MAX_IDLE_HISTORIES {
            self.evict_idle_histories(changes);
        }
    }

    fn evict_idle_histories(&mut self, changes: &mut Vec<Change>) {
        let idle = self.health.applications.iter().filter(|(_, it)| it.registered == 0);
        let importance = |it: &AppHistory| {
            (
                it.last_min_instances().is_some(),
                it.is_urgent(self.now_ms),
                it.was_established(),
                it.last_exit.map(|exit| exit.at_ms),
            )
        };
        let mut ranked: Vec<_> = idle.map(|(app, it)| (importance(it), app.clone())).collect();
        ranked.sort_unstable();
        for (_, app) in ranked.into_iter().take(EVICTION_BATCH) {
            self.write_health(HealthRecord::Application(app, None), changes);
        }
    }

    /// Prunes histories once per minute of log time. `previous_ms` is the log time before the current entry.
    pub(super) fn sweep_histories(&mut self, previous_ms: i64, changes: &mut Vec<Change>) {
        let now_ms = self.now_ms;
        if previous_ms.div_euclid(SWEEP_INTERVAL_MS) == now_ms.div_euclid(SWEEP_INTERVAL_MS) {
            return;
        }
        for (app, history) in &self.health.applications.clone() {
            if history.is_obsolete(now_ms) || history.needs_pruning(now_ms) {
                self.update_history(app, changes, AppHistory::prune);
            }
        }
    }

    pub(super) fn update_history(
        &mut self,
        app: &AppName,
        changes: &mut Vec<Change>,
        update: impl FnOnce(&mut AppHistory, i64),
    ) {
        if self.unhashed_histories.insert(app.clone(), OnceLock::new()).is_none() {
            self.hash.remove(self.history_hash(app));
        }
        let history = Arc::make_mut(self.health.applications.entry(app.clone()).or_default());
        update(history, self.now_ms);
        if history.is_obsolete(self.now_ms) {
            self.health.applications.remove(app);
        }
        changes.push(Change::HealthRecord(HealthKey::Application(app.clone())));
    }

    pub(super) fn history_hash(&self, app: &AppName) -> u64 {
        health_record_hash(&self.health.record(&HealthKey::Application(app.clone())))
    }

    /// Keeps [`Self::state_hash`] cheap, without changing its value. `previous_ms` is the log time before this entry.
    pub(super) fn rehash_histories(&mut self, previous_ms: i64) {
        if previous_ms.div_euclid(REHASH_INTERVAL_MS) == self.now_ms.div_euclid(REHASH_INTERVAL_MS) {
            return;
        }
        for (app, cached) in take(&mut self.unhashed_histories) {
            let hash = *cached.get_or_init(|| self.history_hash(&app));
            self.hash.add(hash);
        }
    }

    fn write_health(&mut self, record: HealthRecord, changes: &mut Vec<Change>) {
        changes.push(Change::HealthRecord(record.key()));
        self.put_health(record);
    }

    pub(super) fn put_health(&mut self, record: HealthRecord) {
        let was_unhashed = match &record {
            HealthRecord::Application(app, _) => self.unhashed_histories.remove(app).is_some(),
            HealthRecord::Alert(..) => false,
        };
        if !was_unhashed {
            self.hash.remove(health_record_hash(&self.health.record(&record.key())));
        }
        self.hash.add(health_record_hash(&record));
        self.health.put(record);
    }
}
