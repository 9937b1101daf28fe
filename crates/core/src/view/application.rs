//! The view of one application: its instances, and their encodings, cached until an instance changes.

use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use imbl::OrdMap;

use super::fragments::{FragmentKind, FragmentList, FragmentSource};
use super::heartbeat_order::HeartbeatOrder;
use super::instance::InstanceView;
use super::lanes::LaneMembership;
use super::members::RoutableInstance;
use super::page::{Page, PageEncoding};
use super::partitions::{Partition, PartitionedMap};
use super::variants::PerFormat;
use crate::eureka::{ApplicationLayout, StatusCounts, WireFormat, application_part};
use crate::registry::{AppName, InstanceId, InstanceKey, LaneApp, Registration};

/// An instance with its application name and ID.
pub type NamedInstance<'v> = (&'v AppName, &'v InstanceId, &'v InstanceView);

/// An application as readers see it. Always has at least one instance.
#[derive(Debug)]
pub struct AppView {
    name: AppName,
    instances: PartitionedMap<InstanceId, Arc<InstanceView>>,
    documents: PerFormat<Page>,
    /// Boxed, because only the leader needs it.
    heartbeat_order: OnceLock<Box<HeartbeatOrder>>,
    statuses: StatusCounts,
    lane_members: LaneMembership,
    changed_at: u64,
    /// The costs of its instances and VIP names; see [`super::usage`].
    pub(super) costs: u64,
}

impl AppView {
    pub(super) fn empty(name: AppName) -> Self {
        Self {
            lane_members: LaneMembership::new(&name),
            name,
            instances: PartitionedMap::new(),
            changed_at: 0,
            costs: 0,
            documents: PerFormat::default(),
            heartbeat_order: OnceLock::new(),
            statuses: StatusCounts::default(),
        }
    }

    pub fn name(&self) -> &AppName {
        &self.name
    }

    pub fn instance_count(&self) -> usize {
        self.instance_map().len()
    }

    /// The log index of the last visible change. May be an overestimate after a restart or snapshot install.
    pub fn changed_at(&self) -> u64 {
        self.changed_at
    }

    pub(super) fn set_changed_at(&mut self, index: u64) {
        self.changed_at = index;
    }

    /// No instance's last heartbeat or last renewal is older. Only the first call after a change scans the instances.
    pub fn oldest_heartbeat_ms(&self) -> i64 {
        self.heartbeat_order().oldest_ms()
    }

    pub fn shortest_lease_ms(&self) -> u64 {
        self.heartbeat_order().shortest_lease_ms
    }

    fn heartbeat_order(&self) -> &HeartbeatOrder {
        self.heartbeat_order.get_or_init(|| Box::new(HeartbeatOrder::new(self.instance_map().values())))
    }

    pub fn statuses(&self) -> &StatusCounts {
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
        self.instance_map().iter().filter_map(|(id, instance)| instance.routable(&self.name, id))
    }

    /// Whether any routable instance has a gRPC port.
    pub fn has_grpc_port(&self) -> bool {
        self.routable().any(|routable| routable.endpoint().grpc_port.is_some())
    }

    /// The instances, sorted by ID.
    pub fn instances(&self) -> impl Iterator<Item = (&InstanceId, &InstanceView)> {
        self.instance_map().iter().map(|(id, instance)| (id, &**instance))
    }

    pub(super) fn instance_map(&self) -> &OrdMap<InstanceId, Arc<InstanceView>> {
        self.instances.entries()
    }

    /// The instances whose IDs sort after `id`.
    fn after<'a>(&'a self, id: &InstanceId) -> impl Iterator<Item = NamedInstance<'a>> + use<'a> {
        let after = (Bound::Excluded(id.clone()), Bound::Unbounded);
        self.instance_map().range(after).map(|(id, instance)| (&self.name, id, &**instance))
    }

    /// The instances whose keys sort after `key`, or all of them for `None`.
    pub fn named_instances_after(
        &self,
        key: Option<&InstanceKey>,
    ) -> Box<dyn Iterator<Item = NamedInstance<'_>> + '_> {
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
        self.instance_map().get(id).map(|instance| &**instance)
    }

    pub fn instance_with_id(&self, id: &str) -> Option<(&InstanceId, &InstanceView)> {
        self.instance_map().get_key_value(id).map(|(id, instance)| (id, &**instance))
    }

    /// Inserts an instance and returns the one it replaces.
    pub(super) fn put(&mut self, id: InstanceId, instance: Arc<InstanceView>) -> Option<Arc<InstanceView>> {
        self.statuses.add(instance.registration().served_status());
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
            self.statuses.remove(previous.registration().served_status());
            self.lane_members.remove(previous.registration());
        }
    }

    /// The single-application response, uncompressed. Renewal times are as of the first encoding.
    pub(super) fn page(&self, format: WireFormat, encoding: PageEncoding) -> Page {
        self.documents.get_or_init(format, || Page::application(self, format, encoding)).clone()
    }

    pub(super) fn page_if_cached(&self, format: WireFormat) -> Option<Page> {
        self.documents.get(format).cloned()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = Partition<'_, InstanceId, Arc<InstanceView>>> {
        self.instances.partitions()
    }

    pub(super) fn has_fragments(&self, format: WireFormat, encoding: PageEncoding) -> bool {
        self.instances.is_cached(FragmentKind::listed(format), encoding)
    }

    /// The same instances, without retaining any cached encoding.
    pub(super) fn without_fragments(&self) -> Self {
        let mut copy = self.clone();
        copy.instances.clear_fragments();
        copy
    }

    /// The registrations that match `predicate`, with their current renewal times.
    pub(super) fn current_matching(&self, predicate: impl Fn(&Registration) -> bool) -> Vec<Registration> {
        let matching = self.instance_map().values().filter(|instance| predicate(instance.registration()));
        matching.map(|instance| instance.current()).collect()
    }
}

/// Clones the instances and their fragments, but not the pages. Updates are copy-on-write because the previous view
/// still holds the original, so this is what invalidates the pages.
impl Clone for AppView {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            instances: self.instances.clone(),
            changed_at: self.changed_at,
            costs: self.costs,
            statuses: self.statuses,
            lane_members: self.lane_members.clone(),
            documents: PerFormat::default(),
            heartbeat_order: OnceLock::new(),
        }
    }
}

impl FragmentSource for AppView {
    fn add_fragments(&self, layout: ApplicationLayout, list: &mut FragmentList) {
        for partition in self.partitions() {
            list.push(partition.fragments(), |out| {
                let current = partition.entries().map(|(_, instance)| instance.current());
                application_part(layout, &self.name, partition.position, current, out);
            });
        }
    }
}
