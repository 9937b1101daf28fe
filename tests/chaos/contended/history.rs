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
pub struct Done {
    pub client: u64,
    pub node: u64,
    pub instance: String,
    #[serde(flatten)]
    pub operation: Operation,
}

pub struct History {
    start: Instant,
    kept: Mutex<Kept>,
}

struct Kept {
    file: File,
    unjudged: Vec<Done>,
    odd: Vec<String>,
}

impl History {
    /// Creates a history that writes one JSON line per operation to `path`.
    pub fn create(path: &Path) -> Self {
        let file = File::create(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let kept = Kept { file, unjudged: Vec::new(), odd: Vec::new() };
        Self { start: Instant::now(), kept: Mutex::new(kept) }
    }

    /// Monotonic time since the history was created.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    pub fn add(&self, done: Done) {
        let line = serde_json::to_string(&done).expect("serialize the entry");
        let mut kept = self.kept();
        writeln!(kept.file, "{line}").expect("write the history file");
        kept.unjudged.push(done);
    }

    /// Records a response that is never valid for its request.
    pub fn odd(&self, what: &str) {
        let line_with_time = format!("{:.3} s: {what}", self.now().as_secs_f64());
        self.kept().odd.push(line_with_time);
    }

    /// Drains the operations recorded since the last call, grouped by instance and sorted by invocation time.
    ///
    /// # Panics
    /// If an invalid response was recorded.
    pub fn take(&self) -> BTreeMap<String, Vec<Done>> {
        let mut kept = self.kept();
        assert!(kept.odd.is_empty(), "invalid responses:\n{}", kept.odd.join("\n"));
        let mut instances: BTreeMap<String, Vec<Done>> = BTreeMap::new();
        for done in kept.unjudged.drain(..) {
            instances.entry(done.instance.clone()).or_default().push(done);
        }
        instances.values_mut().for_each(|done| done.sort_by_key(|done| done.operation.invoked));
        instances
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
