//! Operators' overrides. They are kept beside the instances, so that they outlive restarts, cancellations and ended leases.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::author::OverrideOrigin;
use super::name::Key;
use super::state_hash::kept_override_hash;
use super::status::Status;
use super::{Change, Registry};
use crate::cluster::StorageFormat;

/// More overrides are refused until some are removed.
pub const MAX_KEPT_OVERRIDES: usize = 10_000;
/// The slots beyond this many are reserved for owners that hold few overrides, so that one team cannot use up the limit for all.
pub const MAX_SHARED_OVERRIDES: usize = 8000;
pub const MAX_RESERVED_PER_OWNER: usize = 200;

pub(super) type KeptOverrides = BTreeMap<Key, KeptOverride>;

/// An override that stays until somebody removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptOverride {
    pub status: Status,
    pub origin: Arc<OverrideOrigin>,
}

impl KeptOverride {
    pub(super) fn is_expired(&self, now_ms: i64) -> bool {
        self.origin.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

impl Registry {
    pub fn expired_overrides(&self, now_ms: i64) -> Vec<Key> {
        self.kept_overrides()
            .filter(|(_, kept)| kept.is_expired(now_ms))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// The operators' overrides in the order of their keys, also those that wait for an instance that is away.
    pub fn kept_overrides(&self) -> impl ExactSizeIterator<Item = (&Key, &KeptOverride)> {
        self.kept_overrides.iter()
    }

    /// The operators' overrides of instances that are away.
    pub fn waiting_overrides(&self) -> Vec<(Key, KeptOverride)> {
        let waiting = self.kept_overrides().filter(|(key, _)| self.get(key).is_none());
        waiting.map(|(key, kept)| (key.clone(), kept.clone())).collect()
    }

    /// Whether there is room for an override of this instance.
    pub(super) fn can_keep_override(&self, key: &Key) -> bool {
        let count = self.kept_overrides.len();
        // The owner is the user, or the application if there is no authentication.
        let who = &self.author.who;
        let is_own = |(other, kept): &(&Key, &KeptOverride)| {
            if who.is_empty() { other.app == key.app } else { kept.origin.author.who == *who }
        };
        let is_fair = || {
            self.format < StorageFormat::ALERTS
                || count < MAX_SHARED_OVERRIDES
                || self.kept_overrides().filter(is_own).nth(MAX_RESERVED_PER_OWNER - 1).is_none()
        };
        self.kept_overrides.contains_key(key) || (count < MAX_KEPT_OVERRIDES && is_fair())
    }

    /// Sets the operator's override of an instance, or removes it. Returns whether there was one.
    pub(super) fn keep_override(
        &mut self,
        key: &Key,
        kept: Option<KeptOverride>,
        changes: &mut Vec<Change>,
    ) -> bool {
        if kept.is_none() && !self.kept_overrides.contains_key(key) {
            return false;
        }
        changes.push(Change::OverrideKept { key: key.clone(), kept: kept.clone() });
        self.put_kept_override(key.clone(), kept)
    }

    pub(super) fn put_kept_override(&mut self, key: Key, kept: Option<KeptOverride>) -> bool {
        if let Some(kept) = &kept {
            self.hash.add(kept_override_hash(&key, kept));
        }
        let former = match kept {
            Some(kept) => self.kept_overrides.insert(key.clone(), kept),
            None => self.kept_overrides.remove(&key),
        };
        if let Some(former) = &former {
            self.hash.remove(kept_override_hash(&key, former));
        }
        former.is_some()
    }
}
