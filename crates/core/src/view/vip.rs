//! Indexes applications by VIP name and caches the page of each VIP.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

use super::application::AppView;
use super::members::NameIndex;
use super::page::{Page, PerFormat};
use crate::eureka::{
    StatusCounts, WireFormat, application_fragment, applications_header, applications_separator,
    applications_trailer,
};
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
    pages: PerFormat<Page>,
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
    /// Counts one instance of `app` under each name in `address`.
    pub(super) fn insert(&mut self, address: Option<&str>, app: &AppName) {
        self.insert_many(address, app, 1);
    }

    /// Counts all instances of `app` in bulk.
    pub(super) fn insert_all(&mut self, counts: &VipCounts<'_>, app: &AppName) {
        for (address, instances) in &counts.0 {
            self.insert_many(Some(address), app, *instances);
        }
    }

    fn insert_many(&mut self, address: Option<&str>, app: &AppName, instances: usize) {
        for name in names(address) {
            if let Some(entry) = self.0.get_mut(name) {
                Arc::make_mut(entry).insert(app, instances);
                continue;
            }
            let mut entry = VipEntry::default();
            entry.insert(app, instances);
            let name = Arc::from(name);
            self.1.insert(&name);
            self.0.insert(name, Arc::new(entry));
        }
    }

    /// Removes one instance of `app` from each name in `address`.
    pub(super) fn remove(&mut self, address: Option<&str>, app: &AppName) {
        for name in names(address) {
            let Some(entry) = self.0.get_mut(name) else { continue };
            let entry = Arc::make_mut(entry);
            entry.remove(app);
            if entry.apps.is_empty() {
                self.0.remove(name);
                self.1.remove(name);
            }
        }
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

    /// The instances with this VIP, grouped by application. `address_of` extracts the plain or secure
    /// address.
    pub(super) fn members<'v>(
        &self,
        name: &str,
        apps: &'v OrdMap<AppName, Arc<AppView>>,
        address_of: impl Fn(&Registration) -> Option<&str>,
    ) -> Vec<(&'v AppName, Vec<Registration>)> {
        let Some(entry) = self.0.get(name) else { return Vec::new() };
        let has_name = |registration: &Registration| {
            address_of(registration).is_some_and(|address| vip_names(address).any(|it| it == name))
        };
        let apps = entry.apps.keys().filter_map(|app| apps.get(app));
        apps.map(|app| (app.name(), app.current_matching(has_name))).collect()
    }

    /// The page of the [members](Self::members), cached until one of them changes.
    pub(super) fn page(
        &self,
        name: &str,
        format: WireFormat,
        apps: &OrdMap<AppName, Arc<AppView>>,
        address_of: impl Fn(&Registration) -> Option<&str>,
    ) -> Page {
        let build = || encode(format, &self.members(name, apps, address_of));
        match self.0.get(name) {
            Some(entry) => entry.pages.get_or_init(format, build).clone(),
            None => build(),
        }
    }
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
    fn insert(&mut self, app: &AppName, instances: usize) {
        match self.apps.get_mut(app) {
            Some(count) => *count += instances,
            None => drop(self.apps.insert(app.clone(), instances)),
        }
    }

    fn remove(&mut self, app: &AppName) {
        match self.apps.get_mut(app) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.apps.remove(app)),
        }
    }
}

/// Encodes a single-chunk page. VIP pages overlap too little to benefit from shared chunks.
pub(super) fn encode(format: WireFormat, members: &[(&AppName, Vec<Registration>)]) -> Page {
    let statuses = members.iter().flat_map(|(_, registrations)| registrations).map(|member| member.status);
    let hash = statuses.collect::<StatusCounts>().hashcode();
    let mut body = applications_header(format, VIP_PAGE_VERSION, &hash);
    for (position, (app, registrations)) in members.iter().enumerate() {
        if position > 0 {
            body.extend_from_slice(applications_separator(format));
        }
        application_fragment(format, app, registrations.iter(), &mut body);
    }
    body.extend_from_slice(&applications_trailer(format, VIP_PAGE_VERSION, &hash));
    Page::from_body(format, body)
}

/// Clones the counts but not the cached pages, since a clone is only made to be modified.
impl Clone for VipEntry {
    fn clone(&self) -> Self {
        Self { apps: self.apps.clone(), pages: PerFormat::default() }
    }
}
