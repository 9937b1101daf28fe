//! Ground truth for which clients are alive and registered, updated as the test starts and stops them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Maps the IDs of an application's live instances to their incarnation numbers. A process restarted with the
/// same ID gets a new incarnation.
pub type Incarnations = BTreeMap<String, u64>;

#[derive(Default)]
pub struct LivenessLedger(Mutex<LedgerState>);

#[derive(Default)]
struct LedgerState {
    by_app: BTreeMap<String, Incarnations>,
    last_incarnation: u64,
}

impl LivenessLedger {
    /// Records that a client has registered.
    pub fn record_start(&self, app: &str, id: &str) {
        let mut entries = self.entries();
        entries.last_incarnation += 1;
        let incarnation = entries.last_incarnation;
        entries.by_app.entry(app.to_owned()).or_default().insert(id.to_owned(), incarnation);
    }

    /// Records that a client is about to be stopped.
    pub fn record_stop(&self, app: &str, id: &str) {
        let mut entries = self.entries();
        if let Some(live_instances) = entries.by_app.get_mut(app) {
            live_instances.remove(id);
        }
    }

    pub fn incarnation(&self, app: &str, id: &str) -> Option<u64> {
        self.entries().by_app.get(app)?.get(id).copied()
    }

    /// Returns the live instances of an application.
    pub fn live_instances(&self, app: &str) -> Incarnations {
        self.entries().by_app.get(app).cloned().unwrap_or_default()
    }

    /// Returns every application that has ever had a client.
    pub fn apps(&self) -> Vec<String> {
        self.entries().by_app.keys().cloned().collect()
    }

    fn entries(&self) -> MutexGuard<'_, LedgerState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
