//! Carries each log entry's trace context from append to apply, since Raft only passes on the entry's bytes.

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::context::TraceContext;
use crate::runtime::lock;

/// Bounds the map: an entry overwritten by a new leader is never applied, so its context would leak.
const MAX_ENTRIES: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct EntryContexts(Mutex<BTreeMap<u64, TraceContext>>);

impl EntryContexts {
    pub(crate) fn insert(&self, index: u64, context: TraceContext) {
        let mut entries = lock(&self.0);
        entries.insert(index, context);
        if entries.len() > MAX_ENTRIES {
            entries.pop_first();
        }
    }

    pub(crate) fn take(&self, index: u64) -> Option<TraceContext> {
        lock(&self.0).remove(&index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::context;

    #[test]
    fn evicts_oldest_entry_at_capacity() {
        let entries = EntryContexts::default();
        (0..=MAX_ENTRIES as u64).for_each(|index| entries.insert(index, context::root()));
        assert!(entries.take(0).is_none());
        assert!(entries.take(1).is_some());
    }
}
