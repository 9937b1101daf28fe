//! Indexes registered instances by IP address, to attribute readers to services.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use foldhash::fast::RandomState;
use rs_registry_core::registry::{Host, InstanceKey};
use rs_registry_core::view::View;
use tokio::time::Instant;

use super::lock;

/// How long a stale index is reused, because rebuilding it scans all instances.
const MAX_STALENESS: Duration = Duration::from_millis(250);

pub(crate) struct AddressIndex {
    view: Box<dyn Fn() -> Arc<View> + Send + Sync>,
    latest: Mutex<Option<CachedAddressIndex>>,
}

pub(crate) type InstancesByAddress = HashMap<IpAddr, Vec<InstanceKey>, RandomState>;

struct CachedAddressIndex {
    built_at: Instant,
    view_index: u64,
    by_address: Arc<InstancesByAddress>,
}

impl AddressIndex {
    pub(crate) fn new(view: Box<dyn Fn() -> Arc<View> + Send + Sync>) -> Self {
        Self { view, latest: Mutex::default() }
    }

    pub(crate) fn by_address(&self, now: Instant) -> Arc<InstancesByAddress> {
        let view = (self.view)();
        // Build under the lock, so that concurrent callers share one rebuild.
        let mut latest = lock(&self.latest);
        let is_current = |cached: &&CachedAddressIndex| {
            cached.view_index == view.index() || now.duration_since(cached.built_at) < MAX_STALENESS
        };
        if let Some(current) = latest.as_ref().filter(is_current) {
            return current.by_address.clone();
        }
        let by_address = Arc::new(by_address(&view));
        *latest = Some(CachedAddressIndex {
            built_at: now,
            view_index: view.index(),
            by_address: by_address.clone(),
        });
        by_address
    }
}

fn by_address(view: &View) -> InstancesByAddress {
    let mut instances = InstancesByAddress::default();
    for app in view.applications() {
        for (id, instance) in app.instances() {
            if let Host::Address(address) = instance.registration().instance.summary().endpoint().host {
                instances.entry(address).or_default().push(InstanceKey::new(app.name().clone(), id.clone()));
            }
        }
    }
    instances
}
