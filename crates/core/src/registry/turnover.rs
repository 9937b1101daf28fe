//! Kept only to replay format 6; `app_history` replaces it.
//!
//! The instances that applications lost: their leases ended without a cancellation, and nobody took their place. Each is remembered until
//! it is back, a new instance replaces it, or somebody says that it is gone for good.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::lane::LaneApp;
use super::lease::Registration;
use super::name::{AppName, InstanceId, Key};
use super::state_hash::{gone_hash, turnover_hash};
use super::status::Status;
use super::{Cause, Change, Outcome, Registry};
use crate::cluster::StorageFormat;

/// More lost instances are not remembered, in all applications together.
pub const MAX_GONE: usize = 10_000;
/// A replacement may have started so long before the last sign of life of the instance that it replaces: many deployments stop the old
/// instances only when the new ones are ready.
const OVERLAP_MS: i64 = 90_000;
/// Instances that start within this time start together, and none of them replaces another.
const TOGETHER_MS: i64 = 30_000;
/// Silent leases end within this time, however long self-preservation keeps them. Older instances replace nobody.
const NEW_FOR_SECS: i64 = 3600;
const MOST_MOMENTS: usize = 60;
/// Among so many lost instances one of the same zone is looked for, which a new instance replaces.
const MOST_COMPARED: usize = 100;

/// An instance that is gone without a cancellation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gone {
    pub zone: Option<Box<str>>,
    /// Its last sign of life, in epoch milliseconds of the log's clock.
    pub silent_since_ms: i64,
    /// The end of its lease.
    pub ended_ms: i64,
}

/// The lost instances of an application, and its new ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Turnover {
    gone: BTreeMap<InstanceId, Gone>,
    /// The sum of the hashes of `gone`.
    gone_hash: u64,
    /// How many instances came in each second that have not replaced anybody.
    came: BTreeMap<i64, u32>,
}

/// The time after which the replacement of an instance has started: it was first `UP` at `up_ms`, and last heard of at `heard_ms`.
pub fn replaced_after_ms(up_ms: i64, heard_ms: i64) -> i64 {
    // Instances that were started minutes ago were started together, not to replace each other.
    let is_settled = heard_ms.saturating_sub(up_ms) >= 2 * OVERLAP_MS;
    let overlap_ms = if is_settled { OVERLAP_MS } else { 0 };
    heard_ms.saturating_sub(overlap_ms).max(up_ms.saturating_add(TOGETHER_MS))
}

fn seconds(ms: i64) -> i64 {
    ms.div_euclid(1000)
}

impl Turnover {
    /// Puts it together from its records.
    pub fn of(gone: impl IntoIterator<Item = (InstanceId, Gone)>, came: BTreeMap<i64, u32>) -> Self {
        let mut turnover = Self { came, ..Self::default() };
        gone.into_iter().for_each(|(id, gone)| turnover.lose(id, gone));
        turnover
    }

    /// The lost instances in the order of their ids.
    pub fn gone(&self) -> impl ExactSizeIterator<Item = (&InstanceId, &Gone)> {
        self.gone.iter()
    }

    /// How many new instances came in each second, in the order of time.
    pub fn came(&self) -> impl Iterator<Item = (i64, u32)> {
        self.came.iter().map(|(second, instances)| (*second, *instances))
    }

    /// How many instances have started after this time, and may replace others.
    pub fn came_after(&self, ms: i64) -> u32 {
        let later = self.came.range((Bound::Excluded(seconds(ms)), Bound::Unbounded));
        later.map(|(_, instances)| *instances).sum()
    }

    /// Nothing for an empty one, which is not kept.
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

    /// The lost instance whose place a new one takes: one of the same zone if there is any.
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

    /// Takes one of the instances that came in these seconds, the last one first.
    fn take_new(&mut self, seconds: (Bound<i64>, Bound<i64>)) -> bool {
        let Some((second, instances)) = self.came.range_mut(seconds).next_back() else { return false };
        *instances -= 1;
        if *instances == 0 {
            let second = *second;
            self.came.remove(&second);
        }
        true
    }

    /// An instance has left. Returns whether a new one has taken its place.
    fn is_replaced(&mut self, former: &Registration, heard_ms: i64) -> bool {
        // It replaces nobody any more.
        let own = Bound::Included(seconds(former.lease.registered_ms));
        self.take_new((own, own));
        let after = replaced_after_ms(former.lease.service_up_ms, heard_ms);
        self.take_new((Bound::Excluded(seconds(after)), Bound::Unbounded))
    }
}

impl Registry {
    /// The applications that lost instances or have new ones, in the order of their names.
    pub fn turnovers(&self) -> impl ExactSizeIterator<Item = (&AppName, &Turnover)> {
        self.turnovers.iter()
    }

    /// An application with its turnover, which is empty if nothing is known.
    pub fn turnover(&self, app: AppName) -> (AppName, Turnover) {
        let turnover = self.turnovers.get(&app).cloned().unwrap_or_default();
        (app, turnover)
    }

    /// Forgets an instance that is gone for good.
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

    /// Whether somebody may miss the instance. Laptops come and go, so those in lanes are not missed.
    fn is_followed(&self, key: &Key, registration: &Registration) -> bool {
        self.format == StorageFormat::REMEMBERS_LOSSES
            && LaneApp::of(&key.app, &registration.instance).is_none()
    }

    /// Notes that an instance is registered that was not there.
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

    /// Notes that an instance is not registered any more.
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
        // Nobody misses an instance that never worked, or was taken out of service.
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
        // Taken out and not copied: thousands of instances may be lost one after the other.
        let mut turnover = self.turnovers.remove(app).unwrap_or_default();
        self.gone_count -= turnover.gone.len();
        self.hash.remove(turnover.hash(app));
        change(&mut turnover);
        self.put_turnover(app.clone(), turnover);
        changes.push(Change::TurnedOver { app: app.clone() });
    }

    /// Adds what is known of an application that has no entry.
    pub(super) fn put_turnover(&mut self, app: AppName, turnover: Turnover) {
        self.gone_count += turnover.gone.len();
        self.hash.add(turnover.hash(&app));
        if !turnover.is_empty() {
            self.turnovers.insert(app, turnover);
        }
    }
}
