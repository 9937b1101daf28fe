//! Instance churn tracking, retained only to replay format 6. `app_history` supersedes it.
//!
//! An instance is lost if its lease expired without a deregistration and no new instance replaced it. It
//! stays on record until it returns, is replaced, or is cleared by an operator.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::lane::LaneApp;
use super::lease::Registration;
use super::name::{AppName, InstanceId, Key};
use super::state_hash::{gone_hash, turnover_hash};
use super::status::Status;
use super::{Cause, Change, Outcome, Registry};
use crate::cluster::StorageFormat;

/// Maximum number of lost instances tracked across all applications.
pub const MAX_GONE: usize = 10_000;
/// How long before an instance's last heartbeat its replacement may have started. Rolling deployments stop
/// old instances only after the new ones are ready.
const OVERLAP_MS: i64 = 90_000;
/// Instances that start within this window of each other do not count as replacing one another.
const TOGETHER_MS: i64 = 30_000;
/// How long a new instance can count as a replacement. Overdue leases expire within this time, even under
/// self-preservation.
const NEW_FOR_SECS: i64 = 3600;
const MOST_MOMENTS: usize = 60;
/// Maximum number of lost instances to scan for one in the new instance's zone.
const MOST_COMPARED: usize = 100;

/// An instance whose lease expired without a deregistration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gone {
    pub zone: Option<Box<str>>,
    /// Log time in epoch milliseconds.
    pub silent_since_ms: i64,
    pub ended_ms: i64,
}

/// An application's lost instances and recent arrivals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Turnover {
    gone: BTreeMap<InstanceId, Gone>,
    /// The sum of the hashes of the entries in `lost`.
    gone_hash: u64,
    /// New instances that have not yet replaced another, counted by the second of their arrival.
    came: BTreeMap<i64, u32>,
}

/// The time after which a new instance counts as the replacement of one that was first `UP` at `up_ms` and
/// last renewed at `last_heartbeat_ms`.
pub fn replaced_after_ms(up_ms: i64, heard_ms: i64) -> i64 {
    // Instances that started only minutes ago belong to one rollout and do not replace each other.
    let is_settled = heard_ms.saturating_sub(up_ms) >= 2 * OVERLAP_MS;
    let overlap_ms = if is_settled { OVERLAP_MS } else { 0 };
    heard_ms.saturating_sub(overlap_ms).max(up_ms.saturating_add(TOGETHER_MS))
}

fn seconds(ms: i64) -> i64 {
    ms.div_euclid(1000)
}

impl Turnover {
    /// Rebuilds the churn record from its stored parts.
    pub fn of(gone: impl IntoIterator<Item = (InstanceId, Gone)>, came: BTreeMap<i64, u32>) -> Self {
        let mut turnover = Self { came, ..Self::default() };
        gone.into_iter().for_each(|(id, gone)| turnover.lose(id, gone));
        turnover
    }

    /// The lost instances, sorted by ID.
    pub fn gone(&self) -> impl ExactSizeIterator<Item = (&InstanceId, &Gone)> {
        self.gone.iter()
    }

    /// `(second, count)` pairs of new instances, oldest first.
    pub fn came(&self) -> impl Iterator<Item = (i64, u32)> {
        self.came.iter().map(|(second, instances)| (*second, *instances))
    }

    /// The number of potential replacements that started after `ms`.
    pub fn came_after(&self, ms: i64) -> u32 {
        let later = self.came.range((Bound::Excluded(seconds(ms)), Bound::Unbounded));
        later.map(|(_, instances)| *instances).sum()
    }

    /// 0 for an empty record, since those are not stored.
    pub(super) fn hash(&self, app: &AppName) -> u64 {
        if self.is_empty() { 0 } else { turnover_hash(app, self.gone_hash, self.came()) }
    }

    fn is_empty(&self) -> bool {
        self.gone.is_empty() && self.came.is_empty()
    }

    fn lose(&mut self, id: InstanceId, gone: Gone) {
        self.gone_hash = self.gone_hash.wrapping_add(gone_hash(&id, &gone));
        self.gone.insert(id, gone);
    }

    fn forget(&mut self, id: &InstanceId) -> bool {
        let Some(gone) = self.gone.remove(id) else { return false };
        self.gone_hash = self.gone_hash.wrapping_sub(gone_hash(id, &gone));
        true
    }

    /// Picks the lost instance that a new one replaces, preferring one in the same zone.
    fn replaced_by(&self, zone: Option<&str>) -> Option<InstanceId> {
        let same = self.gone.iter().take(MOST_COMPARED).find(|(_, gone)| gone.zone.as_deref() == zone);
        same.or_else(|| self.gone.first_key_value()).map(|(id, _)| id.clone())
    }

    fn note_new(&mut self, now_ms: i64) {
        let second = seconds(now_ms);
        *self.came.entry(second).or_default() += 1;
        self.came = self.came.split_off(&(second - NEW_FOR_SECS));
        while self.came.len() > MOST_MOMENTS {
            self.came.pop_first();
        }
    }

    /// Consumes the latest arrival in this range of seconds. Returns false if there is none.
    fn take_new(&mut self, seconds: (Bound<i64>, Bound<i64>)) -> bool {
        let Some((second, instances)) = self.came.range_mut(seconds).next_back() else { return false };
        *instances -= 1;
        if *instances == 0 {
            let second = *second;
            self.came.remove(&second);
        }
        true
    }

    /// Consumes an arrival as the replacement of a departed instance. Returns whether there was one.
    fn is_replaced(&mut self, former: &Registration, heard_ms: i64) -> bool {
        // The departed instance can no longer count as a replacement itself.
        let own = Bound::Included(seconds(former.lease.registered_ms));
        self.take_new((own, own));
        let after = replaced_after_ms(former.lease.service_up_ms, heard_ms);
        self.take_new((Bound::Excluded(seconds(after)), Bound::Unbounded))
    }
}

impl Registry {
    /// The applications with lost instances or recent arrivals, sorted by name.
    pub fn turnovers(&self) -> impl ExactSizeIterator<Item = (&AppName, &Turnover)> {
        self.turnovers.iter()
    }

    /// An application and its churn record, which is empty if it has none.
    pub fn turnover(&self, app: AppName) -> (AppName, Turnover) {
        let turnover = self.turnovers.get(&app).cloned().unwrap_or_default();
        (app, turnover)
    }

    /// Drops the record of a lost instance that is not expected to return.
    pub fn forget_gone(&mut self, key: &Key, changes: &mut Vec<Change>) -> Outcome {
        let is_gone =
            self.turnovers.get(&key.app).is_some_and(|turnover| turnover.gone.contains_key(&key.id));
        if !is_gone {
            return Outcome::NotFound;
        }
        self.turn_over(&key.app, changes, |turnover| {
            turnover.forget(&key.id);
        });
        Outcome::Done
    }

    /// Whether churn is tracked for this instance. Lane instances, typically laptops, are ephemeral and
    /// exempt.
    fn is_followed(&self, key: &Key, registration: &Registration) -> bool {
        self.format == StorageFormat::REMEMBERS_LOSSES
            && LaneApp::of(&key.app, &registration.instance).is_none()
    }

    /// Records the registration of a new instance.
    pub(super) fn note_arrival(&mut self, key: &Key, new: &Registration, changes: &mut Vec<Change>) {
        if !self.is_followed(key, new) {
            return;
        }
        let now_ms = self.now_ms;
        self.turn_over(&key.app, changes, |turnover| {
            if turnover.gone.is_empty() {
                turnover.note_new(now_ms);
            } else if !turnover.forget(&key.id) {
                let replaced = turnover.replaced_by(new.instance.summary().zone.as_deref());
                replaced.map(|id| turnover.forget(&id));
            }
        });
    }

    /// Records the removal of an instance.
    pub(super) fn note_departure(
        &mut self,
        key: &Key,
        former: &Registration,
        cause: Cause,
        changes: &mut Vec<Change>,
    ) {
        if !self.is_followed(key, former) {
            return;
        }
        // An instance that was never `UP` or was out of service does not count as lost.
        let is_missed = cause == Cause::Expired
            && former.lease.service_up_ms > 0
            && former.status != Status::OutOfService
            && self.gone_count < MAX_GONE;
        let ended_ms = self.now_ms;
        let silent_since_ms = if cause == Cause::Expired { former.lease.renewed_ms } else { ended_ms };
        self.turn_over(&key.app, changes, |turnover| {
            if !turnover.is_replaced(former, silent_since_ms) && is_missed {
                let zone = former.instance.summary().zone.map(String::into_boxed_str);
                turnover.lose(key.id.clone(), Gone { zone, silent_since_ms, ended_ms });
            }
        });
    }

    fn turn_over(&mut self, app: &AppName, changes: &mut Vec<Change>, change: impl FnOnce(&mut Turnover)) {
        // Move the record out instead of cloning it: thousands of instances can expire in a row.
        let mut turnover = self.turnovers.remove(app).unwrap_or_default();
        self.gone_count -= turnover.gone.len();
        self.hash.remove(turnover.hash(app));
        change(&mut turnover);
        self.put_turnover(app.clone(), turnover);
        changes.push(Change::TurnedOver { app: app.clone() });
    }

    /// Inserts a churn record. The application must not already have one.
    pub(super) fn put_turnover(&mut self, app: AppName, turnover: Turnover) {
        self.gone_count += turnover.gone.len();
        self.hash.add(turnover.hash(&app));
        if !turnover.is_empty() {
            self.turnovers.insert(app, turnover);
        }
    }
}
