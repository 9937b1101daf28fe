//! Estimates the memory that a registry takes, for its quota.
//!
//! The estimate depends only on the registry's contents, so it is the same on every node. It covers the documents,
//! the indexes and the cached responses. A removed instance counts until it leaves the delta, which retains its
//! document. The totals are maintained with each change, so reading them takes constant time.

use std::collections::BTreeSet;

use super::View;
use super::page::PageEncoding;
use super::vip::VipIndex;
use crate::registry::{AppName, EncodedInstance, Registration};

/// The cost of an instance with an ordinary document.
pub(super) const MIN_INSTANCE_COST: u64 = 2 << 10;
/// A document is also cached in several responses, and may be incompressible.
const COST_PER_DOCUMENT_BYTE: u64 = 4;
/// The maps, caches and history of one application.
const APPLICATION_COST: u64 = 6 << 10;
/// The index entry of one VIP name in one application.
pub(super) const VIP_COST: u64 = 2 << 10;
/// Above this usage, responses are cached only in compressed form. Their text is several times the registry's size.
const MAX_USAGE_WITH_PLAIN_CACHE: u64 = 32 << 20;
/// A page for one request is compressed in memory only above this cost.
const MAX_UNCACHED_PLAIN_COST: u64 = 2 << 20;

/// The bytes that an instance counts for.
pub(super) fn instance_cost(instance: &EncodedInstance) -> u64 {
    (instance.bytes().len() as u64 * COST_PER_DOCUMENT_BYTE).max(MIN_INSTANCE_COST)
}

/// The [`View::usage`] of a registry with these instances.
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
    let costs: u64 = registrations.map(|registration| instance_cost(&registration.instance)).sum();
    if costs > MAX_UNCACHED_PLAIN_COST { PageEncoding::Deflated } else { PageEncoding::Plain }
}

impl View {
    /// The estimated memory of the whole registry in bytes.
    pub fn usage(&self) -> u64 {
        self.instance_costs + self.delta.removed_costs() + self.last_changes.len() as u64 * APPLICATION_COST
    }

    /// The share of [`Self::usage`] that ends when the removed instances leave the delta.
    pub fn removed_usage(&self) -> u64 {
        self.delta.removed_costs()
    }

    /// One application's share of [`Self::usage`]. Zero if it has neither instances nor delta entries.
    pub fn application_usage(&self, app: &AppName) -> u64 {
        let registered = self.apps.get(app).map_or(0, |app| app.costs);
        let removed = self.delta.group(app).map_or(0, |group| group.removed_costs());
        match registered + removed {
            0 => 0,
            costs => costs + APPLICATION_COST,
        }
    }

    /// The application with the highest usage. Scans all applications.
    pub fn largest_application(&self) -> Option<(&AppName, u64)> {
        let usages = self.last_changes.apps().map(|app| (app, self.application_usage(app)));
        usages.max_by_key(|(_, usage)| *usage)
    }

    /// An upper bound on what registering `instance` in place of `replaced` adds to [`Self::usage`].
    pub fn usage_growth(
        &self,
        app: &AppName,
        instance: &EncodedInstance,
        replaced: Option<&EncodedInstance>,
    ) -> u64 {
        let vips = instance.vips();
        let new_vips = self.vips.count_missing(vips.vip_address, app)
            + self.secure_vips.count_missing(vips.secure_vip_address, app);
        let application = if self.application_usage(app) == 0 { APPLICATION_COST } else { 0 };
        let added = instance_cost(instance) + new_vips * VIP_COST + application;
        added.saturating_sub(replaced.map_or(0, instance_cost))
    }

    /// How to store a page for a client that does or does not accept gzip.
    pub(super) fn encoding(&self, gzip: bool) -> PageEncoding {
        if gzip {
            PageEncoding::Gzip
        } else if self.usage() > MAX_USAGE_WITH_PLAIN_CACHE {
            PageEncoding::Deflated
        } else {
            PageEncoding::Plain
        }
    }
}
