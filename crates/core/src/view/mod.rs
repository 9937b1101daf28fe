//! The read path: the registry as pre-encoded, compressed responses shared by all readers.
//!
//! A [`View`] is a snapshot of the registry that is immutable except for renewal times. The owner holds the
//! current one in an `ArcSwap` and replaces it with [`View::update`] after each log entry that has
//! [visible](View::is_visible) changes. The maps are persistent data structures, so consecutive views share
//! everything that is unchanged, and an update's cost depends on the change rather than the registry's size.
//!
//! Clients read through [`View::page`]. Encoding is lazy and cached. A fragment has up to 256 instances of one
//! application, and stays valid until one of them changes. A [`Page`] is a list of fragments between a header and a
//! trailer, so a change costs one re-encoded fragment and one new list. The gzip variant likewise joins separately
//! compressed fragments into a single gzip member. A large registry caches only compressed fragments, and
//! decompresses them for each client that does not accept gzip.
//!
//! A view is internally consistent: its delta, `apps__hashcode`, `versions__delta` and instances all reflect
//! the same log index, so a client's reconciliation never sees a mismatch.
//!
//! A renewal applied to the newest view is also visible in the views it was derived from. Single-instance
//! responses show the current renewal time. As in Eureka, multi-instance pages show the times as of their
//! encoding, because a renewal must not trigger a re-encode.
//!
//! Document formats are in [`crate::eureka`], and the state machine is in [`crate::registry`]. Request
//! routing is outside this crate.

mod application;
mod delta;
mod fragments;
mod gzip;
mod heartbeat_order;
mod instance;
mod lane_pages;
mod lanes;
mod members;
mod overlay;
mod page;
mod partitions;
mod pieces;
mod query;
mod selection;
mod targets;
#[cfg(test)]
mod tests;
mod update;
mod usage;
mod variants;
mod vip;

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

pub use application::{AppView, NamedInstance};
use delta::DeltaView;
use imbl::OrdMap;
pub use instance::InstanceView;
use instance::RenewalIndex;
use lane_pages::LanePageCache;
pub use lanes::{LaneLayers, LaneSelection};
use members::NameIndex;
pub use members::{ServiceMembers, normalized};
pub use overlay::{AppOverlay, OverlayEntry};
use page::Envelope;
pub use page::{Page, PageChunks};
use pieces::Piece;
pub use query::{PageQuery, Resource};
use selection::AppChangeIndexes;
pub use targets::prometheus_targets;
pub use usage::{Usage, usage_of};
use variants::PerFormat;
use vip::VipIndex;

use crate::eureka::{StatusCounts, WireFormat};
use crate::registry::AppName;

/// The `versions__delta` of a full fetch, which is a constant in Eureka.
const FULL_FETCH_VERSION: &str = "1";

/// No client computes a hash code with a count of zero.
const MISMATCH_SUFFIX: &str = "UNKNOWN_0_";

/// Each window covers a quarter more log entries than the one before it, and the last one about 500,000.
const DELTA_WINDOWS: usize = 56;

/// The two pages that clients poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchKind {
    /// All instances outside lanes, regardless of status, sorted by application name and instance ID.
    /// `versions__delta` is `1`.
    Full,
    /// The delta entries. Applications are ordered by their oldest change, and instances in order of change
    /// with deletions last. `apps__hashcode` covers the whole registry. `versions__delta` is the log index of
    /// the last visible change plus one, so it changes with the delta and, after the first change, never
    /// equals a full fetch's `1`.
    Delta,
}

/// A snapshot of the registry as readers see it. [`View::default`] is empty, and [`View::from_registry`]
/// builds one from a loaded registry.
#[derive(Debug, Default)]
pub struct View {
    index: u64,
    apps: OrdMap<AppName, Arc<AppView>>,
    app_names: NameIndex<AppName>,
    vips: VipIndex,
    secure_vips: VipIndex,
    delta: DeltaView,
    last_changes: AppChangeIndexes,
    /// The log index of the latest delta entry outside any lane.
    latest_non_lane_index: u64,
    statuses: StatusCounts,
    /// The share of `statuses` that belongs to lanes.
    lane_statuses: StatusCounts,
    instances: usize,
    /// The sum of [`AppView::costs`].
    instance_costs: u64,
    /// See [`View::with_max_plain_usage`].
    max_plain_usage: u64,
    renewal_index: RenewalIndex,
    pages: BulkPages,
    lane_pages: LanePageCache,
    /// See [`View::with_delta_after`].
    delta_windows: OnceLock<Box<[OnceLock<Arc<View>>]>>,
    /// See [`View::forcing_full_fetch`].
    forcing_variant: OnceLock<Arc<View>>,
    forces_full_fetch: bool,
    /// The pieces of the full gzip page, once it has been built.
    pieces: PerFormat<Arc<[Piece]>>,
    /// The pieces of the most recently built page in each format, reused when building the next one.
    previous_pieces: PerFormat<Arc<[Piece]>>,
}

/// The cached pages for each [`FetchKind`], plain and gzip.
#[derive(Debug, Default)]
struct BulkPages([[PerFormat<Page>; 2]; 2]);

impl BulkPages {
    fn slot(&self, bulk: FetchKind, gzip: bool) -> &PerFormat<Page> {
        let [full, delta] = &self.0;
        let [plain, compressed] = match bulk {
            FetchKind::Full => full,
            FetchKind::Delta => delta,
        };
        if gzip { compressed } else { plain }
    }
}

impl View {
    /// The log index of the last visible change, or 0 if there was none. Views with the same index differ
    /// only in renewal times.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// A full or delta page, plain or as a single gzip member. The first call after a change builds it and
    /// encodes any uncached fragments, while concurrent calls wait. That usually takes about a millisecond,
    /// but a second for the first page of a large registry, so call this from a blocking thread.
    pub fn bulk(&self, bulk: FetchKind, format: WireFormat, gzip: bool) -> Page {
        self.pages.slot(bulk, gzip).get_or_init(format, || self.build_bulk(bulk, format, gzip)).clone()
    }

    /// Returns the page only if it is cached. Never encodes.
    fn bulk_if_cached(&self, bulk: FetchKind, format: WireFormat, gzip: bool) -> Option<Page> {
        self.pages.slot(bulk, gzip).get(format).cloned()
    }

    fn hashcode(&self, statuses: &StatusCounts) -> String {
        let mut hashcode = statuses.hashcode();
        if self.forces_full_fetch {
            hashcode.push_str(MISMATCH_SUFFIX);
        }
        hashcode
    }

    fn build_bulk(&self, bulk: FetchKind, format: WireFormat, gzip: bool) -> Page {
        let mut statuses = self.statuses;
        statuses.remove_all(&self.lane_statuses);
        let hash = &self.hashcode(&statuses);
        let apps = || self.applications().filter(|app| app.lane().is_none());
        match bulk {
            FetchKind::Full => {
                let envelope = Envelope { format, version: FULL_FETCH_VERSION, hash };
                if !gzip {
                    return envelope.page(apps(), self.encoding(gzip));
                }
                let previous = self.previous_pieces.get(format).map_or(&[][..], |previous| previous);
                let (page, pieces) = envelope.gzip(apps(), previous);
                self.pieces.get_or_init(format, || pieces.into());
                page
            }
            FetchKind::Delta => {
                let version = &delta_version(self.index);
                let groups = self.delta.groups().into_iter().filter(|group| !self.is_lane_group(group));
                Envelope { format, version, hash }.page(groups, self.encoding(gzip))
            }
        }
    }

    /// The uncompressed response for one application, or `None` if it has no instances. `app` must be
    /// uppercase.
    fn app(&self, app: &(impl Borrow<str> + ?Sized), format: WireFormat) -> Option<Page> {
        self.application(app).map(|app| app.page(format, self.encoding(false)))
    }

    /// Returns the application's page only if it is cached. Never encodes.
    fn app_if_cached(&self, app: &(impl Borrow<str> + ?Sized), format: WireFormat) -> Option<Page> {
        self.application(app)?.page_if_cached(format)
    }

    /// The uncompressed response for one instance, with its current renewal time.
    fn instance(&self, app: &(impl Borrow<str> + ?Sized), id: &str, format: WireFormat) -> Option<Page> {
        self.application(app)?.instance(id).map(|instance| instance.page(format, self.encoding(false)))
    }

    /// Looks up an instance by ID alone, taking the first match by application name and skipping lanes. Like
    /// Eureka, this scans all applications: clients rarely use it, and an ID index would cost memory per
    /// instance.
    fn instance_by_id(&self, id: &str, format: WireFormat) -> Option<Page> {
        let apps = self.applications().filter(|app| app.lane().is_none());
        { apps }.find_map(|app| app.instance(id)).map(|instance| instance.page(format, self.encoding(false)))
    }

    /// An uncompressed, possibly empty envelope of the instances whose VIP address includes `name`. As in
    /// Eureka, `apps__hashcode` covers only these instances and the version is `-1`.
    fn vip(&self, name: &str, format: WireFormat) -> Page {
        self.vips.page(name, format, self.encoding(false), &self.apps, |registration| {
            registration.instance.vips().vip_address
        })
    }

    /// Like [`View::vip`], for secure VIP addresses.
    fn svip(&self, name: &str, format: WireFormat) -> Page {
        self.secure_vips.page(name, format, self.encoding(false), &self.apps, |registration| {
            registration.instance.vips().secure_vip_address
        })
    }

    /// The applications that have instances with this plain or secure VIP. Matches by normalized name, so it
    /// can include applications that use a different spelling.
    pub fn applications_with_vip(&self, name: &str) -> impl Iterator<Item = &AppName> {
        let name = normalized(name);
        [&self.vips, &self.secure_vips].into_iter().flat_map(move |index| {
            let candidates = index.find(&name).iter();
            candidates.flat_map(|vip| index.apps(vip))
        })
    }

    /// All applications, sorted by name.
    pub fn applications(&self) -> impl Iterator<Item = &AppView> {
        self.apps.values().map(|app| &**app)
    }

    /// Like [`View::applications`]. A change to an application replaces its `Arc`, so the address is a cache key.
    pub fn shared_applications(&self) -> impl Iterator<Item = &Arc<AppView>> {
        self.apps.values()
    }

    pub fn application(&self, app: &(impl Borrow<str> + ?Sized)) -> Option<&AppView> {
        self.apps.get(app.borrow()).map(|app| &**app)
    }

    pub fn shared_application(&self, app: &AppName) -> Option<&Arc<AppView>> {
        self.apps.get(app)
    }

    /// The applications that a filter by these names and VIPs may match, sorted by name. An empty list allows all.
    pub fn candidate_applications(&self, apps: &[AppName], vips: &[String]) -> Vec<&Arc<AppView>> {
        let names: BTreeSet<&AppName> = match (apps, vips) {
            ([], []) => return self.shared_applications().collect(),
            ([], vips) => vips.iter().flat_map(|vip| self.applications_with_vip(vip)).collect(),
            (apps, _) => apps.iter().collect(),
        };
        names.into_iter().filter_map(|name| self.shared_application(name)).collect()
    }

    pub fn application_count(&self) -> usize {
        self.apps.len()
    }

    pub fn instance_count(&self) -> usize {
        self.instances
    }

    pub fn statuses(&self) -> &StatusCounts {
        &self.statuses
    }

    pub fn delta_count(&self) -> usize {
        self.delta.entry_count()
    }
}

/// `versions__delta` of a delta that last changed at `index`.
fn delta_version(index: u64) -> String {
    index.saturating_add(1).to_string()
}
