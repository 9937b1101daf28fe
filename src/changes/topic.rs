//! Subscription topics. A subscriber is not woken for changes on other topics and does not scan them.

use rs_registry_core::registry::{AppName, InstanceKey, Registration, vip_names};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChangeTopic {
    App(AppName),
    /// A lowercase VIP name.
    Vip(Box<str>),
}

impl ChangeTopic {
    pub fn vip(name: &str) -> Self {
        Self::Vip(name.trim().to_lowercase().into())
    }

    /// The topics of a change: the instance's application, and its VIPs before and after.
    pub(super) fn for_change(
        key: &InstanceKey,
        before: Option<&Registration>,
        after: Option<&Registration>,
    ) -> Box<[Self]> {
        let mut topics = vec![Self::App(key.app.clone())];
        for registration in before.into_iter().chain(after) {
            let vips = registration.instance.vips();
            let addresses = [vips.vip_address, vips.secure_vip_address];
            topics.extend(addresses.iter().flatten().flat_map(|address| vip_names(address)).map(Self::vip));
        }
        topics.sort_unstable();
        topics.dedup();
        topics.into()
    }
}
