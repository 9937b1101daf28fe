//! A cache for the few variants of one value, such as its wire formats.
//!
//! Every application has several of these, and clients use few of the variants. An unused variant therefore takes no
//! memory: the cache is an append-only list, which readers search without a lock.

use std::iter::successors;
use std::sync::OnceLock;

use crate::eureka::WireFormat;

pub(super) type PerFormat<V> = VariantCache<WireFormat, V>;

#[derive(Debug)]
pub(super) struct VariantCache<K, V>(OnceLock<Box<Variant<K, V>>>);

#[derive(Debug)]
struct Variant<K, V> {
    key: K,
    /// Set after the variant is linked, so that building one does not delay the others.
    value: OnceLock<V>,
    next: VariantCache<K, V>,
}

impl<K: Copy + Eq, V> VariantCache<K, V> {
    /// Concurrent calls for the same key block, so `init` runs only once.
    pub(super) fn get_or_init(&self, key: K, init: impl FnOnce() -> V) -> &V {
        let variant =
            self.0.get_or_init(|| Box::new(Variant { key, value: OnceLock::new(), next: Self::default() }));
        if variant.key == key { variant.value.get_or_init(init) } else { variant.next.get_or_init(key, init) }
    }

    pub(super) fn get(&self, key: K) -> Option<&V> {
        self.variants().find(|variant| variant.key == key)?.value.get()
    }

    /// Clones the initialized values, falling back to those of `other`.
    pub(super) fn or(&self, other: &Self) -> Self
    where
        V: Clone,
    {
        let merged = Self::default();
        for variant in self.variants().chain(other.variants()) {
            if let Some(value) = variant.value.get() {
                merged.get_or_init(variant.key, || value.clone());
            }
        }
        merged
    }

    fn variants(&self) -> impl Iterator<Item = &Variant<K, V>> {
        successors(self.0.get(), |variant| variant.next.0.get()).map(Box::as_ref)
    }
}

impl<K: Copy + Eq, V: Clone> Clone for VariantCache<K, V> {
    fn clone(&self) -> Self {
        self.or(&Self::default())
    }
}

impl<K, V> Default for VariantCache<K, V> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}
