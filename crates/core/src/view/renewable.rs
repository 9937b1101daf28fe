//! A hash index of instances for applying renewals. A lookup in the ordered maps costs over twice as much.

use std::sync::{Arc, Mutex, MutexGuard};

use foldhash::HashMap;

use super::instance::InstanceView;
use crate::lock;
use crate::registry::{Change, Key};

/// The instances of the newest view. Shared by all views in a lineage, just like renewal times.
#[derive(Debug, Clone, Default)]
pub(super) struct Renewable(Arc<Mutex<Instances>>);

/// Only used for lookups, so its order does not matter.
type Instances = HashMap<Key, Arc<InstanceView>>;

impl Renewable {
    /// Preallocates, because growing incrementally would double the cost of a bulk load.
    pub fn with_room(instances: usize) -> Self {
        let mut map = Instances::default();
        map.reserve(instances);
        Self(Arc::new(Mutex::new(map)))
    }

    pub fn put(&self, key: Key, instance: Arc<InstanceView>) {
        self.instances().insert(key, instance);
    }

    pub fn remove(&self, key: &Key) {
        self.instances().remove(key);
    }

    /// Applies the renewals in `changes`, ignoring unknown instances.
    pub fn renewed<'c>(&self, changes: impl IntoIterator<Item = &'c Change>) {
        let instances = self.instances();
        for change in changes {
            if let Change::Renewed { key, lease, cause } = change
                && let Some(instance) = instances.get(key)
            {
                instance.renew(lease, *cause);
            }
        }
    }

    fn instances(&self) -> MutexGuard<'_, Instances> {
        lock(&self.0)
    }
}
