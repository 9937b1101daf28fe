//! The view of one application: its instances, and their encodings, cached until an instance changes.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use super::endpoint::RoutableInstance;
use super::fragment::{FragmentCache, FragmentSource};
use super::instance::InstanceView;
use super::lane_members::LaneMembership;
use super::page::Page;
use super::per_format::PerFormat;
use crate::eureka::{StatusCounts, WireFormat, application_document, application_fragment};
use crate::registry::{AppName, InstanceId, InstanceKey, LaneApp, Registration};

/// An instance with its application name and ID.
pub type NamedInstance<'v> = (&'v AppName, &'v InstanceId, &'v InstanceView);

/// An application as readers see it. Always has at least one instance.
#[derive(Debug)]
pub struct AppView {
    name: AppName,
    instances: OrdMap<InstanceId, Arc<InstanceView>>,
    fragments: FragmentCache,
    documents: PerFormat<Page>,
    statuses: StatusCounts,
    lane_members: LaneMembership,
    changed_at: u64,
}

impl AppView {
    pub(super) fn empty(name: AppName) -> Self {
        Self {
            lane_members: LaneMembership::new(&name),
            name,
            instances: OrdMap::new(),
            changed_at: 0,
            fragments: FragmentCache::default(),
            documents: PerFormat::default(),
            statuses: StatusCounts::default(),
        }
    }

    pub fn name(&self) -> &AppName {
        &self.name
    }

    pub fn instance_count(&self) -> usize {
        self.instances.len()
    }

    /// The log index of the last visible change. May be too high after a restart or snapshot install.
    pub fn changed_at(&self) -> u64 {
        self.changed_at
    }

    pub(super) fn set_changed_at(&mut self, index: u64) {
        self.changed_at = index;
    }

    pub(super) fn statuses(&self) -> &StatusCounts {
        &self.statuses
    }

    /// The application's lane, if all of its instances registered through that lane.
    pub fn lane(&self) -> Option<&LaneApp> {
        self.lane_members.lane()
    }

    /// The status counts that are visible only to lane readers.
    pub(super) fn lane_statuses(&self) -> StatusCounts {
        if self.lane().is_some() { self.statuses } else { StatusCounts::default() }
    }

    pub(super) fn routable(&self) -> impl Iterator<Item = &RoutableInstance> {
        self.instances.iter().filter_map(|(id, instance)| instance.routable(&self.name, id))
    }

    /// Whether any routable instance has a gRPC port.
    pub fn has_grpc_port(&self) -> bool {
        self.routable().any(|routable| routable.endpoint().grpc_port.is_some())
    }

    /// The instances, sorted by ID.
    pub fn instances(&self) -> impl Iterator<Item = (&InstanceId, &InstanceView)> {
        self.instances.iter().map(|(id, instance)| (id, &**instance))
    }

    /// The instances whose IDs sort after `id`.
    pub(super) fn after<'a>(&'a self, id: &InstanceId) -> impl Iterator<Item = NamedInstance<'a>> + use<'a> {
        let after = (Bound::Excluded(id.clone()), Bound::Unbounded);
        self.instances.range(after).map(|(id, instance)| (&self.name, id, &**instance))
    }

    /// The instances whose keys sort after `key`, or all of them for `None`.
    pub fn named_after(&self, key: Option<&InstanceKey>) -> Box<dyn Iterator<Item = NamedInstance<'_>> + '_> {
        match key {
            Some(key) if key.app > self.name => Box::new(std::iter::empty()),
            Some(key) if key.app == self.name => Box::new(self.after(&key.id)),
            _ => Box::new(self.named_instances()),
        }
    }

    pub fn named_instances(&self) -> impl Iterator<Item = NamedInstance<'_>> {
        self.instances().map(|(id, instance)| (&self.name, id, instance))
    }

    pub fn instance(&self, id: &str) -> Option<&InstanceView> {
        self.instances.get(id).map(|instance| &**instance)
    }

    /// Inserts an instance and returns the one it replaces.
    pub(super) fn put(&mut self, id: InstanceId, instance: Arc<InstanceView>) -> Option<Arc<InstanceView>> {
        self.statuses.add(instance.registration().status);
        self.lane_members.add(instance.registration());
        let previous = self.instances.insert(id, instance);
        self.subtract_from_counts(previous.as_deref());
        previous
    }

    pub(super) fn remove(&mut self, id: &InstanceId) -> Option<Arc<InstanceView>> {
        let previous = self.instances.remove(id);
        self.subtract_from_counts(previous.as_deref());
        previous
    }

    fn subtract_from_counts(&mut self, previous: Option<&InstanceView>) {
        if let Some(previous) = previous {
            self.statuses.remove(previous.registration().status);
            self.lane_members.remove(previous.registration());
        }
    }

    /// The single-application response, uncompressed. Renewal times are as of the first encoding.
    pub(super) fn page(&self, format: WireFormat) -> Page {
        let encode_page = || {
            let current = self.current();
            Page::from_body(format, application_document(format, &self.name, current.iter()))
        };
        self.documents.get_or_init(format, encode_page).clone()
    }

    pub(super) fn page_if_cached(&self, format: WireFormat) -> Option<Page> {
        self.documents.get(format).cloned()
    }

    fn current(&self) -> Vec<Registration> {
        self.current_matching(|_| true)
    }

    /// The registrations that match `predicate`, with their current renewal times.
    pub(super) fn current_matching(&self, predicate: impl Fn(&Registration) -> bool) -> Vec<Registration> {
        let matching = self.instances.values().filter(|instance| predicate(instance.registration()));
        matching.map(|instance| instance.current()).collect()
    }
}

/// Clones the instances but not the cached encodings. Updates are copy-on-write because the previous view
/// still holds the original, so this is what invalidates the cache.
impl Clone for AppView {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            instances: self.instances.clone(),
            changed_at: self.changed_at,
            statuses: self.statuses,
            lane_members: self.lane_members.clone(),
            fragments: FragmentCache::default(),
            documents: PerFormat::default(),
        }
    }
}

impl FragmentSource for AppView {
    fn fragments(&self) -> &FragmentCache {
        &self.fragments
    }

    fn encode(&self, format: WireFormat, out: &mut Vec<u8>) {
        application_fragment(format, &self.name, self.current().iter(), out);
    }
}
