//! Self-preservation tests in simulated time; see [`Simulation`].

mod world;

use std::ops::Range;

use proptest::collection::vec;
use proptest::prelude::*;
use rs_registry_core::registry::LeaseOwner;
use rs_registry_core::registry::arbitrary::key_of;
use world::{DURATION_MS, HOLD_MS, INTERVAL_MS, SLACK_MS, TICK_MS, World, settings};

use super::*;

const AT_ITS_DURATION: Range<u64> = DURATION_MS..DURATION_MS + SLACK_MS + 1;

#[test]
fn a_small_application_that_crashes_ends_at_its_duration() {
    for size in 1..=5 {
        let mut world = World::new(settings(), &[20, size, 10]);
        world.silence(20..20 + size);
        world.pass(DURATION_MS + INTERVAL_MS);
        world.assert_ended(20..20 + size, AT_ITS_DURATION);
        assert_eq!((world.ended.len(), world.begun), (size, 0));
    }
}

#[test]
fn one_instance_that_crashes_ends_at_its_duration() {
    for size in [2, 6, 7, 100] {
        let mut world = World::new(settings(), &[size]);
        world.silence(0..1);
        world.pass(DURATION_MS + INTERVAL_MS);
        world.assert_ended(0..1, AT_ITS_DURATION);
        assert_eq!((world.ended.len(), world.begun), (1, 0));
    }
}

#[test]
fn a_share_below_the_threshold_ends_at_its_duration() {
    let mut world = World::new(settings(), &[100, 100]);
    world.silence(0..15);
    world.pass(DURATION_MS + INTERVAL_MS);
    world.assert_ended(0..15, AT_ITS_DURATION);
    assert_eq!((world.ended.len(), world.begun), (15, 0));
}

#[test]
fn a_fifth_of_an_application_that_crashes_ends_within_the_longest_hold() {
    let mut world = World::new(settings(), &[20, 200]);
    world.silence(0..4);
    world.pass(DURATION_MS + INTERVAL_MS);
    assert_eq!(world.in_force(), ["application APP-0"]);
    assert!(world.ended.is_empty());
    world.pass(HOLD_MS);
    world.assert_ended(0..4, DURATION_MS + HOLD_MS..DURATION_MS + HOLD_MS + SLACK_MS + 1);
    assert_eq!(world.ended.len(), 4);
    world.pass(TICK_MS);
    assert!(world.in_force().is_empty(), "{:?}", world.in_force());
}

#[test]
fn laptops_that_fall_asleep_together_end_at_their_duration_and_alarm_nobody() {
    let mut world = World::new(settings(), &[10, 10, 20]);
    world.move_to_lane(0..20, "dev", LeaseOwner::Client);
    world.silence(0..20);
    world.pass(DURATION_MS + INTERVAL_MS);
    world.assert_ended(0..20, AT_ITS_DURATION);
    assert_eq!((world.ended.len(), world.begun), (20, 0));
}

#[test]
fn a_cut_between_clients_and_cluster_ends_no_lease_and_self_preservation_ends_with_it() {
    let mut world = World::new(settings(), &[1, 3, 3, 20]);
    world.silence(0..27);
    world.pass(DURATION_MS + HOLD_MS - INTERVAL_MS - TICK_MS);
    assert_eq!(world.in_force(), ["the cluster"]);
    world.silent.clear();
    world.pass(INTERVAL_MS + TICK_MS);
    assert!(world.in_force().is_empty(), "{:?}", world.in_force());
    world.pass(DURATION_MS + HOLD_MS);
    assert!(world.ended.is_empty());
}

#[test]
fn a_replaced_instance_ends_at_its_duration() {
    for sizes in [&[1; 6][..], &[6], &[2, 30]] {
        let old = sizes.iter().sum();
        for started_first in [false, true] {
            let mut world = World::new(settings(), sizes);
            if started_first {
                world.start(sizes);
                world.pass(INTERVAL_MS);
                world.silence(0..old);
            } else {
                world.silence(0..old);
                world.pass(INTERVAL_MS);
                world.start(sizes);
            }
            world.pass(DURATION_MS + INTERVAL_MS);
            world.assert_ended(0..old, AT_ITS_DURATION);
            assert_eq!((world.ended.len(), world.begun), (old, 0), "{sizes:?}, {started_first}");
        }
    }
}

#[test]
fn the_next_leader_recognises_a_deployment_too() {
    let mut world = World::new(settings(), &[6, 6]);
    world.silence(0..12);
    world.pass(INTERVAL_MS);
    world.start(&[6, 6]);
    world.change_leader();
    world.pass(DURATION_MS + SLACK_MS);
    world.assert_ended(0..12, AT_ITS_DURATION);
    assert_eq!((world.ended.len(), world.begun), (12, 0));
}

#[test]
fn held_leases_end_when_all_are_replaced_and_not_before() {
    let mut world = World::new(settings(), &[20, 20]);
    world.silence(0..20);
    world.pass(DURATION_MS + INTERVAL_MS);
    assert_eq!(world.in_force(), ["application APP-0"]);
    world.start(&[10]);
    world.pass(DURATION_MS);
    assert!(world.ended.is_empty(), "the unreplaced half may still be alive behind a partition");
    world.start(&[10]);
    world.pass(SLACK_MS);
    assert_eq!(world.ended.keys().copied().collect::<Vec<_>>(), (0..20).collect::<Vec<_>>());
    assert!(world.in_force().is_empty(), "{:?}", world.in_force());
}

#[test]
fn leases_still_silent_at_the_end_have_a_whole_duration_to_come_back() {
    let mut world = World::new(settings(), &[20, 20]);
    world.silence(0..40);
    world.pass(DURATION_MS + INTERVAL_MS);
    world.silent = (0..2).collect();
    world.pass(INTERVAL_MS);
    assert!(world.in_force().is_empty(), "{:?}", world.in_force());
    world.pass(DURATION_MS - INTERVAL_MS);
    assert!(world.ended.is_empty());
    world.pass(INTERVAL_MS + SLACK_MS);
    assert_eq!(world.ended.keys().collect::<Vec<_>>(), [&0, &1], "unrenewed leases should expire");
}

#[test]
fn switched_off_it_keeps_no_lease_and_ends_what_another_leader_began() {
    let mut world = World::new(settings(), &[10, 10]);
    world.silence(0..20);
    world.pass(DURATION_MS + INTERVAL_MS);
    assert_eq!(world.in_force(), ["the cluster"]);
    world.settings.enabled = false;
    world.change_leader();
    world.pass(TICK_MS);
    assert!(world.in_force().is_empty());
    world.pass(DURATION_MS + SLACK_MS);
    world.assert_ended(0..20, AT_ITS_DURATION);
}

#[test]
fn a_new_leader_continues_until_enough_leases_are_renewed() {
    let mut world = World::new(settings(), &[10, 10]);
    world.silence(0..20);
    world.pass(DURATION_MS + INTERVAL_MS);
    world.change_leader();
    world.pass(DURATION_MS + INTERVAL_MS);
    assert_eq!((world.in_force(), world.begun), (vec!["the cluster".to_owned()], 1), "stays active");
    world.silent.clear();
    world.pass(INTERVAL_MS + TICK_MS);
    assert!(world.in_force().is_empty(), "{:?}", world.in_force());
    assert!(world.ended.is_empty());
}

#[test]
fn changed_numbers_are_proposed_but_not_at_every_check() {
    let mut world = World::new(settings(), &[20, 20]);
    world.silence(0..10);
    world.pass(DURATION_MS);
    let scope = Scope::Application(key_of("APP-0", "x").app);
    let logged = world.self_preservation.in_force[&scope];
    assert_eq!(logged, Silence { silent: 10, leases: 20 });
    world.silence(10..20);
    world.pass(DURATION_MS);
    assert_eq!(world.self_preservation.in_force[&scope], Silence { silent: 20, leases: 20 });
    let decisions = world.self_preservation.decide(&mut world.deadlines, world.now_ms + 1);
    assert_eq!(decisions, Decisions::default());
}

#[test]
fn an_end_that_was_not_written_is_proposed_again_and_no_lease_is_kept_meanwhile() {
    let mut world = World::new(settings(), &[20, 20]);
    world.silence(0..40);
    world.pass(DURATION_MS + INTERVAL_MS);
    assert_eq!(world.in_force(), ["the cluster"]);
    world.silent.clear();
    for place in 0..40 {
        world.renew(place);
    }
    for _ in 0..3 {
        world.now_ms += TICK_MS;
        let decisions = world.self_preservation.decide(&mut world.deadlines, world.now_ms);
        assert_eq!(decisions.end, [(Scope::Cluster, Ended::FewSilent)]);
        assert!(!world.self_preservation.is_active(&Scope::Cluster));
    }
    world.check();
    assert!(world.in_force().is_empty(), "{:?}", world.in_force());
}

#[test]
fn losing_another_site_preserves_its_leases_but_not_those_at_home() {
    let mut world = World::new(settings(), &[4; 6]);
    world.move_to_lane(12..24, "us", LeaseOwner::Peer);
    world.silence(12..24);
    world.silence(0..1);
    world.pass(DURATION_MS + INTERVAL_MS);
    assert_eq!(world.in_force(), ["site us"]);
    world.assert_ended(0..1, AT_ITS_DURATION);
    assert_eq!(world.ended.len(), 1);
    world.silent.clear();
    world.pass(INTERVAL_MS + TICK_MS);
    assert!(world.in_force().is_empty(), "{:?}", world.in_force());
}

#[test]
fn a_large_healthy_site_does_not_mask_a_network_fault_at_home() {
    let mut world = World::new(settings(), &[3, 3, 100]);
    world.move_to_lane(6..106, "us", LeaseOwner::Peer);
    world.silence(0..6);
    world.pass(DURATION_MS + INTERVAL_MS);
    assert_eq!((world.in_force(), world.ended.len()), (vec!["the cluster".to_owned()], 0));
}

#[test]
fn restored_leases_expire_after_one_duration_while_other_clients_get_through() {
    let mut world = World::new(settings(), &[1; 8]);
    world.silence(0..8);
    world.restart_cluster();
    world.start(&[1, 1]);
    world.pass(DURATION_MS + SLACK_MS);
    world.assert_ended(0..8, AT_ITS_DURATION);
    assert_eq!((world.ended.len(), world.begun), (8, 0));
}

#[test]
fn a_restarted_cluster_keeps_its_registry_until_clients_reach_it() {
    let mut world = World::new(settings(), &[10, 10]);
    world.silence(0..20);
    world.restart_cluster();
    world.pass(3 * DURATION_MS);
    assert_eq!((world.in_force(), world.ended.len()), (vec!["the cluster".to_owned()], 0));
    // Half of the clients survived, and each needs up to one interval to renew.
    world.silent = (0..10).collect();
    world.pass(DURATION_MS);
    assert!(world.ended.is_empty(), "{:?}", world.ended);
    world.pass(INTERVAL_MS + SLACK_MS);
    assert_eq!(world.ended.keys().copied().collect::<Vec<_>>(), (0..10).collect::<Vec<_>>());
    assert!(world.in_force().is_empty(), "{:?}", world.in_force());
}

#[test]
fn replication_from_another_site_does_not_prove_that_clients_get_through() {
    let mut world = World::new(settings(), &[10, 10, 10]);
    world.move_to_lane(20..30, "us", LeaseOwner::Peer);
    world.silence(0..20);
    world.restart_cluster();
    world.pass(3 * DURATION_MS);
    assert_eq!((world.in_force(), world.ended.len()), (vec!["the cluster".to_owned()], 0));
}

#[test]
fn a_leader_change_during_a_partial_network_fault_expires_nothing() {
    let mut world = World::new(settings(), &[10, 10]);
    world.silence(5..15);
    world.change_leader();
    world.pass(3 * DURATION_MS);
    assert_eq!((world.in_force(), world.ended.len()), (vec!["the cluster".to_owned()], 0));
}

/// A sequence of partitions: the range of disconnected clients and the duration in milliseconds.
fn cuts() -> impl Strategy<Value = Vec<(Range<usize>, u64)>> {
    let cut = (0..40_usize, 1..40_usize, 1..1_500_000_u64);
    vec(cut.prop_map(|(from, length, ms)| (from..(from + length).min(40), ms)), 1..6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// No lease expires early, and every lease that stays overdue expires within the maximum hold time, after
    /// which self-preservation is inactive.
    #[test]
    fn no_lease_is_held_for_longer_than_the_longest_hold(cuts in cuts(), leader_changes in any::<bool>()) {
        let mut world = World::new(settings(), &[3, 5, 7, 10, 15]);
        let mut grace_ms = 0;
        for (silent, length_ms) in cuts {
            world.silent = silent.collect();
            world.pass(length_ms / TICK_MS * TICK_MS);
            if leader_changes {
                world.change_leader();
                grace_ms = DURATION_MS;
            }
        }
        world.pass(DURATION_MS + HOLD_MS + grace_ms + SLACK_MS + TICK_MS);
        for (place, silent_for_ms) in &world.ended {
            prop_assert!(*silent_for_ms >= DURATION_MS, "{place}: {silent_for_ms}");
            prop_assert!(*silent_for_ms <= DURATION_MS + HOLD_MS + SLACK_MS, "{place}: {silent_for_ms}");
        }
        for place in &world.silent {
            prop_assert!(world.ended.contains_key(place), "lease {place} did not expire");
        }
        prop_assert!(world.in_force().is_empty(), "{:?}", world.in_force());
    }

    /// All clients are partitioned for less than the maximum hold time. Holds for any distribution of
    /// instances across applications, given the minimum registry size.
    #[test]
    fn a_cut_of_all_clients_ends_no_lease(
        sizes in vec(1..8_usize, 2..10),
        length_ms in 1..DURATION_MS + HOLD_MS - INTERVAL_MS,
    ) {
        let all: usize = sizes.iter().sum();
        prop_assume!(all >= 6);
        let mut world = World::new(settings(), &sizes);
        world.silence(0..all);
        world.pass(length_ms / TICK_MS * TICK_MS);
        world.silent.clear();
        world.pass(DURATION_MS + INTERVAL_MS);
        prop_assert!(world.ended.is_empty(), "{:?}", world.ended);
        prop_assert!(world.in_force().is_empty(), "{:?}", world.in_force());
    }
}
