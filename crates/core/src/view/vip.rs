//! Indexes applications by VIP name and caches the page of each VIP.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

use super::application::AppView;
use super::lanes::ResolvedApp;
use super::members::NameIndex;
use super::page::{Envelope, Page, PageEncoding};
use super::variants::PerFormat;
use crate::eureka::{StatusCounts, WireFormat};
use crate::registry::{AppName, Registration, vip_names};

/// The `versions__delta` of VIP pages, which are unversioned in Eureka.
const VIP_PAGE_VERSION: &str = "-1";

/// Maps VIP names to applications. Names are matched exactly, including case and whitespace, and may be
/// empty. Individual instances are not indexed; they are filtered by document when a page is built.
#[derive(Debug, Clone, Default)]
pub(super) struct VipIndex(OrdMap<Arc<str>, Arc<VipEntry>>, NameIndex<Arc<str>>);

/// The number of instances with this VIP per application. Empty entries are removed from the index.
#[derive(Debug, Default)]
struct VipEntry {
    apps: OrdMap<AppName, usize>,
    /// `None` for a page that is built for each request.
    pages: PerFormat<Option<Page>>,
}

/// The number of an application's instances per VIP address. Usually they all have the same one.
#[derive(Debug, Default)]
pub(super) struct VipCounts<'i>(BTreeMap<&'i str, usize>);

impl<'i> VipCounts<'i> {
    pub(super) fn add(&mut self, address: Option<&'i str>) {
        if let Some(address) = address {
            *self.0.entry(address).or_default() += 1;
        }
    }
}

impl VipIndex {
    /// Counts one instance of `app` under each name in `address`. Returns how many names are new to `app`.
    pub(super) fn insert(&mut self, address: Option<&str>, app: &AppName) -> u64 {
        self.insert_many(address, app, 1)
    }

    /// Like [`Self::insert`], for all instances of `app`.
    pub(super) fn insert_all(&mut self, counts: &VipCounts<'_>, app: &AppName) -> u64 {
        counts.0.iter().map(|(address, instances)| self.insert_many(Some(address), app, *instances)).sum()
    }

    fn insert_many(&mut self, address: Option<&str>, app: &AppName, instances: usize) -> u64 {
        let mut added = 0;
        for name in names(address) {
            if let Some(entry) = self.0.get_mut(name) {
                added += u64::from(Arc::make_mut(entry).insert(app, instances));
                continue;
            }
            let mut entry = VipEntry::default();
            added += u64::from(entry.insert(app, instances));
            let name = Arc::from(name);
            self.1.insert(&name);
            self.0.insert(name, Arc::new(entry));
        }
        added
    }

    /// Removes one instance of `app` from each name in `address`. Returns how many names `app` no longer has.
    pub(super) fn remove(&mut self, address: Option<&str>, app: &AppName) -> u64 {
        let mut removed = 0;
        for name in names(address) {
            let Some(entry) = self.0.get_mut(name) else { continue };
            let entry = Arc::make_mut(entry);
            removed += u64::from(entry.remove(app));
            if entry.apps.is_empty() {
                self.0.remove(name);
                self.1.remove(name);
            }
        }
        removed
    }

    /// What [`Self::insert`] would return.
    pub(super) fn count_missing(&self, address: Option<&str>, app: &AppName) -> u64 {
        names(address)
            .filter(|name| self.0.get(*name).is_none_or(|entry| !entry.apps.contains_key(app)))
            .count() as u64
    }

    /// Invalidates the cached pages of each name in `address`.
    pub(super) fn invalidate_pages(&mut self, address: Option<&str>) {
        for name in names(address) {
            if let Some(entry) = self.0.get_mut(name) {
                Arc::make_mut(entry).pages = PerFormat::default();
            }
        }
    }

    /// The VIP names whose [normalized](super::normalized) form is `name`.
    pub(super) fn find(&self, name: &str) -> &[Arc<str>] {
        self.1.find(name)
    }

    /// Whether any VIP name is a subdomain of `name`, comparing normalized forms.
    pub(super) fn has_subdomains(&self, name: &str) -> bool {
        self.1.has_subdomains(name)
    }

    /// The applications that have instances with this VIP.
    pub(super) fn apps(&self, name: &str) -> impl Iterator<Item = &AppName> {
        self.0.get(name).into_iter().flat_map(|entry| entry.apps.keys())
    }

    /// The page of the instances with this VIP, cached until one of them changes. `address_of` extracts the plain or
    /// secure address.
    pub(super) fn page(
        &self,
        name: &str,
        format: WireFormat,
        encoding: PageEncoding,
        apps: &OrdMap<AppName, Arc<AppView>>,
        address_of: AddressField,
    ) -> Page {
        let Some(entry) = self.0.get(name) else { return encode(format, PageEncoding::Plain, &[]) };
        let cached = entry.pages.get_or_init(format, || {
            let members = entry.members(name, apps, address_of);
            let is_cacheable = !members.iter().any(|member| has_many_copies(member, address_of));
            is_cacheable.then(|| encode(format, encoding, &members))
        });
        cached.clone().unwrap_or_else(|| encode(format, encoding, &entry.members(name, apps, address_of)))
    }
}

type AddressField = fn(&Registration) -> Option<&str>;

/// Whether caching the pages of all VIPs could copy one of these instances more than twice.
fn has_many_copies(member: &ResolvedApp<'_, AppView>, address_of: AddressField) -> bool {
    let ResolvedApp::Merged(subset) = member else { return false };
    subset.registrations.iter().any(|registration| names(address_of(registration)).nth(2).is_some())
}

/// The distinct names in a VIP address.
fn names(address: Option<&str>) -> impl Iterator<Item = &str> {
    address.into_iter().flat_map(|address| {
        let is_first =
            move |(position, name): &(usize, &str)| !vip_names(address).take(*position).any(|it| it == *name);
        vip_names(address).enumerate().filter(is_first).map(|(_, name)| name)
    })
}

impl VipEntry {
    /// Returns whether these are the application's first instances.
    fn insert(&mut self, app: &AppName, instances: usize) -> bool {
        if let Some(count) = self.apps.get_mut(app) {
            *count += instances;
            return false;
        }
        self.apps.insert(app.clone(), instances);
        true
    }

    /// Returns whether this was the application's last instance.
    fn remove(&mut self, app: &AppName) -> bool {
        match self.apps.get_mut(app) {
            Some(count) if *count > 1 => {
                *count -= 1;
                false
            }
            _ => self.apps.remove(app).is_some(),
        }
    }

    /// The instances with this VIP. An application that has no others shares its fragment with the bulk pages.
    fn members<'v>(
        &self,
        name: &str,
        apps: &'v OrdMap<AppName, Arc<AppView>>,
        address_of: AddressField,
    ) -> Vec<ResolvedApp<'v, AppView>> {
        let mut members = Vec::new();
        for (app, count) in &self.apps {
            let Some(app) = apps.get(app) else { continue };
            if *count == app.instance_count() {
                members.push(ResolvedApp::Shared(&**app));
            } else {
                let matching = app.current_matching(|registration| {
                    address_of(registration).is_some_and(|address| vip_names(address).any(|vip| vip == name))
                });
                members.push(ResolvedApp::merged(app.name(), matching.into_iter()));
            }
        }
        members
    }
}

pub(super) fn encode(
    format: WireFormat,
    encoding: PageEncoding,
    members: &[ResolvedApp<'_, AppView>],
) -> Page {
    let mut statuses = StatusCounts::default();
    members.iter().for_each(|member| statuses.add_all(&member.statuses()));
    Envelope { format, version: VIP_PAGE_VERSION, hash: &statuses.hashcode() }.page(members.iter(), encoding)
}

/// Clones the counts but not the cached pages, since a clone is only made to be modified.
impl Clone for VipEntry {
    fn clone(&self) -> Self {
        Self { apps: self.apps.clone(), pages: PerFormat::default() }
    }
}
