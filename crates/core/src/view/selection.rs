//! Full and delta pages for clients that read only some applications.
//!
//! They are assembled per request from shared fragments. `apps__hashcode` covers only the selected
//! applications, because the client compares it with its own partial copy.

use std::sync::Arc;

use super::application::AppView;
use super::delta::DeltaGroup;
use super::envelope::Envelope;
use super::fragment::Fragmented;
use super::page::Page;
use super::{Bulk, FULL_VERSION, View, delta_version};
use crate::eureka::{StatusCounts, WireFormat};
use crate::registry::AppName;

impl View {
    /// [`View::bulk`] restricted to `apps`, which must be sorted. Unregistered applications are skipped.
    pub fn selected(&self, of: &[AppName], bulk: Bulk, format: WireFormat, gzip: bool) -> Page {
        let mut statuses = StatusCounts::default();
        self.selected_apps(of).for_each(|app| statuses.add_all(app.statuses()));
        let hash = &statuses.hashcode();
        let version = &delta_version(self.last_change(Some(of)));
        match bulk {
            Bulk::Full => {
                let envelope = Envelope { format, version: FULL_VERSION, hash };
                envelope.page(self.selected_apps(of), gzip)
            }
            Bulk::Delta => {
                let envelope = Envelope { format, version, hash };
                envelope.page(self.selected_groups(of).into_iter(), gzip)
            }
        }
    }

    /// Returns the page only if all of its fragments are cached. Never encodes an instance.
    pub fn selected_if_made(
        &self,
        of: &[AppName],
        bulk: Bulk,
        format: WireFormat,
        gzip: bool,
    ) -> Option<Page> {
        let is_made = match bulk {
            Bulk::Full => self.selected_apps(of).all(|app| app.fragments().are_made(format, gzip)),
            Bulk::Delta => {
                self.selected_groups(of).into_iter().all(|group| group.fragments().are_made(format, gzip))
            }
        };
        is_made.then(|| self.selected(of, bulk, format, gzip))
    }

    /// The log index at which the pages of `apps` last changed, or [`View::index`] for `None`. Unlike
    /// [`View::latest_delta_index`], it also advances when one of their delta entries is dropped.
    pub fn last_change(&self, of: Option<&[AppName]>) -> u64 {
        of.map_or(self.index, |of| self.last_changes.of(of))
    }

    /// The log index of the latest entry added to the delta, optionally restricted to `apps`, or 0 if there
    /// is none. Unlike [`View::index`], it does not advance when an entry is dropped.
    pub fn newest_change(&self, of: Option<&[AppName]>) -> u64 {
        match of {
            None => self.delta.newest(),
            Some(of) => self.delta.groups_of(of).map(DeltaGroup::newest).max().unwrap_or_default(),
        }
    }

    /// [`View::latest_delta_index`] for readers that do not see lanes.
    pub fn newest_change_outside_lanes(&self) -> u64 {
        self.newest_outside_lanes
    }

    fn selected_apps<'v>(&'v self, of: &'v [AppName]) -> impl Iterator<Item = &'v AppView> {
        of.iter().filter_map(|app| self.apps.get(app)).map(Arc::as_ref)
    }

    fn selected_groups<'v>(&'v self, of: &'v [AppName]) -> Vec<&'v DeltaGroup> {
        let mut groups: Vec<&DeltaGroup> = self.delta.groups_of(of).collect();
        groups.sort_unstable_by_key(|group| group.first());
        groups
    }
}
