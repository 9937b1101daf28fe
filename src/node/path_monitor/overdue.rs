//! Decides which leases a new fault must not hold, because they were overdue before it began.
//!
//! The log's overdue marks decide that, so the result survives a leader change. But a lease is also marked during a
//! fault, and a mark has no time. A fault therefore records a **cutoff**: it holds no lease that was due to become
//! overdue by then.
//!
//! An election delays the mark of a long lease more than that of a short one, so shorter leases can have later cutoffs.

use std::collections::BTreeMap;
use std::ops::Range;

use rs_registry_core::registry::{LaterCutoff, LeaseFacts, LeaseProfile, LogTime, Registry, Timestamp};

use crate::alerting::MAX_TOLERATED_STALL_MS;

/// The leases that would need more get the earliest cutoff, which may hold them.
const MAX_LATER_CUTOFFS: usize = 16;

/// The default excludes no lease.
#[derive(Debug, Default)]
pub(super) struct Cutoffs {
    pub earliest_ms: i64,
    pub later: Vec<LaterCutoff>,
}

impl Cutoffs {
    /// `limits_ms` has the latest safe cutoff for the leases of each length.
    fn within(worked_until_ms: i64, limits_ms: BTreeMap<u64, i64>) -> Self {
        let mut cutoff_ms = worked_until_ms;
        let mut later = Vec::new();
        for (overdue_after_ms, limit_ms) in limits_ms {
            if limit_ms < cutoff_ms {
                later.push(LaterCutoff { shorter_than_ms: overdue_after_ms, cutoff_ms });
                cutoff_ms = limit_ms;
            }
        }
        later.truncate(MAX_LATER_CUTOFFS);
        Self { earliest_ms: cutoff_ms.max(0), later }
    }
}

/// The latest cutoffs that exclude only marked leases, for a path that worked until `worked_until_ms`. Renewals were
/// last blocked during `stall_ms`.
pub(super) fn cutoffs(registry: &Registry, worked_until_ms: i64, stall_ms: &Range<i64>) -> Cutoffs {
    #[cfg(feature = "injected-bugs")]
    if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::HoldsOverdueLeases) {
        return Cutoffs::default();
    }
    let mut limits_ms = BTreeMap::new();
    for (app, instances) in registry.applications() {
        for (_, registration) in instances {
            let lease = &registration.lease;
            // A lower bound that needs no decoding.
            if lease.heartbeat_ms().saturating_add_unsigned(lease.duration_ms / 2) > worked_until_ms {
                continue;
            }
            let facts = LeaseFacts::new(lease, LeaseProfile::of(app, registration), false, ());
            let silent_since = facts.silent_since();
            let due = silent_since.plus_ms(facts.terms.overdue_after_ms());
            // A brief stall does not postpone the mark, but it may have delayed the client's next attempt.
            let was_stalled = silent_since.0 < stall_ms.end && stall_ms.start < due.0;
            let retried_by = if was_stalled { due.plus_ms(MAX_TOLERATED_STALL_MS) } else { due };
            let was_overdue = lease.has_timed_out() && retried_by <= LogTime(worked_until_ms);
            if !was_overdue {
                let limit_ms = limits_ms.entry(facts.terms.overdue_after_ms()).or_insert(i64::MAX);
                *limit_ms = (due.0 - 1).min(*limit_ms);
            }
        }
    }
    let cutoffs = Cutoffs::within(worked_until_ms, limits_ms);
    tracing::debug!(
        worked_until_ms,
        ?stall_ms,
        cutoff_ms = cutoffs.earliest_ms,
        "chose the cutoff of a new fault"
    );
    cutoffs
}

#[cfg(test)]
mod tests {
    use rs_registry_core::cluster::StorageFormat;
    use rs_registry_core::command::Command;
    use rs_registry_core::registry::Origin;
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    /// Default leases, each with the second of its last heartbeat and whether it is marked as overdue.
    fn registry(leases: &[(i64, bool)]) -> Registry {
        let mut registry = Registry::default();
        let changes = &mut Vec::new();
        Command::RaiseFormat { to: StorageFormat::HEARTBEATS }.apply(&mut registry, changes);
        for (heartbeat_secs, is_marked) in leases {
            let key = key_of("ORDERS", &heartbeat_secs.to_string());
            registry.advance_time(heartbeat_secs * 1000, changes);
            registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, changes);
            if *is_marked {
                registry.mark_overdue(&[(key, heartbeat_secs * 1000)], changes);
            }
        }
        registry
    }

    #[test]
    fn unmarked_lease_does_not_limit_the_cutoff_of_shorter_ones() {
        let cutoffs = Cutoffs::within(100, BTreeMap::from([(2, 101), (4, 90), (6, 95), (10, 50)]));
        let later: Vec<_> =
            cutoffs.later.iter().map(|later| (later.shorter_than_ms, later.cutoff_ms)).collect();
        assert_eq!(later, [(4, 100), (10, 90)]);
        assert_eq!(cutoffs.earliest_ms, 50);

        let many = Cutoffs::within(100, (1..).zip((1..100).rev()).collect());
        assert_eq!(many.later.len(), MAX_LATER_CUTOFFS);
        assert_eq!(many.earliest_ms, 1);
    }

    #[test]
    fn cutoff_excludes_the_marked_leases_and_no_other() {
        for (case, leases, stall_ms, expected_ms) in [
            ("no stall", &[(10, true), (90, false)][..], 0..0, 100_000),
            ("a stall after the mark", &[(10, true), (90, false)], 95_000..97_000, 100_000),
            ("an election has delayed a mark", &[(10, true), (30, false)], 0..0, 89_999),
            ("a stall long before", &[(10, true)], 39_000..41_000, 100_000),
            ("a stall may have delayed a heartbeat", &[(10, true), (38, true)], 67_000..69_000, 97_999),
        ] {
            assert_eq!(cutoffs(&registry(leases), 100_000, &stall_ms).earliest_ms, expected_ms, "{case}");
        }
    }
}
