//! Self-preservation tests in simulated time; see [`Simulation`].

mod simulation;

use std::ops::Range;

use proptest::collection::vec;
use proptest::prelude::*;
use rs_registry_core::registry::{LeaseOwner, LogTime, PortStatus, ProbeResults};
use rs_registry_testkit::arbitrary::key_of;
use rs_registry_testkit::search_size;
use simulation::{DURATION_MS, HOLD_MS, INTERVAL_MS, SLACK_MS, Simulation, TICK_MS, settings};

use super::*;

const ON_TIME: Range<u64> = DURATION_MS..DURATION_MS + SLACK_MS + 1;

#[test]
fn crashed_small_application_expires_on_time() {
    for size in 1..=5 {
        let mut sim = Simulation::new(settings(), &[20, size, 10]);
        sim.disconnect(20..20 + size);
        sim.advance(DURATION_MS + INTERVAL_MS);
        sim.assert_expired(20..20 + size, ON_TIME);
        assert_eq!((sim.expired.len(), sim.activations), (size, 0));
    }
}

#[test]
fn single_crashed_instance_expires_on_time() {
    for size in [2, 6, 7, 100] {
        let mut sim = Simulation::new(settings(), &[size]);
        sim.disconnect(0..1);
        sim.advance(DURATION_MS + INTERVAL_MS);
        sim.assert_expired(0..1, ON_TIME);
        assert_eq!((sim.expired.len(), sim.activations), (1, 0));
    }
}

#[test]
fn leases_expire_on_time_below_the_threshold() {
    let mut sim = Simulation::new(settings(), &[100, 100]);
    sim.disconnect(0..15);
    sim.advance(DURATION_MS + INTERVAL_MS);
    sim.assert_expired(0..15, ON_TIME);
    assert_eq!((sim.expired.len(), sim.activations), (15, 0));
}

#[test]
fn crashed_instances_expire_on_time_while_half_of_their_application_is_healthy() {
    for (size, crashed) in [(6, 2), (6, 3), (20, 4), (20, 10)] {
        let mut sim = Simulation::new(settings(), &[size, 200]);
        sim.disconnect(0..crashed);
        sim.advance(DURATION_MS + INTERVAL_MS);
        sim.assert_expired(0..crashed, ON_TIME);
        assert_eq!((sim.expired.len(), sim.activations), (crashed, 0), "{crashed} of {size}");
    }
}

#[test]
fn preserved_application_expires_after_max_hold() {
    for crashed in [11, 20] {
        let mut sim = Simulation::new(settings(), &[20, 200]);
        sim.disconnect(0..crashed);
        sim.advance(DURATION_MS + INTERVAL_MS);
        assert_eq!(sim.active_scopes(), ["application APP-0"]);
        sim.advance(HOLD_MS - 2 * INTERVAL_MS);
        assert!(sim.expired.is_empty());
        sim.advance(2 * INTERVAL_MS);
        sim.assert_expired(0..crashed, DURATION_MS + HOLD_MS..DURATION_MS + HOLD_MS + SLACK_MS + 1);
        assert_eq!(sim.expired.len(), crashed);
        sim.advance(TICK_MS);
        assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
    }
}

#[test]
fn application_leaves_self_preservation_once_half_is_healthy() {
    let mut sim = Simulation::new(settings(), &[20, 200]);
    sim.disconnect(0..20);
    sim.advance(DURATION_MS + INTERVAL_MS);
    sim.disconnected = (0..11).collect();
    sim.change_leader();
    sim.advance(2 * DURATION_MS);
    assert_eq!((sim.active_scopes(), sim.expired.len()), (vec!["application APP-0".to_owned()], 0));
    sim.disconnected = (0..10).collect();
    sim.advance(INTERVAL_MS + DURATION_MS + SLACK_MS);
    assert_eq!((sim.active_scopes().len(), sim.expired.len()), (0, 10));
}

/// With a lease of two intervals, only half of the instances are overdue when the first one expires.
#[test]
fn whole_application_with_short_leases_is_held() {
    for size in 6..=12 {
        for cut_off_ms in (0..INTERVAL_MS).step_by(2500) {
            let mut sim = Simulation::new(settings(), &[size]);
            sim.set_duration(INTERVAL_MS);
            sim.advance(INTERVAL_MS + cut_off_ms);
            sim.disconnect(0..size);
            sim.advance(2 * DURATION_MS);
            assert!(sim.expired.is_empty(), "{size} instances, cut off at {cut_off_ms}: {:?}", sim.expired);
        }
    }
}

#[test]
fn cluster_keeps_its_threshold_although_each_application_is_healthy() {
    let mut sim = Simulation::new(settings(), &[6; 3]);
    for first in [0, 6, 12] {
        sim.disconnect(first..first + 2);
    }
    sim.advance(2 * DURATION_MS);
    assert_eq!((sim.active_scopes(), sim.expired.len()), (vec!["the cluster".to_owned()], 0));
}

#[test]
fn developer_lane_leases_do_not_trigger_self_preservation() {
    let mut sim = Simulation::new(settings(), &[10, 10, 20]);
    sim.move_to_lane(0..20, "dev", LeaseOwner::Client);
    sim.disconnect(0..20);
    sim.advance(DURATION_MS + INTERVAL_MS);
    sim.assert_expired(0..20, ON_TIME);
    assert_eq!((sim.expired.len(), sim.activations), (20, 0));
}

#[test]
fn partition_expires_no_leases_and_healing_deactivates_self_preservation() {
    let mut sim = Simulation::new(settings(), &[1, 3, 3, 20]);
    sim.disconnect(0..27);
    sim.advance(DURATION_MS + HOLD_MS - INTERVAL_MS - TICK_MS);
    assert_eq!(sim.active_scopes(), ["the cluster"]);
    sim.disconnected.clear();
    sim.advance(INTERVAL_MS + TICK_MS);
    assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
    sim.advance(DURATION_MS + HOLD_MS);
    assert!(sim.expired.is_empty());
}

#[test]
fn replaced_instance_expires_on_time() {
    for sizes in [&[1; 6][..], &[6], &[2, 30]] {
        let old = sizes.iter().sum();
        for started_first in [false, true] {
            let mut sim = Simulation::new(settings(), sizes);
            if started_first {
                sim.start(sizes);
                sim.advance(INTERVAL_MS);
                sim.disconnect(0..old);
            } else {
                sim.disconnect(0..old);
                sim.advance(INTERVAL_MS);
                sim.start(sizes);
            }
            sim.advance(DURATION_MS + INTERVAL_MS);
            sim.assert_expired(0..old, ON_TIME);
            assert_eq!((sim.expired.len(), sim.activations), (old, 0), "{sizes:?}, {started_first}");
        }
    }
}

#[test]
fn new_leader_also_detects_a_deployment() {
    let mut sim = Simulation::new(settings(), &[6, 6]);
    sim.disconnect(0..12);
    sim.advance(INTERVAL_MS);
    sim.start(&[6, 6]);
    sim.change_leader();
    sim.advance(DURATION_MS + SLACK_MS);
    sim.assert_expired(0..12, ON_TIME);
    assert_eq!((sim.expired.len(), sim.activations), (12, 0));
}

#[test]
fn held_leases_expire_immediately_once_all_are_replaced() {
    let mut sim = Simulation::new(settings(), &[20, 20]);
    sim.disconnect(0..20);
    sim.advance(DURATION_MS + INTERVAL_MS);
    assert_eq!(sim.active_scopes(), ["application APP-0"]);
    sim.start(&[9]);
    sim.advance(2 * DURATION_MS);
    assert!(sim.expired.is_empty(), "the unreplaced majority may still be alive behind a partition");
    sim.start(&[11]);
    sim.advance(SLACK_MS);
    assert_eq!(sim.expired.keys().copied().collect::<Vec<_>>(), (0..20).collect::<Vec<_>>());
    assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
}

#[test]
fn overdue_leases_get_a_full_duration_after_deactivation() {
    let mut sim = Simulation::new(settings(), &[20, 20]);
    sim.disconnect(0..40);
    sim.advance(DURATION_MS + INTERVAL_MS);
    sim.disconnected = (0..2).collect();
    sim.advance(INTERVAL_MS);
    assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
    sim.advance(DURATION_MS - INTERVAL_MS);
    assert!(sim.expired.is_empty());
    sim.advance(INTERVAL_MS + SLACK_MS);
    assert_eq!(sim.expired.keys().collect::<Vec<_>>(), [&0, &1], "unrenewed leases should expire");
}

#[test]
fn leader_with_self_preservation_disabled_deactivates_it_and_holds_no_leases() {
    let mut sim = Simulation::new(settings(), &[10, 10]);
    sim.disconnect(0..20);
    sim.advance(DURATION_MS + INTERVAL_MS);
    assert_eq!(sim.active_scopes(), ["the cluster"]);
    sim.settings.enabled = false;
    sim.change_leader();
    sim.advance(TICK_MS);
    assert!(sim.active_scopes().is_empty());
    sim.advance(DURATION_MS + SLACK_MS);
    sim.assert_expired(0..20, ON_TIME);
}

#[test]
fn stays_active_under_new_leader_until_enough_leases_are_renewed() {
    let mut sim = Simulation::new(settings(), &[10, 10]);
    sim.disconnect(0..20);
    sim.advance(DURATION_MS + INTERVAL_MS);
    sim.change_leader();
    sim.advance(DURATION_MS + INTERVAL_MS);
    assert_eq!((sim.active_scopes(), sim.activations), (vec!["the cluster".to_owned()], 1), "stays active");
    sim.disconnected.clear();
    sim.advance(INTERVAL_MS + TICK_MS);
    assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
    assert!(sim.expired.is_empty());
}

#[test]
fn overdue_count_updates_are_rate_limited() {
    let mut sim = Simulation::new(settings(), &[20, 20]);
    sim.disconnect(0..12);
    sim.advance(DURATION_MS);
    let scope = PreservationScope::Application(key_of("APP-0", "x").app);
    let committed = sim.self_preservation.active[&scope];
    assert_eq!(committed, OverdueStats { overdue: 12, leases: 20 });
    sim.disconnect(12..20);
    sim.advance(DURATION_MS);
    assert_eq!(sim.self_preservation.active[&scope], OverdueStats { overdue: 20, leases: 20 });
    let decisions = sim.self_preservation.decide(&mut sim.deadlines, LeaseTime(sim.now_ms + 1));
    assert_eq!(decisions, LessorDecisions::default());
}

#[test]
fn uncommitted_deactivation_is_retried_and_holds_no_leases() {
    let mut sim = Simulation::new(settings(), &[20, 20]);
    sim.disconnect(0..40);
    sim.advance(DURATION_MS + INTERVAL_MS);
    assert_eq!(sim.active_scopes(), ["the cluster"]);
    sim.disconnected.clear();
    for index in 0..40 {
        sim.renew(index);
    }
    for _ in 0..3 {
        sim.now_ms += TICK_MS;
        let decisions = sim.self_preservation.decide(&mut sim.deadlines, LeaseTime(sim.now_ms));
        assert_eq!(decisions.deactivate, [(PreservationScope::Cluster, DeactivationReason::BelowThreshold)]);
        assert!(!sim.self_preservation.is_active(&PreservationScope::Cluster));
    }
    sim.check();
    assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
}

#[test]
fn losing_a_remote_site_holds_its_leases_but_not_local_ones() {
    let mut sim = Simulation::new(settings(), &[4; 6]);
    sim.move_to_lane(12..24, "us", LeaseOwner::Peer);
    sim.disconnect(12..24);
    sim.disconnect(0..1);
    sim.advance(DURATION_MS + INTERVAL_MS);
    assert_eq!(sim.active_scopes(), ["site us"]);
    sim.assert_expired(0..1, ON_TIME);
    assert_eq!(sim.expired.len(), 1);
    sim.disconnected.clear();
    sim.advance(INTERVAL_MS + TICK_MS);
    assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
}

#[test]
fn large_healthy_site_does_not_mask_a_local_network_fault() {
    let mut sim = Simulation::new(settings(), &[3, 3, 100]);
    sim.move_to_lane(6..106, "us", LeaseOwner::Peer);
    sim.disconnect(0..6);
    sim.advance(DURATION_MS + INTERVAL_MS);
    assert_eq!((sim.active_scopes(), sim.expired.len()), (vec!["the cluster".to_owned()], 0));
}

#[test]
fn after_a_gap_only_the_floor_holds_and_only_for_the_backoff() {
    let mut sim = Simulation::new(settings(), &[1, 1, 10, 10]);
    sim.disconnect(0..17);
    sim.restart_cluster();
    sim.start(&[1, 1]);
    let backoff_end_ms = DURATION_MS + simulation::GAP_MS;
    sim.advance(backoff_end_ms + SLACK_MS);
    sim.assert_expired(0..2, ON_TIME);
    sim.assert_expired(2..12, backoff_end_ms..backoff_end_ms + SLACK_MS);
    sim.assert_expired(12..17, ON_TIME);
    assert_eq!((sim.expired.len(), sim.activations), (17, 0));
}

#[test]
fn clients_that_return_first_after_a_gap_do_not_evict_the_others() {
    let mut sim = Simulation::new(settings(), &[10]);
    sim.disconnect(0..10);
    sim.restart_cluster();
    sim.advance(DURATION_MS + INTERVAL_MS);
    sim.disconnected = [0].into();
    sim.advance(2 * INTERVAL_MS);
    assert_eq!(Vec::from_iter(sim.expired.keys()), [&0]);
}

#[test]
fn leader_change_during_partial_network_fault_expires_nothing() {
    let mut sim = Simulation::new(settings(), &[10, 10]);
    sim.disconnect(5..15);
    sim.change_leader();
    sim.advance(3 * DURATION_MS);
    assert_eq!((sim.active_scopes(), sim.expired.len()), (vec!["the cluster".to_owned()], 0));
}

#[test]
fn floor_holds_only_applications_below_it_and_only_up_to_its_limit() {
    let mut sim = Simulation::new(settings(), &[1, 1, 2, 40]);
    sim.freeze_unused_node();
    sim.disconnect(0..3);
    sim.advance(2 * DURATION_MS);
    sim.assert_expired(2..3, ON_TIME);
    assert_eq!(sim.expired.len(), 1);

    sim.start(&[1]);
    sim.advance(1000 + SLACK_MS);
    assert!(sim.expired.contains_key(&0), "a replacement lifts the application to the floor");
    sim.advance(3 * HOLD_MS);
    let limit_ms = DURATION_MS + 3 * HOLD_MS;
    sim.assert_expired(1..2, limit_ms..limit_ms + SLACK_MS);
}

/// Only the instance with this ID refuses probes.
#[derive(Debug)]
struct RefusingPort(&'static str);

impl ProbeResults for RefusingPort {
    fn port(&self, key: &InstanceKey, _: LogTime) -> PortStatus {
        if key.id.as_str() == self.0 { PortStatus::Unknown } else { PortStatus::Accepting }
    }
}

#[test]
fn last_instance_stays_for_three_minutes_unless_it_refuses_or_another_is_up() {
    let mut sim = Simulation::new(settings(), &[1, 1, 1, 1, 2, 60]);
    sim.deadlines.probes = Some(std::sync::Arc::new(RefusingPort("id-2")));
    sim.take_out_of_service(3..4);
    sim.disconnect(0..5);
    sim.advance(DURATION_MS + INTERVAL_MS);
    sim.assert_expired(2..5, ON_TIME);
    assert_eq!(sim.expired.len(), 3);

    sim.start(&[1]);
    sim.advance(1000 + SLACK_MS);
    assert!(sim.expired.contains_key(&0) && !sim.expired.contains_key(&1));
    sim.advance(DURATION_MS);
    sim.assert_expired(1..2, 180_000..180_000 + SLACK_MS);
}

/// Makes the leader miss its checks until `early_ms` before the limit of the only lease's hold.
fn assert_expires_at_limit(mut sim: Simulation, limit_ms: u64, early_ms: u64) {
    sim.renew(0);
    sim.disconnect(0..1);
    sim.now_ms += limit_ms - early_ms;
    sim.check();
    sim.advance(INTERVAL_MS);
    sim.assert_expired(0..1, limit_ms..limit_ms + SLACK_MS);
}

#[test]
fn check_just_before_the_limit_does_not_extend_the_floor() {
    for early_ms in [1, 250, 999, 1001] {
        let mut sim = Simulation::new(settings(), &[1]);
        sim.freeze_unused_node();
        assert_expires_at_limit(sim, DURATION_MS + 3 * HOLD_MS, early_ms);
    }
}

#[test]
fn check_just_before_the_limit_does_not_extend_the_last_instance() {
    for early_ms in [1, 250, 999, 1001] {
        let mut sim = Simulation::new(settings(), &[1]);
        sim.deadlines.probes = Some(std::sync::Arc::new(RefusingPort("")));
        assert_expires_at_limit(sim, 180_000, early_ms);
    }
}

#[test]
fn one_of_the_instances_that_expire_together_stays() {
    let mut sim = Simulation::new(settings(), &[3]);
    sim.deadlines.probes = Some(std::sync::Arc::new(RefusingPort("")));
    sim.disconnect(0..3);
    sim.change_leader();
    sim.advance(DURATION_MS + INTERVAL_MS);
    assert_eq!(sim.expired.len(), 2);
}

#[test]
fn floor_does_not_count_replaced_instances() {
    for is_in_lane in [false, true] {
        for (new, expired) in [(1, 0), (2, 3), (3, 3)] {
            let mut sim = Simulation::new(settings(), &[3]);
            sim.freeze_unused_node();
            sim.start(&[new]);
            if is_in_lane {
                sim.move_to_lane(0..3 + new, "dev", LeaseOwner::Client);
            }
            sim.disconnect(0..3);
            sim.advance(2 * DURATION_MS);
            assert_eq!(sim.expired.len(), expired, "{new} new instances, in a lane: {is_in_lane}");
            sim.assert_expired(0..expired, ON_TIME);
        }
    }
}

#[test]
fn instances_that_never_renewed_or_are_out_of_service_are_neither_counted_nor_held() {
    for exempt in [Simulation::register_only, Simulation::take_out_of_service] {
        let mut sim = Simulation::new(settings(), &[20]);
        exempt(&mut sim, 0..10);
        sim.disconnect(0..11);
        sim.advance(DURATION_MS + INTERVAL_MS);
        sim.assert_expired(0..11, ON_TIME);
        assert_eq!(sim.activations, 0);
    }
}

#[test]
fn held_lease_expires_when_it_is_taken_out_of_service() {
    let mut sim = Simulation::new(settings(), &[20]);
    sim.disconnect(0..15);
    sim.advance(2 * DURATION_MS);
    sim.take_out_of_service(0..1);
    sim.advance(SLACK_MS);
    assert_eq!(sim.expired.keys().collect::<Vec<_>>(), [&0]);
}

#[test]
fn lease_that_is_renewed_after_a_stop_is_preserved_again() {
    let mut sim = Simulation::new(settings(), &[10, 10]);
    sim.restart_cluster();
    sim.advance(INTERVAL_MS);
    sim.disconnect(0..20);
    sim.advance(2 * DURATION_MS);
    assert!(sim.expired.is_empty(), "{:?}", sim.expired);
}

#[test]
fn new_instance_is_a_replacement_before_its_first_renewal() {
    let mut sim = Simulation::new(settings(), &[6]);
    sim.disconnect(0..6);
    sim.advance(INTERVAL_MS);
    sim.start(&[6]);
    sim.register_only(6..12);
    sim.advance(DURATION_MS);
    sim.assert_expired(0..6, ON_TIME);
}

/// A sequence of partitions: the range of disconnected clients and the duration in milliseconds.
fn partitions() -> impl Strategy<Value = Vec<(Range<usize>, u64)>> {
    let partition = (0..40_usize, 1..40_usize, 1..1_500_000_u64);
    vec(partition.prop_map(|(from, length, ms)| (from..(from + length).min(40), ms)), 1..6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(15, 60)))]

    /// No lease expires early, and every lease that stays overdue expires within the maximum hold time, after
    /// which self-preservation is inactive.
    #[test]
    fn no_lease_is_held_beyond_max_hold(partitions in partitions(), leader_changes in any::<bool>()) {
        let mut sim = Simulation::new(settings(), &[3, 5, 7, 10, 15]);
        let mut grace_ms = 0;
        for (disconnected, length_ms) in partitions {
            sim.disconnected = disconnected.collect();
            sim.advance(length_ms / TICK_MS * TICK_MS);
            if leader_changes {
                sim.change_leader();
                grace_ms = DURATION_MS;
            }
        }
        sim.advance(DURATION_MS + HOLD_MS + grace_ms + SLACK_MS + TICK_MS);
        for (index, unrenewed_for_ms) in &sim.expired {
            prop_assert!(*unrenewed_for_ms >= DURATION_MS, "{index}: {unrenewed_for_ms}");
            prop_assert!(*unrenewed_for_ms <= DURATION_MS + HOLD_MS + SLACK_MS, "{index}: {unrenewed_for_ms}");
        }
        for index in &sim.disconnected {
            prop_assert!(sim.expired.contains_key(index), "lease {index} did not expire");
        }
        prop_assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
    }

    /// All clients are partitioned for less than the maximum hold time. Holds for any distribution of
    /// instances across applications, given the minimum registry size.
    #[test]
    fn full_partition_expires_no_leases(
        sizes in vec(1..8_usize, 2..10),
        length_ms in 1..DURATION_MS + HOLD_MS - INTERVAL_MS,
    ) {
        let all: usize = sizes.iter().sum();
        prop_assume!(all >= 6);
        let mut sim = Simulation::new(settings(), &sizes);
        sim.disconnect(0..all);
        sim.advance(length_ms / TICK_MS * TICK_MS);
        sim.disconnected.clear();
        sim.advance(DURATION_MS + INTERVAL_MS);
        prop_assert!(sim.expired.is_empty(), "{:?}", sim.expired);
        prop_assert!(sim.active_scopes().is_empty(), "{:?}", sim.active_scopes());
    }
}
