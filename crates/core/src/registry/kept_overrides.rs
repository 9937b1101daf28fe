//! Operator overrides. They are stored separately from instances, so they survive instance restarts,
//! deregistration and lease expiry.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::author::OverrideOrigin;
use super::name::Key;
use super::state_hash::kept_override_hash;
use super::status::Status;
use super::{Change, Registry};
use crate::cluster::StorageFormat;

/// New overrides are rejected at this limit.
pub const MAX_KEPT_OVERRIDES: usize = 10_000;
/// Capacity above this is reserved for owners with few overrides, so that one team cannot exhaust the limit.
pub const MAX_SHARED_OVERRIDES: usize = 8000;
pub const MAX_RESERVED_PER_OWNER: usize = 200;

pub(super) type KeptOverrides = BTreeMap<Key, KeptOverride>;

/// A status override that persists until it is removed or its TTL elapses.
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

    /// All operator overrides, sorted by key, including those for unregistered instances.
    pub fn kept_overrides(&self) -> impl ExactSizeIterator<Item = (&Key, &KeptOverride)> {
        self.kept_overrides.iter()
    }

    /// The operator overrides whose instance is not currently registered.
    pub fn waiting_overrides(&self) -> Vec<(Key, KeptOverride)> {
        let waiting = self.kept_overrides().filter(|(key, _)| self.get(key).is_none());
        waiting.map(|(key, kept)| (key.clone(), kept.clone())).collect()
    }

    /// Whether the quotas allow an override for this instance.
    pub(super) fn can_keep_override(&self, key: &Key) -> bool {
        let count = self.kept_overrides.len();
        // The owner is the user, or the application if authentication is disabled.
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

    /// Sets or removes (`None`) an operator override. Returns whether one existed before.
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
