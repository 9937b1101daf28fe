//! A hash index of instances for applying renewals. A lookup in the ordered maps costs over twice as much.

use std::sync::{Arc, Mutex, MutexGuard};

use foldhash::HashMap;

use super::instance::InstanceView;
use crate::lock;
use crate::registry::{Change, InstanceKey};

/// The instances of the newest view. Shared by all views in a lineage, just like renewal times.
#[derive(Debug, Clone, Default)]
pub(super) struct RenewalIndex(Arc<Mutex<InstancesByKey>>);

/// Only used for lookups, so its order does not matter.
type InstancesByKey = HashMap<InstanceKey, Arc<InstanceView>>;

impl RenewalIndex {
    /// Preallocates, because growing incrementally would double the cost of a bulk load.
    pub(crate) fn with_capacity(instances: usize) -> Self {
        let mut map = InstancesByKey::default();
        map.reserve(instances);
        Self(Arc::new(Mutex::new(map)))
    }

    pub(crate) fn put(&self, key: InstanceKey, instance: Arc<InstanceView>) {
        self.instances().insert(key, instance);
    }

    pub(crate) fn remove(&self, key: &InstanceKey) {
        self.instances().remove(key);
    }

    /// Applies the renewals in `changes`, ignoring unknown instances.
    pub(crate) fn apply_renewals<'c>(&self, changes: impl IntoIterator<Item = &'c Change>) {
        let instances = self.instances();
        for change in changes {
            if let Change::Renewed { key, lease, cause } = change
                && let Some(instance) = instances.get(key)
            {
                instance.renew(lease, *cause);
            }
        }
    }

    fn instances(&self) -> MutexGuard<'_, InstancesByKey> {
        lock(&self.0)
    }
}
