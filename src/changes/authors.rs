//! Maps the changes of a log entry to their authors.

use std::ops::Range;
use std::sync::Arc;

use rs_registry_core::registry::Author;

/// Sorted ranges of change indexes with their authors. Unattributed changes are omitted.
#[derive(Debug, Default)]
pub struct ChangeAuthors(Vec<(Range<usize>, Arc<Author>)>);

impl ChangeAuthors {
    /// Attributes a range of changes to `author`. Ranges must be added in ascending order.
    pub fn attribute(&mut self, range: Range<usize>, author: Author) {
        if !author.is_unknown() && !range.is_empty() {
            self.0.push((range, Arc::new(author)));
        }
    }

    pub(super) fn get(&self, index: usize) -> Option<Arc<Author>> {
        let next = self.0.partition_point(|(range, _)| range.end <= index);
        let (_, author) = self.0.get(next).filter(|(range, _)| range.contains(&index))?;
        Some(author.clone())
    }
}
