//! Deadlines of a default client, whose lease lasts 90 s. All times are in seconds.

use super::*;
use crate::registry::{Heartbeat, HeartbeatKind, IssuerId, LogTime, PathFaultCause};

const POLICY: ExpiryPolicy = ExpiryPolicy {
    double_leases: false,
    self_preservation_limit_ms: 600_000,
    floor_limit_ms: 1_800_000,
    keeps_last_instance: true,
};
const FROZEN: PathFaultCause = PathFaultCause::NodeUnreachable(2);

fn lease(node_id: u64, renewed_secs: i64) -> LeaseFacts<LogTime> {
    let renewed = LogTime(renewed_secs * 1000);
    let heartbeat = Heartbeat {
        at_ms: renewed.0,
        node_id,
        issuer: None,
        kind: HeartbeatKind::Renewal,
        is_overdue: false,
        has_timed_out: false,
    };
    LeaseFacts {
        started: renewed,
        terms: LeaseTerms::from_secs(30, 90),
        heartbeat: Some(heartbeat),
        renewed,
        up_since: LogTime(0),
        is_up: true,
        has_renewed: true,
        has_returned: false,
        predates_gap: false,
    }
}

/// A fault that starts at 100 s.
fn fault(cause: PathFaultCause, ended_secs: Option<i64>) -> [TimedFault<LogTime>; 1] {
    let ended_ms = ended_secs.map(|secs| secs * 1000);
    let fault = PathFault { cause, worked_ms: 0..100_000, since_ms: 100_000, ended_ms, max_hold_ms: 600_000 };
    [TimedFault { fault, ended: ended_ms.map(LogTime) }]
}

fn deadline_secs(lease: LeaseFacts<LogTime>, faults: &[TimedFault<LogTime>]) -> i64 {
    POLICY.deadline(&lease, HoldConditions { faults, ..HoldConditions::default() }).at.0 / 1000
}

fn preserved_secs(lease: LeaseFacts<LogTime>, preservation: PreservationState<LogTime>) -> i64 {
    POLICY.deadline(&lease, HoldConditions { preservation, ..HoldConditions::default() }).at.0 / 1000
}

#[test]
fn fault_holds_the_leases_on_its_path_that_had_not_lapsed() {
    let mut frozen = fault(FROZEN, None);
    assert_eq!(deadline_secs(lease(2, 11), &frozen), 11 + 90 + 600);
    assert_eq!(deadline_secs(lease(1, 41), &frozen), 41 + 90, "another node");
    assert_eq!(deadline_secs(lease(2, 10), &frozen), 10 + 90, "overdue by an interval");
    frozen[0].fault.worked_ms.start = 50_000;
    assert_eq!(deadline_secs(lease(2, 0), &frozen), 90 + 600, "could not renew earlier");

    let unknown_path = LeaseFacts { heartbeat: None, ..lease(2, 99) };
    assert_eq!(deadline_secs(unknown_path, &frozen), 99 + 90);
    assert_eq!(deadline_secs(unknown_path, &fault(PathFaultCause::NodeOverloaded(2), None)), 99 + 90 + 600);
}

#[test]
fn issuer_fault_holds_only_its_own_tokens() {
    let outage = fault(PathFaultCause::IssuerUnreachable("https://sso".into()), None);
    for (issuer, expected) in [(None, 180), (Some("https://other"), 180), (Some("https://sso"), 780)] {
        let mut lease = lease(2, 90);
        lease.heartbeat.as_mut().unwrap().issuer = issuer.map(IssuerId::of);
        assert_eq!(deadline_secs(lease, &outage), expected, "{issuer:?}");
    }
}

#[test]
fn grace_after_a_fault_covers_the_backoff_within_the_limit() {
    assert_eq!(deadline_secs(lease(2, 90), &fault(FROZEN, Some(200))), 200 + 90 + 100);
    assert_eq!(deadline_secs(lease(2, 900), &fault(FROZEN, Some(900))), 900 + 90 + 300);
    assert_eq!(deadline_secs(lease(2, 90), &fault(FROZEN, Some(700))), 90 + 90 + 600);
    let overload = fault(PathFaultCause::NodeOverloaded(2), Some(200));
    assert_eq!(deadline_secs(lease(2, 204), &overload), 204 + 90, "renewed after the fault");
}

#[test]
fn later_fault_continues_a_hold_until_the_client_has_had_its_chance() {
    let [first] = fault(FROZEN, Some(200));
    let then_at = |since_secs: i64| {
        let since_ms = since_secs * 1000;
        let fault = PathFault { worked_ms: 0..since_ms, since_ms, ended_ms: None, ..first.fault.clone() };
        [first.clone(), TimedFault { fault, ended: None }]
    };
    assert_eq!(deadline_secs(lease(2, 90), &then_at(389)), 90 + 90 + 600);
    assert_eq!(deadline_secs(lease(2, 90), &then_at(390)), 200 + 90 + 100, "lapsed after the backoff");
    assert_eq!(deadline_secs(lease(2, 10), &then_at(210)), 10 + 90, "lapsed before the first fault");
    assert_eq!(floor_secs(lease(1, 90), &then_at(389), 0, 1), 90 + 90 + 1800);
}

#[test]
fn self_preservation_grants_one_more_lifetime_to_the_leases_that_it_held() {
    use PreservationState::*;
    assert_eq!(preserved_secs(lease(1, 0), Inactive), 90);
    assert_eq!(preserved_secs(lease(1, 0), Active), 690);
    assert_eq!(preserved_secs(lease(1, 0), Ended(LogTime(89_000))), 90);
    assert_eq!(preserved_secs(lease(1, 0), Ended(LogTime(200_000))), 290);
    assert_eq!(preserved_secs(lease(1, 0), Ended(LogTime(680_000))), 690);
}

#[test]
fn late_heartbeat_does_not_end_a_hold_during_the_backoff() {
    let frozen = fault(FROZEN, Some(700));
    assert_eq!(deadline_secs(lease(2, 820), &frozen), 700 + 90 + 300);
    assert_eq!(deadline_secs(lease(2, 821), &frozen), 821 + 90);
    assert_eq!(deadline_secs(lease(2, 111), &fault(FROZEN, Some(105))), 111 + 90, "a brief fault");
}

fn floor_secs(lease: LeaseFacts<LogTime>, faults: &[TimedFault<LogTime>], healthy: u32, up: u32) -> i64 {
    let application = Some(ApplicationHealth { up, healthy });
    POLICY.deadline(&lease, HoldConditions { faults, application, ..HoldConditions::default() }).at.0 / 1000
}

#[test]
fn floor_holds_a_lease_on_any_node_while_fewer_than_half_are_healthy() {
    let frozen = fault(FROZEN, None);
    for (healthy, up, expected) in [(0, 1, 2090), (1, 2, 290), (1, 3, 2090), (2, 3, 290), (5, 10, 290)] {
        assert_eq!(floor_secs(lease(1, 200), &frozen, healthy, up), expected, "{healthy} of {up}");
    }
    assert_eq!(floor_secs(lease(1, 200), &fault(FROZEN, Some(700)), 0, 1), 700 + 90 + 300);

    let new = LeaseFacts { has_renewed: false, ..lease(1, 200) };
    assert_eq!(floor_secs(new, &frozen, 0, 3), 2090);
    assert_eq!(floor_secs(new, &frozen, 1, 3), 290, "a crash loop");
}

#[test]
fn floor_needs_an_unreachable_node_that_can_explain_the_silence() {
    let frozen = fault(FROZEN, None);
    assert_eq!(floor_secs(lease(1, 200), &[], 0, 1), 290);
    assert_eq!(floor_secs(lease(1, 200), &fault(PathFaultCause::NodeOverloaded(2), None), 0, 1), 290);
    assert_eq!(floor_secs(lease(1, 10), &frozen, 0, 1), 100, "overdue by an interval");
    assert_eq!(floor_secs(LeaseFacts { is_up: false, ..lease(1, 200) }, &frozen, 0, 1), 290);
}

#[test]
fn self_preservation_holds_only_instances_that_are_up_and_have_renewed() {
    assert_eq!(preserved_secs(LeaseFacts { is_up: false, ..lease(1, 0) }, PreservationState::Active), 90);
    assert_eq!(
        preserved_secs(LeaseFacts { has_renewed: false, ..lease(1, 0) }, PreservationState::Active),
        90
    );
}

#[test]
fn double_leases_applies_after_the_first_renewal() {
    let policy = ExpiryPolicy { double_leases: true, ..POLICY };
    for (interval, duration, has_renewed, expected_ms) in
        [(30, 90, true, 180_000), (30, 90, false, 90_000), (5, 5, true, 10_000)]
    {
        let lease =
            LeaseFacts { terms: LeaseTerms::from_secs(interval, duration), has_renewed, ..lease(1, 0) };
        assert_eq!(policy.deadline(&lease, HoldConditions::default()).at, LogTime(expected_ms));
    }
}

#[test]
fn gap_holds_only_an_application_below_the_floor() {
    let gap = fault(PathFaultCause::Gap, Some(400));
    let restarted = LeaseFacts { started: LogTime(400_000), ..lease(1, 90) };
    assert_eq!(floor_secs(restarted, &gap, 1, 3), 400 + 90 + 300);
    assert_eq!(floor_secs(restarted, &gap, 2, 3), 400 + 90);
}

#[test]
fn floor_ends_one_interval_after_half_have_returned() {
    let gap = fault(PathFaultCause::Gap, Some(400));
    for (faults, returned_secs, expected) in
        [(&gap[..], 600, 633), (&gap, 780, 790), (&gap, 100, 180), (&[], 600, 180)]
    {
        let conditions = HoldConditions {
            faults,
            application: Some(ApplicationHealth { up: 3, healthy: 2 }),
            last_return: Some(LogTime(returned_secs * 1000)),
            ..HoldConditions::default()
        };
        assert_eq!(POLICY.deadline(&lease(1, 90), conditions).at.0 / 1000, expected);
    }
}

#[test]
fn self_preservation_ignores_a_lease_that_a_gap_has_outlasted() {
    for (case, cause, ended_secs, renewed_secs, hold_secs) in [
        ("a long gap", PathFaultCause::Gap, 191, 90, 0),
        ("a brief gap", PathFaultCause::Gap, 190, 90, 600),
        ("renewed as it ended", PathFaultCause::Gap, 400, 399, 600),
        ("the outage of one node", FROZEN, 400, 90, 600),
    ] {
        let mut lease = lease(1, renewed_secs);
        lease.record_gaps(&fault(cause, Some(ended_secs)));
        assert_eq!(preserved_secs(lease, PreservationState::Active), renewed_secs + 90 + hold_secs, "{case}");
    }
}

#[test]
fn accepting_port_holds_a_lease_on_any_node_only_during_a_fault_of_the_registry() {
    let issuer = PathFaultCause::IssuerUnreachable("https://sso".into());
    for (case, faults, renewed_secs, expected) in [
        ("an outage", &fault(FROZEN, None)[..], 90, 780),
        ("an overload", &fault(PathFaultCause::NodeOverloaded(2), None), 90, 780),
        ("the backoff after a gap", &fault(PathFaultCause::Gap, Some(200)), 90, 390),
        ("lapsed before the fault", &fault(FROZEN, None), 10, 100),
        ("renewed after the fault", &fault(FROZEN, Some(110)), 200, 290),
        ("another client's issuer", &fault(issuer, None), 90, 180),
        ("no fault", &[], 90, 180),
    ] {
        let conditions = HoldConditions { faults, port: PortStatus::Accepting, ..HoldConditions::default() };
        assert_eq!(POLICY.deadline(&lease(1, renewed_secs), conditions).at.0 / 1000, expected, "{case}");
    }
}

#[test]
fn only_its_own_path_holds_a_marked_instance() {
    let frozen = fault(FROZEN, None);
    let conditions = HoldConditions {
        faults: &frozen,
        preservation: PreservationState::Active,
        application: Some(ApplicationHealth::DOWN),
        ..HoldConditions::default()
    };
    for (node_id, is_up, hold_secs) in [(1, false, 0), (2, false, 600), (1, true, 1800)] {
        let lease = LeaseFacts { is_up, ..lease(node_id, 90) };
        assert_eq!(POLICY.deadline(&lease, conditions).at.0 / 1000, 180 + hold_secs, "{node_id}, {is_up}");
    }
}

#[test]
fn repeated_brief_pauses_do_not_chain_into_a_long_hold() {
    for (pause_secs, is_held) in [(2, false), (35, true)] {
        let pauses = (0..10).map(|round| {
            let since_ms = 100_000 + round * 60_000;
            let ended_ms = since_ms + pause_secs * 1000;
            let fault = PathFault {
                cause: FROZEN,
                worked_ms: 0..since_ms,
                since_ms,
                ended_ms: Some(ended_ms),
                max_hold_ms: 600_000,
            };
            TimedFault { fault, ended: Some(LogTime(ended_ms)) }
        });
        let faults: Vec<_> = pauses.collect();
        let conditions = HoldConditions { faults: &faults, ..HoldConditions::default() };
        let deadline_secs = POLICY.deadline(&lease(2, 90), conditions).at.0 / 1000;
        assert_eq!(deadline_secs > 300, is_held, "{pause_secs} s: {deadline_secs}");
    }
}
