//! Shows what a registration would store, without changing the registry.

use std::sync::Arc;

use super::instances::InstanceEntry;
use super::{
    EncodedInstance, InstanceKey, OperatorOverride, Origin, OverrideOrigin, Registration, Registry, Status,
};

/// The overrides of one instance. A preview has the same status for as long as these are equal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceOverrides {
    operator: Option<OperatorOverride>,
    active: Option<Status>,
    origin: Option<Arc<OverrideOrigin>>,
    is_drained: bool,
}

impl Registry {
    /// Applies a client's registration to a scratch registry that contains only this instance.
    pub fn preview_registration(
        &self,
        key: &InstanceKey,
        instance: EncodedInstance,
        last_dirty_ms: Option<i64>,
    ) -> Option<Arc<Registration>> {
        let mut scratch = Registry { format: self.format, now_ms: self.now_ms, ..Registry::default() };
        if let Some(existing) = self.get(key) {
            scratch.instances.put(key.clone(), InstanceEntry::new(key, existing.clone()));
        }
        if let Some(operator) = self.operator_overrides.get(key) {
            scratch.operator_overrides.insert(key.clone(), operator.clone());
        }
        scratch.register(key.clone(), instance, last_dirty_ms, Origin::Client, &mut Vec::new());
        scratch.get(key).cloned()
    }

    pub fn overrides_of(&self, key: &InstanceKey) -> InstanceOverrides {
        let existing = self.get(key);
        InstanceOverrides {
            operator: self.operator_overrides.get(key).cloned(),
            active: existing.and_then(|existing| existing.overridden),
            origin: existing.and_then(|existing| existing.override_origin.clone()),
            is_drained: existing.is_some_and(|existing| existing.drained),
        }
    }
}
