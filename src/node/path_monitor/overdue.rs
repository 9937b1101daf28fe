//! Decides which leases a new fault must not hold, because they were overdue before it began.
//!
//! The log's overdue marks decide that, so the result survives a leader change. But a lease is also marked during a
//! fault, and a mark has no time. A fault therefore records a **cutoff**: it holds no lease that was due to become
//! overdue by then.

use std::ops::Range;

use rs_registry_core::registry::{LeaseFacts, LeaseProfile, LogTime, Registry, Timestamp};

use crate::alerting::MAX_TOLERATED_STALL_MS;

/// The latest cutoff that excludes only marked leases, for a path that worked until `worked_until_ms`. Renewals were
/// last blocked during `stall_ms`.
pub(super) fn cutoff_ms(registry: &Registry, worked_until_ms: i64, stall_ms: &Range<i64>) -> i64 {
    #[cfg(feature = "injected-bugs")]
    if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::HoldsOverdueLeases) {
        return 0;
    }
    let mut cutoff_ms = worked_until_ms;
    for (app, instances) in registry.applications() {
        for (_, registration) in instances {
            let lease = &registration.lease;
            // A lower bound that needs no decoding.
            if lease.heartbeat_ms().saturating_add_unsigned(lease.duration_ms / 2) > cutoff_ms {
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
                cutoff_ms = cutoff_ms.min(due.0 - 1);
            }
        }
    }
    tracing::debug!(worked_until_ms, ?stall_ms, cutoff_ms, "chose the cutoff of a new fault");
    cutoff_ms.max(0)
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
    fn cutoff_excludes_the_marked_leases_and_no_other() {
        for (case, leases, stall_ms, expected_ms) in [
            ("no stall", &[(10, true), (90, false)][..], 0..0, 100_000),
            ("a stall after the mark", &[(10, true), (90, false)], 95_000..97_000, 100_000),
            ("an election has delayed a mark", &[(10, true), (30, false)], 0..0, 89_999),
            ("a stall long before", &[(10, true)], 39_000..41_000, 100_000),
            ("a stall may have delayed a heartbeat", &[(10, true), (38, true)], 67_000..69_000, 97_999),
        ] {
            assert_eq!(cutoff_ms(&registry(leases), 100_000, &stall_ms), expected_ms, "{case}");
        }
    }
}
