//! Maps the changes of a log entry to their authors.

use std::ops::Range;
use std::sync::Arc;

use rs_registry_core::registry::Author;

/// Sorted ranges of change indexes with their authors. Unattributed changes are omitted.
#[derive(Debug, Default)]
pub struct Authors(Vec<(Range<usize>, Arc<Author>)>);

impl Authors {
    /// Attributes a range of changes to `author`. Ranges must be added in ascending order.
    pub fn sign(&mut self, places: Range<usize>, author: Author) {
        if !author.is_unknown() && !places.is_empty() {
            self.0.push((places, Arc::new(author)));
        }
    }

    pub(super) fn of(&self, place: usize) -> Option<Arc<Author>> {
        let next = self.0.partition_point(|(places, _)| places.end <= place);
        let (_, author) = self.0.get(next).filter(|(places, _)| places.contains(&place))?;
        Some(author.clone())
    }
}
