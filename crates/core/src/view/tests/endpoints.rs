//! Tests endpoint lookup by normalized name.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const APPS: [&str; 3] = ["ORDERS", "MY_CART", "SHOP.CART"];
const VIPS: [&str; 4] = ["Orders", "web, my-cart", "a.shop", ""];
const NAMES: [&str; 8] = ["orders", "my-cart", "shop.cart", "web", "a.shop", "shop", "cart", ""];

proptest! {
    /// The name index is carried over between views, so it must track added and removed names.
    #[test]
    fn updated_view_resolves_names_like_a_fresh_one(
        steps in vec((0..APPS.len(), 0..3_usize, prop::option::of(0..VIPS.len())), 1..20),
    ) {
        let mut view = View::default();
        let mut registered: Vec<TestInstance> = Vec::new();
        for (index, (app, id, vip)) in (1..).zip(steps) {
            let sample = TestInstance::new(APPS[app], ["1", "2", "3"][id]);
            let previous = registered.iter().position(|it| it.key() == sample.key()).map(|position| registered.remove(position));
            let change = match (vip, previous) {
                (Some(vip), _) => {
                    registered.push(sample.vip(VIPS[vip]));
                    registered[registered.len() - 1].put()
                }
                (None, Some(previous)) => previous.removed(),
                (None, None) => continue,
            };
            view = view.update(&[change], index);
            let new = view_of(&registered);
            for name in NAMES {
                let sorted = |view: &View| {
                    let mut hashes: Vec<u64> = view.routable(name)?.iter().map(|routable| routable.id_hash).collect();
                    hashes.sort_unstable();
                    Some(hashes)
                };
                prop_assert_eq!(sorted(&view), sorted(&new), "{}", name);
                prop_assert_eq!(view.has_subdomains(name), new.has_subdomains(name), "{}", name);
            }
        }
    }
}

#[test]
fn adding_or_removing_a_name_keeps_other_index_entries_shared() {
    let (orders, cart) =
        (TestInstance::new("ORDERS", "1").vip("shop"), TestInstance::new("CART", "1").vip("cart"));
    let view = view_of(&[orders]);
    let entry_ptrs = |view: &View| (view.app_names.find("orders").as_ptr(), view.vips.find("shop").as_ptr());
    let more = view.update(&[cart.put()], 2);
    assert_eq!(entry_ptrs(&more), entry_ptrs(&view), "adding a name must not reindex the others");
    assert_eq!(more.app_names.find("cart").len(), 1);
    let less = more.update(&[cart.removed()], 3);
    assert_eq!(entry_ptrs(&less), entry_ptrs(&view), "removing a name must not reindex the others");
    assert!(less.app_names.find("cart").is_empty() && less.vips.find("cart").is_empty());
}
