//! Instance churn tracking, retained only to replay format 6. `app_history` supersedes it.
//!
//! An instance is lost if its lease expired without a deregistration and no new instance replaced it. It
//! stays on record until it returns, is replaced, or is cleared by an operator.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::cluster::StorageFormat;
use crate::registry::instance::Status;
use crate::registry::lane::LaneApp;
use crate::registry::lease::Registration;
use crate::registry::name::{AppName, InstanceId, InstanceKey};
use crate::registry::state_hash::{churn_hash, lost_instance_hash};
use crate::registry::{Change, ChangeCause, CommandOutcome, Registry};

/// Maximum number of lost instances tracked across all applications.
pub(crate) const MAX_LOST_INSTANCES: usize = 10_000;
/// How long before an instance's last heartbeat its replacement may have started. Rolling deployments stop
/// old instances only after the new ones are ready.
const REPLACEMENT_OVERLAP_MS: i64 = 90_000;
/// Instances that start within this window of each other do not count as replacing one another.
const CONCURRENT_START_WINDOW_MS: i64 = 30_000;
/// How long a new instance can count as a replacement. Overdue leases expire within this time, even under
/// self-preservation.
const ARRIVAL_RETENTION_SECS: i64 = 3600;
const MAX_TIME_BUCKETS: usize = 60;
/// Maximum number of lost instances to scan for one in the new instance's zone.
const MAX_ZONE_SCAN: usize = 100;

/// An instance whose lease expired without a deregistration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostInstance {
    pub zone: Option<Box<str>>,
    /// Log time in epoch milliseconds.
    pub last_heartbeat_ms: i64,
    pub expired_ms: i64,
}

/// An application's lost instances and recent arrivals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstanceChurn {
    lost: BTreeMap<InstanceId, LostInstance>,
    /// The sum of the hashes of the entries in `lost`.
    lost_hash: u64,
    /// New instances that have not yet replaced another, counted by the second of their arrival.
    arrivals: BTreeMap<i64, u32>,
}

/// Format 6's predecessor of [`super::replaceable_from_ms`], frozen so that its logs replay identically.
fn replaced_after_ms(up_ms: i64, last_heartbeat_ms: i64) -> i64 {
    // Instances that started only minutes ago belong to one rollout and do not replace each other.
    let is_settled = last_heartbeat_ms.saturating_sub(up_ms) >= 2 * REPLACEMENT_OVERLAP_MS;
    let overlap_ms = if is_settled { REPLACEMENT_OVERLAP_MS } else { 0 };
    last_heartbeat_ms.saturating_sub(overlap_ms).max(up_ms.saturating_add(CONCURRENT_START_WINDOW_MS))
}

fn seconds(ms: i64) -> i64 {
    ms.div_euclid(1000)
}

impl InstanceChurn {
    /// Rebuilds the churn record from its stored parts.
    pub fn from_parts(
        lost: impl IntoIterator<Item = (InstanceId, LostInstance)>,
        arrivals: BTreeMap<i64, u32>,
    ) -> Self {
        let mut churn = Self { arrivals, ..Self::default() };
        lost.into_iter().for_each(|(id, lost)| churn.insert_lost(id, lost));
        churn
    }

    /// The lost instances, sorted by ID.
    pub fn lost(&self) -> impl ExactSizeIterator<Item = (&InstanceId, &LostInstance)> {
        self.lost.iter()
    }

    /// `(second, count)` pairs of new instances, oldest first.
    pub fn arrivals(&self) -> impl Iterator<Item = (i64, u32)> {
        self.arrivals.iter().map(|(second, instances)| (*second, *instances))
    }

    /// 0 for an empty record, since those are not stored.
    pub(in crate::registry) fn hash(&self, app: &AppName) -> u64 {
        if self.is_empty() { 0 } else { churn_hash(app, self.lost_hash, self.arrivals()) }
    }

    fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.arrivals.is_empty()
    }

    fn insert_lost(&mut self, id: InstanceId, lost: LostInstance) {
        self.lost_hash = self.lost_hash.wrapping_add(lost_instance_hash(&id, &lost));
        self.lost.insert(id, lost);
    }

    fn remove_lost(&mut self, id: &InstanceId) -> bool {
        let Some(lost) = self.lost.remove(id) else { return false };
        self.lost_hash = self.lost_hash.wrapping_sub(lost_instance_hash(id, &lost));
        true
    }

    /// Picks the lost instance that a new one replaces, preferring one in the same zone.
    fn find_replaced_instance(&self, zone: Option<&str>) -> Option<InstanceId> {
        let same = self.lost.iter().take(MAX_ZONE_SCAN).find(|(_, lost)| lost.zone.as_deref() == zone);
        same.or_else(|| self.lost.first_key_value()).map(|(id, _)| id.clone())
    }

    fn add_arrival(&mut self, now_ms: i64) {
        let second = seconds(now_ms);
        *self.arrivals.entry(second).or_default() += 1;
        self.arrivals = self.arrivals.split_off(&(second - ARRIVAL_RETENTION_SECS));
        while self.arrivals.len() > MAX_TIME_BUCKETS {
            self.arrivals.pop_first();
        }
    }

    /// Consumes the latest arrival in this range of seconds. Returns false if there is none.
    fn take_arrival(&mut self, seconds: (Bound<i64>, Bound<i64>)) -> bool {
        let Some((second, instances)) = self.arrivals.range_mut(seconds).next_back() else { return false };
        *instances -= 1;
        if *instances == 0 {
            let second = *second;
            self.arrivals.remove(&second);
        }
        true
    }

    /// Matches a departed instance with an arrival and consumes the arrival. Returns false if none matches.
    fn take_replacement(&mut self, departed: &Registration, last_heartbeat_ms: i64) -> bool {
        // The departed instance can no longer count as a replacement itself.
        let own_second = Bound::Included(seconds(departed.lease.registered_ms));
        self.take_arrival((own_second, own_second));
        let after = replaced_after_ms(departed.lease.service_up_ms, last_heartbeat_ms);
        self.take_arrival((Bound::Excluded(seconds(after)), Bound::Unbounded))
    }
}

impl Registry {
    /// The applications with lost instances or recent arrivals, sorted by name.
    pub fn churn_by_app(&self) -> impl ExactSizeIterator<Item = (&AppName, &InstanceChurn)> {
        self.churn_by_app.iter()
    }

    /// Returns `app` with its churn record, or with an empty record if none exists.
    pub fn churn(&self, app: AppName) -> (AppName, InstanceChurn) {
        let churn = self.churn_by_app.get(&app).cloned().unwrap_or_default();
        (app, churn)
    }

    /// Drops the record of a lost instance that is not expected to return.
    pub fn forget_lost_instance(&mut self, key: &InstanceKey, changes: &mut Vec<Change>) -> CommandOutcome {
        let is_lost = self.churn_by_app.get(&key.app).is_some_and(|churn| churn.lost.contains_key(&key.id));
        if !is_lost {
            return CommandOutcome::NotFound;
        }
        self.update_churn(&key.app, changes, |churn| {
            churn.remove_lost(&key.id);
        });
        CommandOutcome::Done
    }

    /// Whether churn is tracked for this instance. Lane instances, typically laptops, are ephemeral and
    /// exempt.
    fn tracks_churn(&self, key: &InstanceKey, registration: &Registration) -> bool {
        self.format == StorageFormat::LEGACY_ALERTS
            && LaneApp::from_instance(&key.app, &registration.instance).is_none()
    }

    /// Records the registration of a new instance.
    pub(in crate::registry) fn record_arrival(
        &mut self,
        key: &InstanceKey,
        new: &Registration,
        changes: &mut Vec<Change>,
    ) {
        if !self.tracks_churn(key, new) {
            return;
        }
        let now_ms = self.now_ms;
        self.update_churn(&key.app, changes, |churn| {
            if churn.lost.is_empty() {
                churn.add_arrival(now_ms);
            } else if !churn.remove_lost(&key.id) {
                let replaced = churn.find_replaced_instance(new.instance.summary().zone);
                replaced.map(|id| churn.remove_lost(&id));
            }
        });
    }

    /// Records the removal of an instance.
    pub(in crate::registry) fn record_departure(
        &mut self,
        key: &InstanceKey,
        departed: &Registration,
        cause: ChangeCause,
        changes: &mut Vec<Change>,
    ) {
        if !self.tracks_churn(key, departed) {
            return;
        }
        // An instance that was never `UP` or was out of service does not count as lost.
        let is_lost = cause == ChangeCause::Expired
            && departed.lease.service_up_ms > 0
            && departed.status != Status::OutOfService
            && self.lost_count < MAX_LOST_INSTANCES;
        let expired_ms = self.now_ms;
        let last_heartbeat_ms =
            if cause == ChangeCause::Expired { departed.lease.renewed_ms } else { expired_ms };
        self.update_churn(&key.app, changes, |churn| {
            if !churn.take_replacement(departed, last_heartbeat_ms) && is_lost {
                let zone = departed.instance.summary().zone.map(Box::from);
                churn.insert_lost(key.id.clone(), LostInstance { zone, last_heartbeat_ms, expired_ms });
            }
        });
    }

    fn update_churn(
        &mut self,
        app: &AppName,
        changes: &mut Vec<Change>,
        change: impl FnOnce(&mut InstanceChurn),
    ) {
        // Move the record out instead of cloning it: thousands of instances can expire in a row.
        let mut churn = self.churn_by_app.remove(app).unwrap_or_default();
        self.lost_count -= churn.lost.len();
        self.hash.remove(churn.hash(app));
        change(&mut churn);
        self.put_churn(app.clone(), churn);
        changes.push(Change::ChurnUpdated { app: app.clone() });
    }

    /// Inserts a churn record. The application must not already have one.
    pub(in crate::registry) fn put_churn(&mut self, app: AppName, churn: InstanceChurn) {
        self.lost_count += churn.lost.len();
        self.hash.add(churn.hash(&app));
        if !churn.is_empty() {
            self.churn_by_app.insert(app, churn);
        }
    }
}
