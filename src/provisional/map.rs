//! The bounded map of uncommitted writes, and the view that shows them. It has no clock or task of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{AppName, DELTA_RETENTION_MS, InstanceId, InstanceKey, Origin, Registry};
use rs_registry_core::view::{AppOverlay, OverlayEntry, View};
use tokio::time::Instant;

use super::entry::UncommittedWrite;

/// Includes the ended entries that are still in the delta, as does the limit on their bytes.
pub(super) const MAX_ENTRIES: usize = 10_000;
const DELTA_RETENTION: Duration = Duration::from_millis(DELTA_RETENTION_MS.unsigned_abs());

/// The committed registry plus the map.
pub struct ProvisionalView {
    pub view: Arc<View>,
    pub committed: Arc<View>,
    /// If this is 0, the view differs from the committed one only in its delta.
    pub active_entries: usize,
    /// The versions whose differences from this one are all in its delta.
    pub covered_versions: RangeInclusive<u64>,
}

impl ProvisionalView {
    /// Identifies what a client has cached from this view. `None` if all of that is committed.
    pub fn cached_version(&self) -> Option<u64> {
        (self.active_entries > 0).then(|| self.view.index())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QuorumState {
    /// The node lacks a quorum, or has not caught up since.
    Behind,
    CaughtUp,
    /// The quorum has been back for so long that every entry ends.
    PastLimit,
}

struct MapEntry {
    write: UncommittedWrite,
    ending: Option<Ending>,
}

#[derive(Clone, Copy)]
struct Ending {
    at: Instant,
    /// The first version that no longer shows the write.
    version: u64,
}

impl MapEntry {
    fn bytes(&self) -> usize {
        self.write.registration.instance.bytes().len()
    }
}

#[derive(Default)]
pub(super) struct ProvisionalMap {
    apps: BTreeMap<AppName, BTreeMap<InstanceId, MapEntry>>,
    entries: usize,
    active_entries: usize,
    document_bytes: usize,
    max_document_bytes: usize,
    has_overflowed: bool,
    /// The last view that was built, and the applications whose entries have changed since.
    latest: Option<Arc<ProvisionalView>>,
    changed_apps: BTreeSet<AppName>,
    next_version: u64,
    oldest_covered_version: u64,
}

impl ProvisionalMap {
    pub(super) fn new(first_version: u64, max_document_bytes: usize) -> Self {
        Self {
            next_version: first_version,
            oldest_covered_version: first_version,
            max_document_bytes,
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries == 0
    }

    pub(super) fn has_unpublished_changes(&self) -> bool {
        !self.changed_apps.is_empty()
    }

    pub(super) fn active_entries(&self) -> usize {
        self.active_entries
    }

    pub(super) fn is_active(&self, key: &InstanceKey) -> bool {
        let entry = self.apps.get(&key.app).and_then(|entries| entries.get(&key.id));
        entry.is_some_and(|entry| entry.ending.is_none())
    }

    /// Whether a write was ignored for lack of space since the map was last empty.
    pub(super) fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    pub(super) fn active_writes(&self) -> impl Iterator<Item = (&AppName, &InstanceId, &UncommittedWrite)> {
        self.apps.iter().flat_map(|(app, entries)| {
            let active = entries.iter().filter(|(_, entry)| entry.ending.is_none());
            active.map(move |(id, entry)| (app, id, &entry.write))
        })
    }

    /// Records a command that cannot be committed.
    pub(super) fn record(&mut self, command: &Command, received_at: Instant, registry: &Registry) {
        let (key, write) = match command {
            Command::Register { key, instance, last_dirty_ms, origin: Origin::Client } => {
                (key, UncommittedWrite::registration(key, instance, *last_dirty_ms, received_at, registry))
            }
            Command::Cancel { key, origin: Origin::Client } => {
                (key, UncommittedWrite::deregistration(key, received_at, registry))
            }
            Command::Renew { key, last_dirty_ms, reported, origin: Origin::Client, .. } => {
                if let Some(entry) = self.entry_mut(key) {
                    entry.write.record_heartbeat(received_at);
                    if entry.write.is_contradicted_by(*last_dirty_ms, *reported) {
                        self.supersede(key, received_at);
                    }
                }
                return;
            }
            _ => return,
        };
        match write {
            Some(write) if !write.is_obsolete(key, registry, received_at) => self.insert(key, write),
            _ => self.supersede(key, received_at),
        }
    }

    fn insert(&mut self, key: &InstanceKey, write: UncommittedWrite) {
        let entry = MapEntry { write, ending: None };
        let previous = self.apps.get(&key.app).and_then(|entries| entries.get(&key.id));
        if previous.is_some_and(|previous| previous.write.received_at > entry.write.received_at) {
            return;
        }
        let entries = self.entries + usize::from(previous.is_none());
        let document_bytes = self.document_bytes + entry.bytes() - previous.map_or(0, MapEntry::bytes);
        if entries > MAX_ENTRIES || document_bytes > self.max_document_bytes {
            self.has_overflowed = true;
            return self.supersede(key, entry.write.received_at);
        }
        let active = previous.filter(|previous| previous.ending.is_none());
        // A retry must not invalidate the encoded pages.
        if !active
            .is_some_and(|active| active.write.registration.eq_ignoring_timestamps(&entry.write.registration))
        {
            self.changed_apps.insert(key.app.clone());
        }
        self.active_entries += usize::from(active.is_none());
        self.entries = entries;
        self.document_bytes = document_bytes;
        self.apps.entry(key.app.clone()).or_default().insert(key.id.clone(), entry);
    }

    /// Ends an instance's entry because of a request that arrived at `received_at`, unless the entry is newer.
    pub(super) fn supersede(&mut self, key: &InstanceKey, received_at: Instant) {
        if let Some(entry) = self.entry_mut(key)
            && entry.write.received_at <= received_at
        {
            entry.write.received_at = received_at;
            self.end(key, received_at);
        }
    }

    fn end(&mut self, key: &InstanceKey, at: Instant) {
        let version = self.next_version;
        if let Some(entry) = self.entry_mut(key)
            && entry.ending.is_none()
        {
            entry.ending = Some(Ending { at, version });
            self.active_entries -= 1;
            self.changed_apps.insert(key.app.clone());
        }
    }

    fn entry_mut(&mut self, key: &InstanceKey) -> Option<&mut MapEntry> {
        self.apps.get_mut(&key.app)?.get_mut(&key.id)
    }

    /// Checks every entry, and forgets those that have left the delta.
    pub(super) fn sweep(&mut self, registry: &Registry, quorum: QuorumState, now: Instant) {
        let apps: Vec<AppName> = self.apps.keys().cloned().collect();
        for app in &apps {
            self.check_entries(app, registry, quorum, now);
            self.forget_ended_entries(app, now);
        }
        if self.is_empty() {
            *self = Self::new(self.next_version, self.max_document_bytes);
        }
    }

    fn check_entries(&mut self, app: &AppName, registry: &Registry, quorum: QuorumState, now: Instant) {
        let mut obsolete = Vec::new();
        for (id, MapEntry { write, ending }) in self.apps.get_mut(app).into_iter().flatten() {
            if ending.is_some() {
                continue;
            }
            let key = InstanceKey::new(app.clone(), id.clone());
            if quorum == QuorumState::CaughtUp {
                write.mark_caught_up(registry);
            }
            if write.update_overrides(&key, registry) {
                self.changed_apps.insert(app.clone());
            }
            if quorum == QuorumState::PastLimit || write.is_obsolete(&key, registry, now) {
                obsolete.push(key);
            }
        }
        for key in &obsolete {
            self.end(key, now);
        }
    }

    fn forget_ended_entries(&mut self, app: &AppName, now: Instant) {
        let Some(entries) = self.apps.get_mut(app) else { return };
        entries.retain(|_, entry| {
            let Some(ending) = entry.ending.filter(|ending| now > ending.at + DELTA_RETENTION) else {
                return true;
            };
            self.oldest_covered_version = self.oldest_covered_version.max(ending.version);
            self.entries -= 1;
            self.document_bytes -= entry.bytes();
            self.changed_apps.insert(app.clone());
            false
        });
        if entries.is_empty() {
            self.apps.remove(app);
        }
    }

    /// The last view, if it is still current.
    pub(super) fn cached_view(&self, committed: &Arc<View>) -> Option<Arc<ProvisionalView>> {
        let latest = self.latest.as_ref()?;
        let is_current = self.changed_apps.is_empty() && Arc::ptr_eq(&latest.committed, committed);
        is_current.then(|| latest.clone())
    }

    /// Checks the entries of the applications that have changed. `committed` must be the view of `registry`.
    pub(super) fn reconcile(&mut self, registry: &Registry, committed: &View, now: Instant) {
        let changed = self.latest.as_ref().map(|latest| committed.apps_changed_since(&latest.committed));
        let changed = match changed {
            Some(changed) if changed.len() <= self.apps.len() => changed,
            // Starting over is cheaper, as after a snapshot.
            _ => {
                self.latest = None;
                self.apps.keys().cloned().collect()
            }
        };
        for app in &changed {
            self.check_entries(app, registry, QuorumState::Behind, now);
        }
        self.changed_apps.extend(changed);
    }

    /// Call this after [`Self::reconcile`] with the same view. It is separate because it needs no lock on the registry.
    pub(super) fn build_view(&mut self, committed: Arc<View>) -> Arc<ProvisionalView> {
        let mut overlays = BTreeMap::new();
        for app in mem::take(&mut self.changed_apps) {
            let overlay = self.app_overlay(&app);
            overlays.insert(app, overlay);
        }
        let version = self.next_version;
        self.next_version += 1;
        let previous = self.latest.as_ref().map_or(&committed, |latest| &latest.view);
        let view = ProvisionalView {
            view: Arc::new(previous.overlay(&committed, &overlays, version)),
            committed,
            active_entries: self.active_entries,
            covered_versions: self.oldest_covered_version..=version,
        };
        self.latest.insert(Arc::new(view)).clone()
    }

    fn app_overlay(&self, app: &AppName) -> AppOverlay {
        let mut overlay = AppOverlay::new();
        for (id, MapEntry { write, ending }) in self.apps.get(app).into_iter().flatten() {
            let entry = match ending {
                None => OverlayEntry::Active(write.registration.clone()),
                Some(_) => OverlayEntry::Reverted(write.registration.clone()),
            };
            overlay.insert(id.clone(), entry);
        }
        overlay
    }
}
