//! Finds the instances that are registered at a reader's address. An update decodes only the applications that have
//! changed.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use foldhash::fast::RandomState;
use rs_registry_core::registry::{AppName, InstanceKey};
use rs_registry_core::view::{AppView, View};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

/// How long a stale index is reused, because a changed application can have thousands of instances.
const MAX_STALENESS: Duration = Duration::from_millis(250);

/// The instances at each address are sorted.
pub(crate) type InstancesByAddress = HashMap<IpAddr, Vec<InstanceKey>, RandomState>;

pub(crate) struct AddressIndex {
    view: Box<dyn Fn() -> Arc<View> + Send + Sync>,
    contents: Mutex<IndexContents>,
}

#[derive(Default)]
struct IndexContents {
    updated_at: Option<Instant>,
    applications: HashMap<AppName, IndexedApplication, RandomState>,
    by_address: Arc<InstancesByAddress>,
}

struct IndexedApplication {
    /// A change replaces an application's view, so its address identifies the version.
    version: Weak<AppView>,
    addresses: Vec<IpAddr>,
}

impl AddressIndex {
    pub(crate) fn new(view: Box<dyn Fn() -> Arc<View> + Send + Sync>) -> Self {
        Self { view, contents: Mutex::default() }
    }

    pub(crate) fn by_address(&self, now: Instant) -> Arc<InstancesByAddress> {
        let view = (self.view)();
        // Update under the lock, so that concurrent callers share the work.
        let mut contents = lock(&self.contents);
        let is_stale = contents.updated_at.is_none_or(|at| now.duration_since(at) >= MAX_STALENESS);
        if is_stale && !contents.is_current(&view) {
            contents.remove_changed(&view);
            contents.add_missing(&view);
            contents.updated_at = Some(now);
        }
        contents.by_address.clone()
    }
}

impl IndexedApplication {
    fn is_current(&self, name: &AppName, view: &View) -> bool {
        view.shared_application(name).is_some_and(|app| Arc::as_ptr(app) == self.version.as_ptr())
    }
}

impl IndexContents {
    fn is_current(&self, view: &View) -> bool {
        self.applications.len() == view.application_count()
            && self.applications.iter().all(|(name, indexed)| indexed.is_current(name, view))
    }

    fn remove_changed(&mut self, view: &View) {
        let changed = self.applications.extract_if(|name, indexed| !indexed.is_current(name, view));
        let addresses: HashSet<IpAddr, RandomState> =
            changed.flat_map(|(_, indexed)| indexed.addresses).collect();
        let by_address = Arc::make_mut(&mut self.by_address);
        for address in addresses {
            let Some(keys) = by_address.get_mut(&address) else { continue };
            keys.retain(|key| self.applications.contains_key(&key.app));
            if keys.is_empty() {
                by_address.remove(&address);
            }
        }
    }

    fn add_missing(&mut self, view: &View) {
        let by_address = Arc::make_mut(&mut self.by_address);
        let mut shared_addresses = HashSet::<IpAddr, RandomState>::default();
        for app in view.shared_applications() {
            if self.applications.contains_key(app.name()) {
                continue;
            }
            let mut addresses = Vec::with_capacity(app.instance_count());
            for (id, instance) in app.instances() {
                let Some(address) = instance.registration().instance.summary().ip() else { continue };
                // Most addresses have one instance.
                let keys = by_address.entry(address).or_insert_with(|| Vec::with_capacity(1));
                keys.push(InstanceKey::new(app.name().clone(), id.clone()));
                if keys.len() > 1 {
                    shared_addresses.insert(address);
                }
                addresses.push(address);
            }
            let indexed = IndexedApplication { version: Arc::downgrade(app), addresses };
            self.applications.insert(app.name().clone(), indexed);
        }
        for address in shared_addresses {
            by_address.entry(address).or_default().sort();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use rs_registry_core::registry::{Origin, Registry};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    #[test]
    fn index_follows_registrations_moves_and_removals() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut registry = Registry::default();
        let view = Arc::new(Mutex::new(Arc::new(View::default())));
        let shared_view = view.clone();
        let index = AddressIndex::new(Box::new(move || lock(&shared_view).clone()));
        let mut registered = BTreeMap::new();
        let start = Instant::now();
        for step in 1..500 {
            let key = key_of(["A", "B", "C"][rng.random_range(0..3)], ["1", "2"][rng.random_range(0..2)]);
            let mut changes = Vec::new();
            if rng.random_bool(0.6) {
                let address = IpAddr::from([10, 0, 0, rng.random_range(1..4)]);
                let mut instance = plain_instance(&key);
                instance.ip_addr = address.to_string().into();
                registry.register(key.clone(), instance.into(), None, Origin::Client, &mut changes);
                registered.insert(key, address);
            } else {
                registry.cancel(&key, Origin::Client, &mut changes);
                registered.remove(&key);
            }
            let next = lock(&view).update(&changes, step.into());
            *lock(&view) = Arc::new(next);
            if rng.random_bool(0.5) {
                let mut expected = InstancesByAddress::default();
                for (key, address) in &registered {
                    expected.entry(*address).or_default().push(key.clone());
                }
                assert_eq!(*index.by_address(start + MAX_STALENESS * step), expected, "step {step}");
            }
        }
    }
}
