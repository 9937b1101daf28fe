//! Builds xDS resources from a view. Encoded resources are cached across streams until one of their instances
//! changes.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use prost::Message;
use rs_registry_core::registry::AppName;
use rs_registry_core::view::{AppView, ServiceMembers, View};
use rs_registry_support::metrics::XdsMetrics;
use rs_registry_support::runtime::lock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::clusters::{cluster, listener};
use super::endpoints::load_assignment;
use super::protocol::{ResourceType, XdsClient};
use super::scope;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedResource {
    /// A content hash, so that all nodes agree on it. For endpoints it also covers the cluster's content.
    pub version: u64,
    pub value: Bytes,
    /// Whether any instance is registered under the resource's name.
    pub is_registered: bool,
}

/// Cache of encoded resources. An entry is valid while the stamp of its instances is unchanged.
#[derive(Debug)]
pub struct ResourceCatalog {
    cache: Mutex<ResourceCache>,
    /// Includes the keys. The cache is cleared when it would exceed this.
    max_bytes: usize,
    metrics: Arc<XdsMetrics>,
}

#[derive(Debug, Default)]
struct ResourceCache {
    resources: HashMap<CacheKey, CacheEntry>,
    bytes: usize,
}

#[derive(Debug, Clone)]
struct CacheEntry {
    stamp: u64,
    resource: EncodedResource,
    /// The zones in which the resource has endpoints.
    zones: Arc<[String]>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CacheKey {
    resource_type: ResourceType,
    name: Box<str>,
    /// The VIP address that the name resolves to, if it is not an application name.
    vip: Option<Box<str>>,
    client: XdsClient,
}

/// Provides the resources of one view for one client.
pub struct ResourceSource<'s> {
    pub catalog: &'s ResourceCatalog,
    pub view: &'s View,
    pub client: &'s XdsClient,
    pub changed_since: ChangedSince<'s>,
}

/// Returns the applications that changed after a log index, or `None` if that is no longer known. The result
/// may include changes that are not in the view yet.
pub(crate) type ChangedSince<'s> = &'s dyn Fn(u64) -> Option<BTreeSet<AppName>>;

impl ResourceCatalog {
    pub fn new(metrics: Arc<XdsMetrics>, max_bytes: usize) -> Self {
        Self { cache: Mutex::default(), max_bytes, metrics }
    }
}

#[cfg(test)]
impl Default for ResourceCatalog {
    fn default() -> Self {
        Self::new(Arc::default(), crate::memory_budget::MemoryBudget::default().xds_cache)
    }
}

impl ResourceCache {
    fn insert(&mut self, key: CacheKey, entry: CacheEntry, max_bytes: usize) {
        let size = |entry: &CacheEntry| {
            let client = key.client.zone.len() + key.client.ca_file.as_deref().map_or(0, str::len);
            let payload = entry.zones.iter().map(String::len).sum::<usize>() + entry.resource.value.len();
            size_of::<(CacheKey, CacheEntry)>() + key.name.len() + client + payload
        };
        let entry_size = size(&entry);
        if self.bytes + entry_size > max_bytes {
            *self = Self::default();
        }
        self.bytes += entry_size;
        if let Some(previous) = self.resources.get(&key) {
            self.bytes -= size(previous);
        }
        self.resources.insert(key, entry);
    }
}

impl ResourceSource<'_> {
    /// Returns the resource names of a wildcard subscription, optionally limited to the applications in
    /// `among`. Listeners must be requested by name. An application with a gRPC port has a second cluster for
    /// it.
    pub fn wildcard_names<'n>(
        &'n self,
        resource_type: &ResourceType,
        among: Option<&'n BTreeSet<AppName>>,
    ) -> Box<dyn Iterator<Item = Cow<'n, str>> + 'n> {
        let applications: Box<dyn Iterator<Item = &AppView>> = match (resource_type, among) {
            (ResourceType::Listeners | ResourceType::Other(_), _) => return Box::new(std::iter::empty()),
            (_, None) => Box::new(self.view.applications()),
            (_, Some(among)) => Box::new(among.iter().filter_map(|name| self.view.application(name))),
        };
        Box::new(applications.flat_map(|application| self.cluster_names(application)))
    }

    fn cluster_names<'n>(&self, application: &'n AppView) -> impl Iterator<Item = Cow<'n, str>> + use<'n> {
        let name = application.name().as_str();
        let has_grpc_cluster = !self.client.is_grpc && application.has_grpc_port();
        let for_grpc = has_grpc_cluster.then(|| Cow::Owned(scope::with_grpc_suffix(name)));
        [Some(Cow::Borrowed(name)), for_grpc].into_iter().flatten()
    }

    /// Whether a wildcard subscription includes this name.
    pub fn matches_wildcard(&self, name: &str) -> bool {
        let for_grpc = || self.view.application(scope::without_port(name));
        self.view.application(name).is_some()
            || for_grpc().is_some_and(|it| self.cluster_names(it).any(|listed| listed == name))
    }

    /// Whether the resource is known to be unchanged since this log index. May return false negatives.
    pub fn is_unchanged_since(&self, index: u64, name: &str) -> bool {
        let members = scope::members(self.view, name).filter(|members| members.vip().is_none());
        members.is_some_and(|members| members.applications().all(|it| it.changed_at() <= index))
    }

    /// Returns the resource, or `None` if it should be reported as absent.
    ///
    /// Endpoints exist for every name, possibly empty, because a client that gets no response blocks for 15
    /// s. gRPC clients likewise get a cluster and a listener for every name, unless they `had_instances`
    /// under it: grpc-java keeps calling the last endpoints of an emptied cluster. Node.js clients always get
    /// them.
    pub fn resource(
        &self,
        resource_type: &ResourceType,
        name: &str,
        had_instances: bool,
    ) -> Option<EncodedResource> {
        let always_exists = *resource_type == ResourceType::Endpoints
            || self.client.is_node_js
            || (self.client.is_grpc && !had_instances);
        if !always_exists && !self.is_registered(name) {
            return None;
        }
        let zoneless_client =
            XdsClient { zone: Box::default(), ca_file: self.client.ca_file.clone(), ..*self.client };
        let get_or_encode = self.get_or_encode(resource_type, name, &zoneless_client)?;
        // Clients in zones without instances share one cache entry: some report their host name as their
        // zone.
        let has_local_endpoints = get_or_encode.zones.iter().any(|zone| self.client.is_in_zone(zone));
        let get_or_encode = if has_local_endpoints {
            self.get_or_encode(resource_type, name, self.client)?
        } else {
            get_or_encode
        };
        Some(get_or_encode.resource)
    }

    fn is_registered(&self, name: &str) -> bool {
        let is_for_grpc = !self.client.is_grpc && scope::has_grpc_suffix(name);
        let members = scope::members(self.view, name);
        members.is_some_and(|members| !is_for_grpc || members.applications().any(AppView::has_grpc_port))
    }

    fn get_or_encode(
        &self,
        resource_type: &ResourceType,
        name: &str,
        client: &XdsClient,
    ) -> Option<CacheEntry> {
        let members = scope::members(self.view, name);
        let stamp = match (&members, resource_type) {
            (_, ResourceType::Other(_)) => return None,
            (Some(members), _) => members.fingerprint(),
            (None, _) => return Some(self.encode(resource_type, name, client, None)),
        };
        let vip = members.as_ref().and_then(ServiceMembers::vip).map(Box::from);
        let key =
            CacheKey { resource_type: resource_type.clone(), name: name.into(), vip, client: client.clone() };
        let lock = || lock(&self.catalog.cache);
        if let Some(get_or_encode) =
            lock().resources.get(&key).filter(|get_or_encode| get_or_encode.stamp == stamp)
        {
            return Some(get_or_encode.clone());
        }
        let get_or_encode = self.encode(resource_type, name, client, members);
        lock().insert(key, get_or_encode.clone(), self.catalog.max_bytes);
        Some(get_or_encode)
    }

    fn encode(
        &self,
        resource_type: &ResourceType,
        name: &str,
        client: &XdsClient,
        members: Option<ServiceMembers<'_>>,
    ) -> CacheEntry {
        let stamp = members.as_ref().map_or(0, ServiceMembers::fingerprint);
        let is_registered = members.is_some();
        let registrations = members.iter().flat_map(ServiceMembers::registrations);
        let (mut seed, mut zones) = (0, Vec::new());
        let value = match resource_type {
            ResourceType::Clusters => cluster(name, registrations, client).encode_to_vec(),
            ResourceType::Endpoints => {
                let (assignment, skipped) = load_assignment(name, registrations, client);
                self.catalog.metrics.omitted.without_address.inc_by(skipped.without_address);
                self.catalog.metrics.omitted.without_port.inc_by(skipped.without_port);
                self.catalog.metrics.omitted.replaced.inc_by(skipped.replaced);
                // Envoy does not activate an updated cluster until it receives endpoints for it. Seeding with
                // the cluster version forces a resend, even if Envoy reconnects between the two responses.
                seed =
                    self.resource(&ResourceType::Clusters, name, true).map_or(0, |cluster| cluster.version);
                zones = assignment.zones;
                assignment.encoded
            }
            ResourceType::Listeners => listener(name).encode_to_vec(),
            ResourceType::Other(_) => Vec::new(),
        };
        // Change the version when an empty cluster gains instances, so that it is resent and the subscription
        // records `had_instances`.
        let version = xxh3_64_with_seed(&value, seed.wrapping_add(u64::from(is_registered)));
        let resource = EncodedResource { version, value: value.into(), is_registered };
        CacheEntry { stamp, resource, zones: zones.into() }
    }
}
