//! Resolves DNS names to the endpoints of routable instances.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::View;
use super::application::AppView;
use crate::registry::{AppName, Endpoint, InstanceId, Registration, Status, vip_names};

/// An instance that can receive traffic: it is `UP` and has a positive weight.
#[derive(Debug)]
pub(super) struct RoutableInstance {
    /// A hash of the application name and instance ID. Identical on every node.
    pub id_hash: u64,
    endpoint: Endpoint,
    vip_address: Option<String>,
}

impl RoutableInstance {
    /// Returns `None` if the instance must not receive traffic.
    pub(crate) fn new(app: &AppName, id: &InstanceId, registration: &Registration) -> Option<Self> {
        if registration.status != Status::Up {
            return None;
        }
        let summary = registration.instance.summary();
        let endpoint = summary.endpoint();
        (endpoint.weight > 0.0).then(|| Self {
            id_hash: xxh3_64_with_seed(id.as_str().as_bytes(), xxh3_64(app.as_str().as_bytes())),
            endpoint,
            vip_address: summary.vip_address,
        })
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn has_vip(&self, name: &str) -> bool {
        self.vip_address.as_deref().is_some_and(|address| vip_names(address).any(|vip| vip == name))
    }
}

impl View {
    /// The endpoints of the applications called `name`, falling back to the instances with that VIP. `name`
    /// must be [normalized](super::normalized). Returns `None` if there is no such application or VIP.
    pub fn endpoints(&self, name: &str) -> Option<Vec<&Endpoint>> {
        self.routable(name)
            .map(|instances| instances.into_iter().map(|routable| &routable.endpoint).collect())
    }

    pub(super) fn routable(&self, name: &str) -> Option<Vec<&RoutableInstance>> {
        let apps = self.app_names.find(name);
        if !apps.is_empty() {
            let apps = apps.iter().filter_map(|app| self.application(app));
            return Some(apps.flat_map(AppView::routable).collect());
        }
        let vips = self.vips.find(name);
        let vip_instances = |vip| {
            let apps = self.vips.apps(vip).filter_map(|app| self.application(app));
            apps.flat_map(AppView::routable).filter(move |routable| routable.has_vip(vip))
        };
        let mut instances: Vec<&RoutableInstance> = vips.iter().flat_map(|vip| vip_instances(vip)).collect();
        // An instance can list several spellings of the same VIP.
        instances.sort_by_key(|routable| routable.id_hash);
        instances.dedup_by_key(|routable| routable.id_hash);
        (!vips.is_empty()).then_some(instances)
    }

    /// Whether any application or VIP name is a subdomain of `name`, which must be
    /// [normalized](super::normalized).
    pub fn has_subdomains(&self, name: &str) -> bool {
        self.app_names.has_subdomains(name) || self.vips.has_subdomains(name)
    }
}
