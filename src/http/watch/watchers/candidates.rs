//! Narrows a filter to candidate instances without scanning unrelated applications.

use std::collections::BTreeSet;

use rs_registry_core::registry::{AppName, InstanceKey};
use rs_registry_core::view::{AppView, NamedInstance, View};

use crate::changes::InstanceFilter;

/// Iterates in key order, starting after `after`, over a superset of the instances that match `filter`.
pub(crate) fn candidates<'v>(
    view: &'v View,
    filter: &InstanceFilter,
    after: Option<&InstanceKey>,
) -> Box<dyn Iterator<Item = NamedInstance<'v>> + 'v> {
    let names: BTreeSet<&AppName> = match (filter.apps(), filter.vips()) {
        ([], []) => return Box::new(view.instances_after(after)),
        ([], vips) => vips.iter().flat_map(|vip| view.applications_with_vip(vip)).collect(),
        (apps, _) => apps.iter().collect(),
    };
    let applications: Vec<&AppView> = names.into_iter().filter_map(|name| view.application(name)).collect();
    let after = after.cloned();
    Box::new(applications.into_iter().flat_map(move |application| application.named_after(after.as_ref())))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rs_registry_core::registry::arbitrary::{key_of, plain_instance, plain_registration};
    use rs_registry_core::registry::{Change, ChangeCause, Instance, Origin, Registration};

    use super::*;

    fn put(app: &str, id: &str, vip: &str, secure_vip: &str) -> Change {
        let key = key_of(app, id);
        let (vip_address, secure_vip_address) = (Some(vip.into()), Some(secure_vip.into()));
        let instance = Instance { vip_address, secure_vip_address, ..plain_instance(&key) };
        let registration = Registration { instance: instance.into(), ..plain_registration(&key) };
        let cause = ChangeCause::Registered(Origin::Client);
        Change::Put { key, registration: Arc::new(registration), previous: None, cause }
    }

    #[test]
    fn only_candidate_applications_are_scanned() {
        let changes = [
            put("CART", "1", "Shop, x", ""),
            put("CART", "2", "other", ""),
            put("ORDERS", "1", "orders", "shop"),
            put("ORDERS", "2", "orders", "shop"),
            put("WEB", "1", "shop_2", "web"),
        ];
        let view = View::default().update(&changes, 1);
        let found = |name: &str, value: &str, after: Option<&InstanceKey>| {
            let mut filter = InstanceFilter::default();
            filter.add(name, value).expect("valid filter");
            let found = candidates(&view, &filter, after).map(|(app, id, _)| format!("{app}/{id}"));
            found.collect::<Vec<_>>().join(" ")
        };
        let after = key_of("ORDERS", "1");
        for (name, value, all, rest) in [
            ("vip", "shop", "CART/1 CART/2 ORDERS/1 ORDERS/2", "ORDERS/2"),
            ("vip", "SHOP_2,none", "WEB/1", "WEB/1"),
            ("app", "web,orders,none", "ORDERS/1 ORDERS/2 WEB/1", "ORDERS/2 WEB/1"),
            ("zone", "a", "CART/1 CART/2 ORDERS/1 ORDERS/2 WEB/1", "ORDERS/2 WEB/1"),
        ] {
            assert_eq!(found(name, value, None), all, "{name}={value}");
            assert_eq!(found(name, value, Some(&after)), rest, "{name}={value}");
        }
    }
}
