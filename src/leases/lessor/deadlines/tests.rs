//! Tests of lease deadlines, driven by explicit timestamps.

use rs_registry_core::registry::{AppName, InstanceId};

use super::*;

fn key(id: &str) -> InstanceKey {
    InstanceKey::new(AppName::parse("app").unwrap(), InstanceId::parse(id).unwrap())
}

fn lease(duration_ms: u64, renew_seq: u64) -> Lease {
    Lease { duration_ms, renew_seq, ..Lease::default() }
}

fn deadlines() -> Deadlines {
    let policy = ExpiryPolicy {
        double_leases: false,
        self_preservation_limit_ms: 600_000,
        floor_limit_ms: 1_800_000,
        keeps_last_instance: true,
    };
    Deadlines::new(policy, Duration::from_millis(100), Duration::from_secs(30))
}

fn due(deadlines: &mut Deadlines, now_ms: u64) -> Vec<(InstanceKey, u64)> {
    deadlines.take_expired(LeaseTime(now_ms)).into_iter().map(|due| (due.key, due.renew_seq)).collect()
}

#[test]
fn lease_expires_within_one_bucket_of_its_deadline_and_never_early() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(1000, 1), LeaseDiscovery::Renewed, LeaseTime(50));
    assert!(due(&mut deadlines, 1049).is_empty());
    assert_eq!(due(&mut deadlines, 1100), [(key("a"), 1)]);
}

#[test]
fn renewal_extends_the_deadline() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(1000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    deadlines.renew(&key("a"), &lease(1000, 2), LeaseDiscovery::Renewed, LeaseTime(900));
    assert!(due(&mut deadlines, 1800).is_empty());
    assert_eq!(due(&mut deadlines, 1900), [(key("a"), 2)]);
}

#[test]
fn shorter_duration_takes_effect_immediately() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(90_000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    deadlines.renew(&key("a"), &lease(1000, 2), LeaseDiscovery::Renewed, LeaseTime(0));
    assert_eq!(due(&mut deadlines, 1000), [(key("a"), 2)]);
    assert_eq!(due(&mut deadlines, 90_000), [(key("a"), 2)], "should be retried exactly once");
}

#[test]
fn uncommitted_expiration_is_retried() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(1000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    assert_eq!(due(&mut deadlines, 1000).len(), 1);
    assert!(due(&mut deadlines, 1900).is_empty());
    assert_eq!(due(&mut deadlines, 2000), [(key("a"), 1)]);
}

#[test]
fn removed_lease_is_not_reported() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(1000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    deadlines.remove(&key("a"));
    assert!(due(&mut deadlines, 10_000).is_empty());
}

#[test]
fn reregistered_key_is_reported_once() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(1000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    deadlines.remove(&key("a"));
    deadlines.renew(&key("a"), &lease(1000, 2), LeaseDiscovery::Renewed, LeaseTime(0));
    assert_eq!(due(&mut deadlines, 1000), [(key("a"), 2)]);
}

fn expiring_count(deadlines: &Deadlines) -> u32 {
    deadlines.counts().get(&PreservationScope::Cluster).expiring
}

#[test]
fn lease_is_expiring_from_start_of_window_until_renewed() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(90_000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    deadlines.renew(&key("b"), &lease(600_000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    due(&mut deadlines, 59_900);
    assert_eq!(expiring_count(&deadlines), 0);
    due(&mut deadlines, 60_000);
    assert_eq!(expiring_count(&deadlines), 1);
    deadlines.renew(&key("a"), &lease(90_000, 2), LeaseDiscovery::Renewed, LeaseTime(60_050));
    assert_eq!(expiring_count(&deadlines), 0);
    due(&mut deadlines, 570_000);
    assert_eq!(expiring_count(&deadlines), 2);
    deadlines.remove(&key("b"));
    assert_eq!(expiring_count(&deadlines), 1);
}

#[test]
fn short_lease_is_expiring_after_two_thirds_of_its_duration() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(3_000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    due(&mut deadlines, 1_900);
    assert_eq!(expiring_count(&deadlines), 0);
    due(&mut deadlines, 2_000);
    assert_eq!(expiring_count(&deadlines), 1);
}

#[test]
fn held_lease_is_not_reported_until_hold_expires() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(1_000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    assert_eq!(due(&mut deadlines, 1_000), [(key("a"), 1)]);
    deadlines.hold(&key("a"), LeaseTime(200_000));
    assert!(due(&mut deadlines, 199_900).is_empty());
    let due = deadlines.take_expired(LeaseTime(200_000));
    assert_eq!(
        due,
        [ExpiredLease {
            key: key("a"),
            renew_seq: 1,
            expiry: LeaseTime(1_000),
            preserved_until: LeaseTime(601_000),
            exemption: None
        }]
    );
}

#[test]
fn renewal_releases_a_hold() {
    let mut deadlines = deadlines();
    deadlines.renew(&key("a"), &lease(1_000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    due(&mut deadlines, 1_000);
    deadlines.hold(&key("a"), LeaseTime(200_000));
    deadlines.renew(&key("a"), &lease(1_000, 2), LeaseDiscovery::Renewed, LeaseTime(5_000));
    assert_eq!(expiring_count(&deadlines), 0);
    assert_eq!(due(&mut deadlines, 6_000), [(key("a"), 2)]);
    deadlines.release(&PreservationScope::Cluster, |_| false, PreservationState::Inactive);
    assert!(due(&mut deadlines, 6_900).is_empty(), "the renewal should have released the hold");
}

#[test]
fn short_lease_extension_applies_to_later_renewals() {
    let mut deadlines = deadlines();
    let profile = LeaseProfile { interval_ms: 5_000, ..LeaseProfile::default() };
    deadlines.put(&key("a"), &lease(5_000, 1), profile, LeaseDiscovery::Renewed, LeaseTime(0));
    assert!(due(&mut deadlines, 5_300).is_empty());
    deadlines.renew(&key("a"), &lease(5_000, 2), LeaseDiscovery::Renewed, LeaseTime(5_300));
    due(&mut deadlines, 12_700);
    assert_eq!(expiring_count(&deadlines), 0, "the heartbeat is less than half an interval late");
    assert!(due(&mut deadlines, 15_200).is_empty());
    assert_eq!(due(&mut deadlines, 15_300), [(key("a"), 2)]);
}

#[test]
fn released_lease_is_due_after_one_more_duration() {
    let mut deadlines = deadlines();
    for id in ["a", "b"] {
        deadlines.renew(&key(id), &lease(1_000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    }
    due(&mut deadlines, 1_000);
    deadlines.hold(&key("a"), LeaseTime(200_000));
    deadlines.hold(&key("b"), LeaseTime(200_000));
    let other = PreservationScope::Application(AppName::parse("other").unwrap());
    deadlines.release(&other, |_| false, PreservationState::Inactive);
    deadlines.release(
        &PreservationScope::Cluster,
        |scope| scope.application().is_some(),
        PreservationState::Inactive,
    );
    assert!(due(&mut deadlines, 2_000).is_empty());
    deadlines.release(&PreservationScope::Cluster, |_| false, PreservationState::Ended(LeaseTime(2_000)));
    assert!(due(&mut deadlines, 2_900).is_empty());
    assert_eq!(due(&mut deadlines, 3_000).len(), 2);
}

#[test]
fn backlog_is_reported_when_batch_ends_on_a_bucket_boundary() {
    let mut deadlines = deadlines();
    for index in 0..MAX_EXPIRED_PER_BATCH {
        deadlines.renew(&key(&index.to_string()), &lease(1000, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    }
    deadlines.renew(&key("later"), &lease(1100, 1), LeaseDiscovery::Renewed, LeaseTime(0));
    // Each lease is checked once when it becomes expiring.
    assert!((0..1000).step_by(100).all(|now_ms| due(&mut deadlines, now_ms).is_empty()));
    assert_eq!(due(&mut deadlines, 1100).len(), MAX_EXPIRED_PER_BATCH, "exactly the first bucket");
    assert!(deadlines.has_backlog(LeaseTime(1100)));
    assert_eq!(due(&mut deadlines, 1100), [(key("later"), 1)]);
    assert!(!deadlines.has_backlog(LeaseTime(1100)));
}
