//! The log index of each application's last change, for clients that read only some applications.

use imbl::OrdMap;

use crate::registry::AppName;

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

    /// The most recent change to any of `apps`.
    pub(super) fn latest(&self, apps: &[AppName]) -> u64 {
        let last = |app| self.by_app.get(app).copied().unwrap_or(self.fallback_index);
        apps.iter().map(last).max().unwrap_or_default()
    }
}
