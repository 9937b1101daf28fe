//! Resolves a service name to instances and their endpoints: by application name first, then by VIP address.

use std::borrow::Borrow;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::View;
use super::application::AppView;
use crate::registry::{AppName, Endpoint, InstanceId, Registration, Status, vip_names};

/// The non-empty set of instances that a service name resolves to.
#[derive(Debug, Clone)]
pub struct ServiceMembers<'v> {
    /// Sorted by name.
    applications: Vec<&'v AppView>,
    /// Restricts the set to instances with this VIP address.
    vip: Option<&'v str>,
}

impl View {
    /// Resolves `name` as an application, falling back to a VIP address. Case-insensitive.
    pub fn members(&self, name: &str) -> Option<ServiceMembers<'_>> {
        if let Some(application) = self.application_ignoring_case(name) {
            return Some(ServiceMembers { applications: vec![application], vip: None });
        }
        let candidates = self.vips.find(&normalized(name));
        let is_exact_match = |vip: &&Arc<str>| ***vip == *name;
        let matches_ignoring_case = |vip: &&Arc<str>| vip.to_lowercase() == name.to_lowercase();
        let vip = candidates
            .iter()
            .find(is_exact_match)
            .or_else(|| candidates.iter().find(matches_ignoring_case))?;
        let applications = self.vips.apps(vip).filter_map(|name| self.apps.get(name)).map(Arc::as_ref);
        Some(ServiceMembers { applications: applications.collect(), vip: Some(vip) })
    }

    /// Application names are stored in uppercase.
    fn application_ignoring_case(&self, name: &str) -> Option<&AppView> {
        self.application(name).or_else(|| self.application(name.to_uppercase().as_str()))
    }
}

impl<'v> ServiceMembers<'v> {
    /// The VIP address that the name resolved to, or `None` if it is an application name.
    pub fn vip(&self) -> Option<&'v str> {
        self.vip
    }

    /// The applications that contain the instances, sorted by name.
    pub fn applications(&self) -> impl Iterator<Item = &'v AppView> {
        self.applications.iter().copied()
    }

    /// A version hash that changes whenever one of the instances does.
    pub fn fingerprint(&self) -> u64 {
        let mix = |fingerprint: u64, index| fingerprint.wrapping_mul(0x0100_0000_01b3).wrapping_add(index);
        self.applications.iter().map(|application| application.changed_at()).fold(0, mix)
    }

    /// The registrations, sorted by application and ID.
    pub fn registrations(&self) -> impl Iterator<Item = &'v Registration> {
        let vip = self.vip;
        let has_vip = move |registration: &&Registration| {
            vip.is_none_or(|vip| {
                let address = registration.instance.vips().vip_address;
                address.is_some_and(|address| vip_names(address).any(|name| name == vip))
            })
        };
        let instances = self.applications.clone().into_iter().flat_map(AppView::instances);
        instances.map(|(_, instance)| instance.registration()).filter(has_vip)
    }
}

/// Maps [normalized] names to their sorted original spellings. Keys have their dot-separated labels reversed,
/// so that subdomains sort directly after their parent. Views share unchanged entries.
#[derive(Debug, Clone)]
pub(super) struct NameIndex<N>(OrdMap<Arc<str>, Arc<[N]>>);

impl<N: Clone + Ord + Borrow<str>> NameIndex<N> {
    /// Adds a name, which must not already be present.
    pub(super) fn insert(&mut self, name: &N) {
        let normalized = normalized(name.borrow());
        // Some clients register an empty VIP.
        if normalized.is_empty() {
            return;
        }
        let spellings = self.find(&normalized);
        let (before, after) = spellings.split_at(spellings.partition_point(|other| other < name));
        let names = before.iter().chain([name]).chain(after).cloned().collect();
        self.0.insert(reverse_labels(&normalized).into(), names);
    }

    pub(super) fn remove(&mut self, name: &str) {
        let normalized = normalized(name);
        let others: Arc<[N]> = self
            .find(&normalized)
            .iter()
            .filter(|other| Borrow::<str>::borrow(*other) != name)
            .cloned()
            .collect();
        let key = reverse_labels(&normalized);
        if others.is_empty() {
            self.0.remove(&*key);
        } else {
            self.0.insert(key.into(), others);
        }
    }

    /// The names that normalize to `name`.
    pub(super) fn find(&self, name: &str) -> &[N] {
        self.0.get(&*reverse_labels(name)).map_or(&[], |names| &**names)
    }

    /// Whether any indexed name is a subdomain of `name`.
    pub(super) fn has_subdomains(&self, name: &str) -> bool {
        let prefix = format!("{}.", reverse_labels(name));
        let mut following = self.0.range::<_, str>((Bound::Included(&*prefix), Bound::Unbounded));
        following.next().is_some_and(|(key, _)| key.starts_with(&prefix))
    }
}

impl<N> Default for NameIndex<N> {
    fn default() -> Self {
        Self(OrdMap::default())
    }
}

/// Normalizes a name for lookup: trims it, lowercases it and replaces `_` with `-`.
pub fn normalized(name: &str) -> String {
    name.trim().to_lowercase().replace('_', "-")
}

fn reverse_labels(normalized: &str) -> String {
    normalized.rsplit('.').collect::<Vec<_>>().join(".")
}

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
        if registration.served_status() != Status::Up {
            return None;
        }
        let summary = registration.instance.summary();
        let endpoint = summary.endpoint();
        (endpoint.weight > 0.0).then(|| Self {
            id_hash: xxh3_64_with_seed(id.as_str().as_bytes(), xxh3_64(app.as_str().as_bytes())),
            endpoint,
            vip_address: summary.vip_address.map(str::to_owned),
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
    /// must be [normalized]. Returns `None` if there is no such application or VIP.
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
    /// [normalized].
    pub fn has_subdomains(&self, name: &str) -> bool {
        self.app_names.has_subdomains(name) || self.vips.has_subdomains(name)
    }
}
