//! A message must be enough to act on: it names what has failed and where, and the command that helps.

use rs_registry_core::registry::{OverdueStats, PreservationScope};

use super::fleet::Fleet;
use super::*;

const SPREAD: &[(&str, &str)] = &[("A", "abc"), ("B", "abc"), ("C", "def")];

/// The description and the next step of the first alert of a kind, even if it is inhibited.
fn text(world: &World, kind: &str) -> String {
    let evaluation = world.evaluate();
    let alert = evaluation.all.iter().map(|active| &active.alert).find(|alert| alert.kind.as_str() == kind);
    let alert = alert.unwrap_or_else(|| panic!("no {kind} in {:?}", world.alerts()));
    format!("{} {}", alert.description, alert.next_step)
}

#[test]
fn outage_names_its_hosts_and_leaves_out_earlier_losses() {
    let mut fleet = Fleet::new(&[("A", "abcdef"), ("B", "gh")]);
    fleet.kill("A", "cd");
    fleet.wait(10 * MINUTE);
    fleet.kill("A", "ef");
    fleet.wait(10 * MINUTE);
    fleet.kill("A", "ab");
    fleet.wait(60);
    let overdue = text(&fleet.world, "outage");
    assert!(overdue.starts_with("2 missing heartbeats. Hosts: host-a, host-b. Check"), "{overdue}");
    assert!(overdue.ends_with("`rs-registry get changes A`."), "{overdue}");
    fleet.wait(2 * MINUTE);
    let expired = text(&fleet.world, "outage");
    assert!(expired.contains("Hosts: 10.0.0.97, 10.0.0.98. Start it again"), "{expired}");
    assert!(expired.contains("`rs-registry alert clear A`"), "{expired}");
}

#[test]
fn zone_outage_leaves_out_earlier_losses_and_recovers_by_name() {
    let mut fleet = Fleet::new(&[("A", "abci"), ("B", "abc"), ("C", "def")]);
    fleet.kill("A", "i");
    fleet.wait(10 * MINUTE);
    fleet.kill_hosts("cf");
    fleet.wait(60);
    assert_eq!(
        text(&fleet.world, "zone_outage"),
        "3 missing heartbeats. Hosts: host-c, host-f. Check the zone, and take it out of service until it recovers: \
         `rs-registry drain --match zone=3`."
    );
    fleet.wait(2 * MINUTE);
    assert_eq!(
        text(&fleet.world, "zone_outage"),
        "3 expired in the last hour. Hosts: 10.0.0.102, 10.0.0.99. Check the zone. Callers no longer get its \
         failed instances."
    );
    for (app, id) in [("A", "c"), ("B", "c"), ("C", "f")] {
        fleet.start(app, id);
    }
    fleet.wait(2 * MINUTE);
    assert_eq!(fleet.world.notifications.last().unwrap(), "Resolved critical: Zone 3 has recovered");
}

#[test]
fn host_outage_names_its_applications_and_recovers_by_name() {
    let mut fleet = Fleet::new(SPREAD);
    fleet.kill_hosts("a");
    fleet.wait(60);
    let outage = text(&fleet.world, "host_outage");
    assert!(
        outage.contains("Applications: A, B.") && outage.contains("`rs-registry delete A a`"),
        "{outage}"
    );
    fleet.start("A", "a");
    fleet.start("B", "a");
    fleet.wait(2 * MINUTE);
    assert_eq!(fleet.world.notifications.last().unwrap(), "Resolved warning: Host host-a has recovered");
}

#[test]
fn self_preservation_names_the_zone_and_suggests_a_drain_only_if_all_of_it_is_silent() {
    for (hosts, start, has_drain) in [
        ("cfil", "5 instances in zone 3 stopped renewing together.", true),
        ("fil", "3 instances in zone 3 stopped renewing together.", false),
        ("def", "3 instances stopped renewing together.", false),
        ("", "Instances stopped renewing together.", false),
    ] {
        let mut fleet = Fleet::new(&[("A", "abci"), ("B", "abcl"), ("C", "def")]);
        fleet.kill_hosts(hosts);
        fleet.wait(60);
        // A new leader reports that none of the leases is expiring.
        let stats = OverdueStats { overdue: 0, leases: 6 };
        fleet.world.registry.set_self_preservation(PreservationScope::Cluster, Some(stats), &mut Vec::new());
        let message = text(&fleet.world, "self_preservation");
        assert!(message.starts_with(start), "{message}");
        assert_eq!(message.contains("`rs-registry drain --match zone=3`"), has_drain, "{message}");
    }
}

#[test]
fn zone_counts_include_an_expired_instance_until_it_is_replaced() {
    let mut fleet = Fleet::new(&[("A", "abcdef")]);
    let zones = |fleet: &Fleet| {
        let evaluation = fleet.world.evaluate();
        Vec::from_iter(evaluation.instances.overview.applications[0].zones.values().copied())
    };
    fleet.kill("A", "ab");
    fleet.wait(3 * MINUTE);
    assert_eq!(zones(&fleet), [(1, 2), (1, 2), (2, 2)]);
    assert_eq!(fleet.world.alerts(), ["info degraded A"]);
    fleet.start("A", "gh");
    fleet.wait(MINUTE);
    assert_eq!(zones(&fleet), [(2, 2); 3]);
}

#[test]
fn name_that_a_shell_would_interpret_is_not_part_of_a_command() {
    for id in ["a;reboot", "$(id)", "`id`", "a b", "--help", "é"] {
        let mut world = World::new();
        world.start("A", "a", Status::Up);
        let key = key_of("A", id);
        let instance = Instance { status: Status::Down, ..plain_instance(&key) };
        world.registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        let degraded = text(&world, "degraded");
        assert!(degraded.ends_with("starting with `rs-registry describe A INSTANCE`."), "{degraded}");
    }
}
