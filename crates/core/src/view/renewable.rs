//! A hash index of the instances for renewals. A lookup in the ordered maps costs more than twice as much.

use std::sync::{Arc, Mutex, MutexGuard};

use foldhash::HashMap;

use super::instance::InstanceView;
use crate::lock;
use crate::registry::{Change, Key};

/// The instances of the newest view. All views that were derived from each other share it, as they share renewal times.
#[derive(Debug, Clone, Default)]
pub(super) struct Renewable(Arc<Mutex<Instances>>);

/// Never iterated.
type Instances = HashMap<Key, Arc<InstanceView>>;

impl Renewable {
    /// Reserves room for that many instances: growing step by step costs as much again.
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

    /// Applies the renewals among these changes. Instances that are not there are ignored.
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
