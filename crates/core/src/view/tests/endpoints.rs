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
    fn a_view_that_changed_finds_what_a_new_one_finds(
        steps in vec((0..APPS.len(), 0..3_usize, prop::option::of(0..VIPS.len())), 1..20),
    ) {
        let mut view = View::default();
        let mut held: Vec<Sample> = Vec::new();
        for (index, (app, id, vip)) in (1..).zip(steps) {
            let sample = Sample::new(APPS[app], ["1", "2", "3"][id]);
            let former = held.iter().position(|it| it.key() == sample.key()).map(|place| held.remove(place));
            let change = match (vip, former) {
                (Some(vip), _) => {
                    held.push(sample.vip(VIPS[vip]));
                    held[held.len() - 1].put()
                }
                (None, Some(former)) => former.removed(),
                (None, None) => continue,
            };
            view = view.update(&[change], index);
            let new = view_of(&held);
            for name in NAMES {
                let sorted = |view: &View| {
                    let mut found: Vec<u64> = view.callable(name)?.iter().map(|callable| callable.id_hash).collect();
                    found.sort_unstable();
                    Some(found)
                };
                prop_assert_eq!(sorted(&view), sorted(&new), "{}", name);
                prop_assert_eq!(view.has_names_below(name), new.has_names_below(name), "{}", name);
            }
        }
    }
}

#[test]
fn a_name_that_comes_or_goes_leaves_the_index_of_the_others_alone() {
    let (orders, cart) = (Sample::new("ORDERS", "1").vip("shop"), Sample::new("CART", "1").vip("cart"));
    let view = view_of(&[orders]);
    let found = |view: &View| (view.app_names.find("orders").as_ptr(), view.vips.find("shop").as_ptr());
    let more = view.update(&[cart.put()], 2);
    assert_eq!(found(&more), found(&view), "adding a name must not reindex the others");
    assert_eq!(more.app_names.find("cart").len(), 1);
    let less = more.update(&[cart.removed()], 3);
    assert_eq!(found(&less), found(&view), "removing a name must not reindex the others");
    assert!(less.app_names.find("cart").is_empty() && less.vips.find("cart").is_empty());
}
