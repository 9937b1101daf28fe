//! Ground truth for which clients are alive and registered, updated as the test starts and stops them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Maps the IDs of an application's live instances to their incarnation numbers. A process restarted with the
/// same ID gets a new incarnation.
pub type Lives = BTreeMap<String, u64>;

#[derive(Default)]
pub struct Ledger(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    by_app: BTreeMap<String, Lives>,
    last: u64,
}

impl Ledger {
    /// Records that a client has registered.
    pub fn begin(&self, app: &str, id: &str) {
        let mut entries = self.entries();
        entries.last += 1;
        let life = entries.last;
        entries.by_app.entry(app.to_owned()).or_default().insert(id.to_owned(), life);
    }

    /// Records that a client is about to be stopped.
    pub fn end(&self, app: &str, id: &str) {
        let mut entries = self.entries();
        if let Some(lives) = entries.by_app.get_mut(app) {
            lives.remove(id);
        }
    }

    pub fn life(&self, app: &str, id: &str) -> Option<u64> {
        self.entries().by_app.get(app)?.get(id).copied()
    }

    /// Returns the live instances of an application.
    pub fn lives(&self, app: &str) -> Lives {
        self.entries().by_app.get(app).cloned().unwrap_or_default()
    }

    /// Returns every application that has ever had a client.
    pub fn apps(&self) -> Vec<String> {
        self.entries().by_app.keys().cloned().collect()
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
