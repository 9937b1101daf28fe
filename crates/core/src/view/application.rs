//! The view of one application: its instances, and their encodings, cached until an instance changes.

use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use imbl::OrdMap;

use super::gzip::{self, Checksum, DeflatingSink};
use super::heartbeat_order::HeartbeatOrder;
use super::instance::InstanceView;
use super::lanes::LaneMembership;
use super::members::RoutableInstance;
use super::page::{Page, PageEncoding, PerFormat};
use crate::eureka::{
    StatusCounts, TextSink, WireFormat, application_fragment, application_wrapper, applications_separator,
    write_application_document,
};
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
            instances: OrdMap::new(),
            changed_at: 0,
            costs: 0,
            fragments: FragmentCache::default(),
            documents: PerFormat::default(),
            heartbeat_order: OnceLock::new(),
            statuses: StatusCounts::default(),
        }
    }

    pub fn name(&self) -> &AppName {
        &self.name
    }

    pub fn instance_count(&self) -> usize {
        self.instances.len()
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
        self.heartbeat_order.get_or_init(|| Box::new(HeartbeatOrder::new(self.instances.values())))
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

    pub(super) fn instance_map(&self) -> &OrdMap<InstanceId, Arc<InstanceView>> {
        &self.instances
    }

    /// The instances whose IDs sort after `id`.
    pub(super) fn after<'a>(&'a self, id: &InstanceId) -> impl Iterator<Item = NamedInstance<'a>> + use<'a> {
        let after = (Bound::Excluded(id.clone()), Bound::Unbounded);
        self.instances.range(after).map(|(id, instance)| (&self.name, id, &**instance))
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
        self.instances.get(id).map(|instance| &**instance)
    }

    pub fn instance_with_id(&self, id: &str) -> Option<(&InstanceId, &InstanceView)> {
        self.instances.get_key_value(id).map(|(id, instance)| (id, &**instance))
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
        let encode_page = || {
            if encoding == PageEncoding::Deflated
                && let Some((header, trailer)) = application_wrapper(format)
            {
                return Page::from_deflated_fragments(format, header, std::iter::once(self), trailer);
            }
            let current = self.current();
            Page::from_text(format, encoding, |out| {
                write_application_document(format, &self.name, current.iter(), out)
            })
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
            costs: self.costs,
            statuses: self.statuses,
            lane_members: self.lane_members.clone(),
            fragments: FragmentCache::default(),
            documents: PerFormat::default(),
            heartbeat_order: OnceLock::new(),
        }
    }
}

impl FragmentSource for AppView {
    fn fragments(&self) -> &FragmentCache {
        &self.fragments
    }

    fn encode(&self, format: WireFormat, out: &mut dyn TextSink) {
        application_fragment(format, &self.name, self.current().iter(), out);
    }
}

/// A group of one application's instances that is encoded as a single fragment.
pub(super) trait FragmentSource {
    fn fragments(&self) -> &FragmentCache;

    /// Appends the application as it appears in an envelope, without a separator.
    fn encode(&self, format: WireFormat, out: &mut dyn TextSink);
}

/// The cached encodings of a fragment. Compressing does not also cache the plain text, which is ten times
/// larger and rarely needed, since most clients accept gzip.
///
/// A fragment is cached with its leading separator, which every position but the first needs. The first
/// position uses a slice that skips it. All views in which the application is unchanged share the fragment,
/// and envelopes that use it as a whole chunk share its bytes.
#[derive(Debug, Default)]
pub(super) struct FragmentCache {
    plain: PerFormat<Bytes>,
    deflated: PerFormat<DeflatedFragment>,
}

impl FragmentCache {
    pub(super) fn is_cached(&self, format: WireFormat, encoding: PageEncoding) -> bool {
        match encoding {
            PageEncoding::Plain => self.plain.get(format).is_some(),
            PageEncoding::Deflated | PageEncoding::Gzip => self.deflated.get(format).is_some(),
        }
    }
}

#[derive(Debug)]
struct DeflatedFragment {
    /// The separator, if any, as a stored block, followed by the deflated application.
    bytes: Bytes,
    without_separator: Checksum,
    with_separator: Checksum,
}

/// Encodes the fragments of one envelope, reusing its buffers between them.
#[derive(Default)]
pub(super) struct FragmentEncoder {
    text: Vec<u8>,
    sink: DeflatingSink,
}

impl FragmentEncoder {
    /// The uncompressed fragment, with a leading separator unless it is `first`.
    pub(super) fn plain(
        &mut self,
        application: &impl FragmentSource,
        format: WireFormat,
        first: bool,
    ) -> Bytes {
        let separator = applications_separator(format);
        let fragment = application.fragments().plain.get_or_init(format, || {
            self.text.clear();
            self.text.extend_from_slice(separator);
            application.encode(format, &mut self.text);
            Bytes::copy_from_slice(&self.text)
        });
        fragment.slice(if first { separator.len() } else { 0 }..)
    }

    /// Like [`Self::plain`], but deflated, with the checksum of the uncompressed text.
    pub(super) fn deflated(
        &mut self,
        application: &impl FragmentSource,
        format: WireFormat,
        first: bool,
    ) -> (Bytes, Checksum) {
        let fragments = application.fragments();
        let fragment = fragments.deflated.get_or_init(format, || self.deflate(application, format));
        if first {
            let separator_len = separator_block_len(applications_separator(format));
            (fragment.bytes.slice(separator_len..), fragment.without_separator)
        } else {
            (fragment.bytes.clone(), fragment.with_separator)
        }
    }

    fn deflate(&mut self, application: &impl FragmentSource, format: WireFormat) -> DeflatedFragment {
        let separator = applications_separator(format);
        if !separator.is_empty() {
            self.sink.store_prefix(separator);
        }
        match application.fragments().plain.get(format) {
            Some(plain) => self.sink.buffer().extend_from_slice(&plain[separator.len()..]),
            None => application.encode(format, &mut self.sink),
        }
        let (bytes, without_separator) = self.sink.finish();
        DeflatedFragment {
            bytes,
            without_separator,
            with_separator: Checksum::of(separator).combine(without_separator),
        }
    }
}

fn separator_block_len(separator: &[u8]) -> usize {
    if separator.is_empty() { 0 } else { gzip::STORED_OVERHEAD_BYTES + separator.len() }
}
