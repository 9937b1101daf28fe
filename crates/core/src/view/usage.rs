//! Estimates the memory that a registry takes, for its quota.
//!
//! The estimate depends only on the registry's contents, so it is the same on every node. It covers the documents,
//! the indexes and the cached responses. A removed instance counts until it leaves the delta, which retains its
//! document; see [`Usage::charged`]. The totals are maintained with each change, so reading them takes constant time.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::page::PageEncoding;
use super::vip::VipIndex;
use super::{AppView, View};
use crate::registry::{AppName, EncodedInstance, Registration};

/// The cost of an instance with an ordinary document.
pub(super) const MIN_INSTANCE_COST: u64 = 2 << 10;
/// A document is also cached in several compressed responses.
const COST_PER_DOCUMENT_BYTE: u64 = 4;
/// The surcharge for text that those responses cannot compress, such as a key or a token.
const COST_PER_UNREPEATED_BYTE: u64 = 3;
/// This much of a document has no surcharge, because most of it repeats in the application's other instances.
const ORDINARY_DOCUMENT_BYTES: usize = 1 << 10;
/// The maps, caches and history of one application.
const APPLICATION_COST: u64 = 6 << 10;
/// The index entry of one VIP name in one application.
pub(super) const VIP_COST: u64 = 2 << 10;
/// Any node can hold a registry or a page of this cost as text, which is several times as large.
const MAX_PLAIN_COST: u64 = 2 << 20;

/// The estimated memory of a registry, or of one application, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub registered: u64,
    /// The share that ends when the removed instances leave the delta.
    pub removed: u64,
}

impl Usage {
    pub fn total(self) -> u64 {
        self.registered + self.removed
    }

    /// What counts against the quota. Removed instances are free while they take less than the registered ones, so
    /// that every instance can be replaced. The total therefore stays within twice the quota.
    pub fn charged(self) -> u64 {
        self.registered.max(self.total() / 2)
    }
}

/// The bytes that an instance counts for.
pub(super) fn instance_cost(instance: &EncodedInstance) -> u64 {
    let document = instance.bytes();
    if document.len() <= ORDINARY_DOCUMENT_BYTES {
        return size_cost(instance);
    }
    let unrepeated = unrepeated_bytes(document).saturating_sub(ORDINARY_DOCUMENT_BYTES);
    size_cost(instance) + unrepeated as u64 * COST_PER_UNREPEATED_BYTE
}

fn size_cost(instance: &EncodedInstance) -> u64 {
    (instance.bytes().len() as u64 * COST_PER_DOCUMENT_BYTE).max(MIN_INSTANCE_COST)
}

/// Counts the positions at which a compressor would find no recent match. Compressing would take ten times as long.
fn unrepeated_bytes(text: &[u8]) -> usize {
    const TABLE_BITS: u32 = 12;
    const FIBONACCI_MULTIPLIER: u32 = 0x9e37_79b1;
    let mut recent = [0_u32; 1 << TABLE_BITS];
    let mut last_four = 0_u32;
    let mut unrepeated = 0;
    for byte in text {
        last_four = (last_four << 8) | u32::from(*byte);
        let slot = last_four.wrapping_mul(FIBONACCI_MULTIPLIER) >> (u32::BITS - TABLE_BITS);
        let previous = std::mem::replace(&mut recent[slot as usize], last_four);
        unrepeated += usize::from(previous != last_four);
    }
    unrepeated
}

/// The [`Usage::registered`] of a registry with these instances.
pub fn usage_of<'i>(instances: impl Iterator<Item = (&'i AppName, &'i EncodedInstance)>) -> u64 {
    let mut apps = BTreeSet::new();
    let mut plain = VipIndex::default();
    let mut secure = VipIndex::default();
    let mut costs = 0;
    for (app, instance) in instances {
        apps.insert(app);
        let vips = instance.vips();
        let names = plain.insert(vips.vip_address, app) + secure.insert(vips.secure_vip_address, app);
        costs += instance_cost(instance) + names * VIP_COST;
    }
    costs + apps.len() as u64 * APPLICATION_COST
}

/// How to hold a page of these instances that is built for one request.
pub(super) fn uncached_encoding<'r>(registrations: impl Iterator<Item = &'r Registration>) -> PageEncoding {
    let costs: u64 = registrations.map(|registration| size_cost(&registration.instance)).sum();
    if costs > MAX_PLAIN_COST { PageEncoding::Deflated } else { PageEncoding::Plain }
}

impl AppView {
    /// The same instances, for a reader that may hold them for long. A large application's cached responses are not
    /// retained with them.
    pub fn for_slow_reader(self: &Arc<Self>) -> Arc<Self> {
        const MAX_SHARED_COST: u64 = 256 << 10;
        if self.costs > MAX_SHARED_COST { Arc::new(self.without_fragments()) } else { self.clone() }
    }
}

impl View {
    pub fn usage(&self) -> Usage {
        let departed_apps = self.last_changes.len().saturating_sub(self.apps.len());
        Usage {
            registered: self.instance_costs + self.apps.len() as u64 * APPLICATION_COST,
            removed: self.delta.removed_costs() + departed_apps as u64 * APPLICATION_COST,
        }
    }

    /// One application's share of [`Self::usage`]. Zero if it has neither instances nor delta entries.
    pub fn application_usage(&self, app: &AppName) -> Usage {
        let removed = self.delta.group(app).map_or(0, |group| group.removed_costs());
        match self.apps.get(app) {
            Some(app) => Usage { registered: app.costs + APPLICATION_COST, removed },
            None if removed > 0 => Usage { registered: 0, removed: removed + APPLICATION_COST },
            None => Usage::default(),
        }
    }

    /// The application that is charged the most. Scans all applications.
    pub fn largest_application(&self) -> Option<(&AppName, Usage)> {
        let usages = self.last_changes.apps().map(|app| (app, self.application_usage(app)));
        usages.max_by_key(|(_, usage)| usage.charged())
    }

    /// An upper bound on what registering `instance` in place of `replaced` adds to [`Usage::total`].
    pub fn usage_growth(
        &self,
        app: &AppName,
        instance: &EncodedInstance,
        replaced: Option<&EncodedInstance>,
    ) -> u64 {
        let vips = instance.vips();
        let new_vips = self.vips.count_missing(vips.vip_address, app)
            + self.secure_vips.count_missing(vips.secure_vip_address, app);
        let application = if self.application_usage(app).total() == 0 { APPLICATION_COST } else { 0 };
        let added = instance_cost(instance) + new_vips * VIP_COST + application;
        added.saturating_sub(replaced.map_or(0, instance_cost))
    }

    /// This view and its successors cache responses as text up to this [`Usage::total`]. Above it, they cache only
    /// compressed ones, and serving text takes about three times as long.
    #[must_use]
    pub fn with_max_plain_usage(&self, max_plain_usage: u64) -> Self {
        Self { max_plain_usage, ..self.successor(self.index) }
    }

    pub fn max_plain_usage(&self) -> u64 {
        self.max_plain_usage.max(MAX_PLAIN_COST)
    }

    /// How to store a page for a client that does or does not accept gzip.
    pub(super) fn encoding(&self, gzip: bool) -> PageEncoding {
        if gzip {
            PageEncoding::Gzip
        } else if self.usage().total() > self.max_plain_usage() {
            PageEncoding::Deflated
        } else {
            PageEncoding::Plain
        }
    }
}
