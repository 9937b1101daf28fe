//! The operation history. Entries are appended to a file and buffered in memory until they are checked.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::linearizability::Operation;

/// An operation and the client that issued it.
#[derive(Debug, Clone, Serialize)]
pub struct HistoryEntry {
    pub client: u64,
    pub node: u64,
    pub instance: String,
    #[serde(flatten)]
    pub operation: Operation,
}

pub struct History {
    start: Instant,
    state: Mutex<HistoryState>,
}

struct HistoryState {
    file: File,
    unchecked: Vec<HistoryEntry>,
    invalid_responses: Vec<String>,
}

impl History {
    /// Creates a history that writes one JSON line per operation to `path`.
    pub fn create(path: &Path) -> Self {
        let file = File::create(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let state = HistoryState { file, unchecked: Vec::new(), invalid_responses: Vec::new() };
        Self { start: Instant::now(), state: Mutex::new(state) }
    }

    /// Monotonic time since the history was created.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    pub fn add(&self, entry: HistoryEntry) {
        let line = serde_json::to_string(&entry).expect("serialize the entry");
        let mut state = self.state();
        writeln!(state.file, "{line}").expect("write the history file");
        state.unchecked.push(entry);
    }

    /// Records a response that is never valid for its request.
    pub fn record_invalid_response(&self, description: &str) {
        let line_with_time = format!("{:.3} s: {description}", self.now().as_secs_f64());
        self.state().invalid_responses.push(line_with_time);
    }

    /// Drains the operations recorded since the last call, grouped by instance and sorted by invocation time.
    /// Panics if an invalid response was recorded.
    pub fn take(&self) -> BTreeMap<String, Vec<HistoryEntry>> {
        let mut state = self.state();
        assert!(
            state.invalid_responses.is_empty(),
            "invalid responses:\n{}",
            state.invalid_responses.join("\n")
        );
        let mut instances: BTreeMap<String, Vec<HistoryEntry>> = BTreeMap::new();
        for entry in state.unchecked.drain(..) {
            instances.entry(entry.instance.clone()).or_default().push(entry);
        }
        instances.values_mut().for_each(|entry| entry.sort_by_key(|entry| entry.operation.invoked));
        instances
    }

    fn state(&self) -> MutexGuard<'_, HistoryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
