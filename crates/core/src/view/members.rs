//! Resolves a service name to instances: by application name first, then by VIP address.

use std::sync::Arc;

use super::application::AppView;
use super::{View, normalized};
use crate::registry::{Registration, vip_names};

/// The non-empty set of instances that a service name resolves to.
#[derive(Debug, Clone)]
pub struct ServiceMembers<'v> {
    /// Sorted by name.
    applications: Vec<&'v AppView>,
    /// Restricts the set to instances with this VIP address.
    vip: Option<&'v str>,
}

impl View {
    /// Resolves `name` as an application, falling back to a VIP address. Case-insensitive.
    pub fn members(&self, name: &str) -> Option<ServiceMembers<'_>> {
        if let Some(application) = self.application_ignoring_case(name) {
            return Some(ServiceMembers { applications: vec![application], vip: None });
        }
        let candidates = self.vips.find(&normalized(name));
        let is_exact_match = |vip: &&Arc<str>| ***vip == *name;
        let matches_ignoring_case = |vip: &&Arc<str>| vip.to_lowercase() == name.to_lowercase();
        let vip = candidates
            .iter()
            .find(is_exact_match)
            .or_else(|| candidates.iter().find(matches_ignoring_case))?;
        let applications = self.vips.apps(vip).filter_map(|name| self.apps.get(name)).map(Arc::as_ref);
        Some(ServiceMembers { applications: applications.collect(), vip: Some(vip) })
    }

    /// Application names are stored in uppercase.
    fn application_ignoring_case(&self, name: &str) -> Option<&AppView> {
        self.application(name).or_else(|| self.application(name.to_uppercase().as_str()))
    }
}

impl<'v> ServiceMembers<'v> {
    /// The VIP address that the name resolved to, or `None` if it is an application name.
    pub fn vip(&self) -> Option<&'v str> {
        self.vip
    }

    /// The applications that contain the instances, sorted by name.
    pub fn applications(&self) -> impl Iterator<Item = &'v AppView> {
        self.applications.iter().copied()
    }

    /// A version hash that changes whenever one of the instances does.
    pub fn fingerprint(&self) -> u64 {
        let mix = |fingerprint: u64, index| fingerprint.wrapping_mul(0x0100_0000_01b3).wrapping_add(index);
        self.applications.iter().map(|application| application.changed_at()).fold(0, mix)
    }

    /// The registrations, sorted by application and ID.
    pub fn registrations(&self) -> impl Iterator<Item = &'v Registration> {
        let vip = self.vip;
        let has_vip = move |registration: &&Registration| {
            vip.is_none_or(|vip| {
                let address = registration.instance.vips().vip_address;
                address.is_some_and(|address| vip_names(&address).any(|name| name == vip))
            })
        };
        let instances = self.applications.clone().into_iter().flat_map(AppView::instances);
        instances.map(|(_, instance)| instance.registration()).filter(has_vip)
    }
}
