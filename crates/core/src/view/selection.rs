//! Full and delta pages for clients that read only some applications.
//!
//! They are assembled per request from shared fragments. `apps__hashcode` covers only the selected
//! applications, because the client compares it with its own partial copy.

use std::sync::Arc;

use imbl::OrdMap;

use super::application::AppView;
use super::delta::DeltaGroup;
use super::page::{Envelope, Page};
use super::{FULL_FETCH_VERSION, FetchKind, View, delta_version};
use crate::eureka::{StatusCounts, WireFormat};
use crate::registry::AppName;

impl View {
    /// [`View::bulk`] restricted to `apps`, which must be sorted. Unregistered applications are skipped.
    pub(super) fn selected(&self, apps: &[AppName], bulk: FetchKind, format: WireFormat, gzip: bool) -> Page {
        let mut statuses = StatusCounts::default();
        self.selected_apps(apps).for_each(|app| statuses.add_all(app.statuses()));
        let hash = &self.hashcode(&statuses);
        let version = &delta_version(self.last_modified_index(Some(apps)));
        match bulk {
            FetchKind::Full => {
                let envelope = Envelope { format, version: FULL_FETCH_VERSION, hash };
                envelope.page(self.selected_apps(apps), self.encoding(gzip))
            }
            FetchKind::Delta => {
                let envelope = Envelope { format, version, hash };
                envelope.page(self.selected_groups(apps).into_iter(), self.encoding(gzip))
            }
        }
    }

    /// Returns the page only if all of its fragments are cached. Never encodes an instance.
    pub(super) fn selected_if_cached(
        &self,
        apps: &[AppName],
        bulk: FetchKind,
        format: WireFormat,
        gzip: bool,
    ) -> Option<Page> {
        let encoding = self.encoding(gzip);
        let is_cached = match bulk {
            FetchKind::Full => self.selected_apps(apps).all(|app| app.has_fragments(format, encoding)),
            FetchKind::Delta => {
                self.selected_groups(apps).into_iter().all(|group| group.has_fragments(format, encoding))
            }
        };
        is_cached.then(|| self.selected(apps, bulk, format, gzip))
    }

    /// The log index at which the pages of `apps` last changed, or [`View::index`] for `None`. Unlike
    /// [`View::latest_delta_index`], it also advances when one of their delta entries is dropped.
    pub fn last_modified_index(&self, apps: Option<&[AppName]>) -> u64 {
        apps.map_or(self.index, |apps| self.last_changes.latest(apps))
    }

    /// The log index of the latest entry added to the delta, optionally restricted to `apps`, or 0 if there
    /// is none. Unlike [`View::index`], it does not advance when an entry is dropped.
    pub fn latest_delta_index(&self, apps: Option<&[AppName]>) -> u64 {
        match apps {
            None => self.delta.latest_index(),
            Some(apps) => {
                self.delta.groups_for_apps(apps).map(DeltaGroup::latest_index).max().unwrap_or_default()
            }
        }
    }

    /// [`View::latest_delta_index`] for readers that do not see lanes.
    pub fn latest_non_lane_delta_index(&self) -> u64 {
        self.latest_non_lane_index
    }

    fn selected_apps<'v>(&'v self, apps: &'v [AppName]) -> impl Iterator<Item = &'v AppView> {
        apps.iter().filter_map(|app| self.apps.get(app)).map(Arc::as_ref)
    }

    fn selected_groups<'v>(&'v self, apps: &'v [AppName]) -> Vec<&'v DeltaGroup> {
        let mut groups: Vec<&DeltaGroup> = self.delta.groups_for_apps(apps).collect();
        groups.sort_by_cached_key(|group| group.first_seq());
        groups
    }
}

/// An application changes when one of its instances changes or its delta entries are added or dropped.
#[derive(Debug, Clone, Default)]
pub(super) struct AppChangeIndexes {
    by_app: OrdMap<AppName, u64>,
    /// The last change to any application that no longer has instances or delta entries. Used for all
    /// unlisted names, so that short-lived applications do not leak memory.
    fallback_index: u64,
}

impl AppChangeIndexes {
    /// For a loaded registry without change history: assumes that every application changed at `index`.
    pub(super) fn starting_at(index: u64) -> Self {
        Self { by_app: OrdMap::new(), fallback_index: index }
    }

    pub(super) fn record(&mut self, app: &AppName, index: u64) {
        if self.by_app.get(app) != Some(&index) {
            self.by_app.insert(app.clone(), index);
        }
    }

    /// Records the final change of an application that has no instances or delta entries left.
    pub(super) fn record_removal(&mut self, app: &AppName, index: u64) {
        self.by_app.remove(app);
        self.fallback_index = index;
    }

    /// The applications that have instances or delta entries.
    pub(super) fn apps(&self) -> impl Iterator<Item = &AppName> {
        self.by_app.keys()
    }

    pub(super) fn len(&self) -> usize {
        self.by_app.len()
    }

    /// The most recent change to any of `apps`.
    pub(super) fn latest(&self, apps: &[AppName]) -> u64 {
        let last = |app| self.by_app.get(app).copied().unwrap_or(self.fallback_index);
        apps.iter().map(last).max().unwrap_or_default()
    }
}
