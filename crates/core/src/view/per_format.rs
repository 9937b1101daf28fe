//! One lazily initialized value per wire format.

use std::sync::OnceLock;

use crate::eureka::WireFormat;

#[derive(Debug)]
pub(super) struct PerFormat<T>([OnceLock<T>; 4]);

impl<T> PerFormat<T> {
    /// Gets or initializes the value for `format`. Concurrent calls block, so `init` runs only once.
    pub(super) fn get_or_init(&self, format: WireFormat, init: impl FnOnce() -> T) -> &T {
        self.0[slot_index(format)].get_or_init(init)
    }

    /// Clones the initialized values, falling back to those of `other`.
    pub(super) fn or(&self, other: &Self) -> Self
    where
        T: Clone,
    {
        let mut values = self.0.iter().zip(&other.0).map(|(own, other)| own.get().or(other.get()).cloned());
        Self(std::array::from_fn(|_| values.next().flatten().map_or_else(OnceLock::new, OnceLock::from)))
    }

    pub(super) fn get(&self, format: WireFormat) -> Option<&T> {
        self.0[slot_index(format)].get()
    }
}

impl<T> Default for PerFormat<T> {
    fn default() -> Self {
        Self([const { OnceLock::new() }; 4])
    }
}

fn slot_index(format: WireFormat) -> usize {
    match format {
        WireFormat::Json => 0,
        WireFormat::Xml => 1,
        WireFormat::CompactJson => 2,
        WireFormat::CompactXml => 3,
    }
}
