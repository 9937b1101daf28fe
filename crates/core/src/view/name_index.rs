//! Lenient lookup of application and VIP names: ignores case and surrounding whitespace, and treats `_` as
//! `-`.

use std::borrow::Borrow;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

/// Maps [normalized] names to their sorted original spellings. Keys have their dot-separated labels reversed,
/// so that subdomains sort directly after their parent. Views share unchanged entries.
#[derive(Debug, Clone)]
pub(super) struct NameIndex<N>(OrdMap<Arc<str>, Arc<[N]>>);

impl<N: Clone + Ord + Borrow<str>> NameIndex<N> {
    /// Adds a name, which must not already be present.
    pub(super) fn insert(&mut self, name: &N) {
        let normalized = normalized(name.borrow());
        // Some clients register an empty VIP.
        if normalized.is_empty() {
            return;
        }
        let spellings = self.find(&normalized);
        let (before, after) = spellings.split_at(spellings.partition_point(|other| other < name));
        let names = before.iter().chain([name]).chain(after).cloned().collect();
        self.0.insert(reverse_labels(&normalized).into(), names);
    }

    pub(super) fn remove(&mut self, name: &str) {
        let normalized = normalized(name);
        let others: Arc<[N]> = self
            .find(&normalized)
            .iter()
            .filter(|other| Borrow::<str>::borrow(*other) != name)
            .cloned()
            .collect();
        let key = reverse_labels(&normalized);
        if others.is_empty() {
            self.0.remove(&*key);
        } else {
            self.0.insert(key.into(), others);
        }
    }

    /// The names that normalize to `name`.
    pub(super) fn find(&self, name: &str) -> &[N] {
        self.0.get(&*reverse_labels(name)).map_or(&[], |names| &**names)
    }

    /// Whether any indexed name is a subdomain of `name`.
    pub(super) fn has_subdomains(&self, name: &str) -> bool {
        let prefix = format!("{}.", reverse_labels(name));
        let mut following = self.0.range::<_, str>((Bound::Included(&*prefix), Bound::Unbounded));
        following.next().is_some_and(|(key, _)| key.starts_with(&prefix))
    }
}

impl<N> Default for NameIndex<N> {
    fn default() -> Self {
        Self(OrdMap::default())
    }
}

/// Normalizes a name for lookup: trims it, lowercases it and replaces `_` with `-`.
pub fn normalized(name: &str) -> String {
    name.trim().to_lowercase().replace('_', "-")
}

fn reverse_labels(normalized: &str) -> String {
    normalized.rsplit('.').collect::<Vec<_>>().join(".")
}
