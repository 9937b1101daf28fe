//! Operator overrides. They are stored separately from instances, so they survive instance restarts,
//! deregistration and lease expiry.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::author::OverrideOrigin;
use super::name::InstanceKey;
use super::state_hash::operator_override_hash;
use super::status::Status;
use super::{Change, Registry};
use crate::cluster::StorageFormat;

/// New overrides are rejected at this limit.
pub const MAX_OPERATOR_OVERRIDES: usize = 10_000;
/// Capacity above this is reserved for owners with few overrides, so that one team cannot exhaust the limit.
pub const MAX_SHARED_OVERRIDES: usize = 8000;
pub const MAX_RESERVED_PER_OWNER: usize = 200;

pub(super) type OperatorOverrides = BTreeMap<InstanceKey, OperatorOverride>;

/// A status override that persists until it is removed or its TTL elapses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorOverride {
    pub status: Status,
    pub origin: Arc<OverrideOrigin>,
}

impl OperatorOverride {
    pub(super) fn is_expired(&self, now_ms: i64) -> bool {
        self.origin.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

impl Registry {
    pub fn expired_overrides(&self, now_ms: i64) -> Vec<InstanceKey> {
        self.operator_overrides()
            .filter(|(_, record)| record.is_expired(now_ms))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// All operator overrides, sorted by key, including those for unregistered instances.
    pub fn operator_overrides(&self) -> impl ExactSizeIterator<Item = (&InstanceKey, &OperatorOverride)> {
        self.operator_overrides.iter()
    }

    /// The operator overrides whose instance is not currently registered.
    pub fn pending_overrides(&self) -> Vec<(InstanceKey, OperatorOverride)> {
        let pending = self.operator_overrides().filter(|(key, _)| self.get(key).is_none());
        pending.map(|(key, record)| (key.clone(), record.clone())).collect()
    }

    /// Whether the quotas allow an override for this instance.
    pub(super) fn has_override_capacity(&self, key: &InstanceKey) -> bool {
        let count = self.operator_overrides.len();
        // The owner is the user, or the application if authentication is disabled.
        let user = &self.author.user;
        let has_same_owner = |(other, record): &(&InstanceKey, &OperatorOverride)| {
            if user.is_empty() { other.app == key.app } else { record.origin.author.user == *user }
        };
        let within_owner_quota = || {
            self.format < StorageFormat::ALERTS
                || count < MAX_SHARED_OVERRIDES
                || self.operator_overrides().filter(has_same_owner).nth(MAX_RESERVED_PER_OWNER - 1).is_none()
        };
        self.operator_overrides.contains_key(key) || (count < MAX_OPERATOR_OVERRIDES && within_owner_quota())
    }

    /// Sets or removes (`None`) an operator override. Returns whether one existed before.
    pub(super) fn set_operator_override(
        &mut self,
        key: &InstanceKey,
        record: Option<OperatorOverride>,
        changes: &mut Vec<Change>,
    ) -> bool {
        if record.is_none() && !self.operator_overrides.contains_key(key) {
            return false;
        }
        changes.push(Change::OperatorOverrideChanged { key: key.clone(), record: record.clone() });
        self.put_operator_override(key.clone(), record)
    }

    pub(super) fn put_operator_override(
        &mut self,
        key: InstanceKey,
        record: Option<OperatorOverride>,
    ) -> bool {
        if let Some(record) = &record {
            self.hash.add(operator_override_hash(&key, record));
        }
        let previous = match record {
            Some(record) => self.operator_overrides.insert(key.clone(), record),
            None => self.operator_overrides.remove(&key),
        };
        if let Some(previous) = &previous {
            self.hash.remove(operator_override_hash(&key, previous));
        }
        previous.is_some()
    }
}
