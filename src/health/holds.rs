//! Explains which leases are held past their expiry, why, and until when.
//!
//! Any node derives this from the replicated state. The times are estimates, because the leader's lease clock decides.

use std::collections::BTreeSet;

use rs_registry_api::instances::{HoldCause, LeaseHold};
use rs_registry_core::registry::{AppName, InstanceKey, PathFaultCause, Registration, Registry};

use super::scan::LeaseClock;

#[derive(Debug, Clone, Copy)]
pub struct HoldEstimator {
    pub clock: LeaseClock,
    /// The limit of self-preservation. Each path fault has its own.
    pub max_hold_ms: u64,
}

impl HoldEstimator {
    /// All held leases, ordered by application and ID. Scans the registry only if something can hold a lease.
    pub fn all(self, registry: &Registry) -> impl Iterator<Item = (InstanceKey, LeaseHold)> {
        let may_hold = !registry.path_faults().is_empty() || registry.self_preservation().next().is_some();
        let applications = may_hold.then(|| registry.applications()).into_iter().flatten();
        applications.flat_map(move |(app, instances)| {
            instances.filter_map(move |(id, registration)| {
                let hold = self.hold(registry, app, registration)?;
                Some((InstanceKey::new(app.clone(), id.clone()), hold))
            })
        })
    }

    pub fn get(self, registry: &Registry, key: &InstanceKey) -> Option<LeaseHold> {
        self.hold(registry, &key.app, registry.get(key)?)
    }

    fn hold(self, registry: &Registry, app: &AppName, registration: &Registration) -> Option<LeaseHold> {
        let lease = &registration.lease;
        let now_ms = self.clock.now_ms;
        let has_lasted = |duration_ms| lease.renewed_ms.saturating_add_unsigned(duration_ms) < now_ms;
        // The stored duration is a lower bound, and needs no decoding.
        if !has_lasted(lease.duration_ms) {
            return None;
        }
        let terms = registration.lease_terms();
        if !has_lasted(terms.effective_ms()) {
            return None;
        }
        let restarted_ms = self.clock.leases_restarted_ms.unwrap_or(now_ms);
        let expiry_ms = lease.renewed_ms.max(restarted_ms).saturating_add_unsigned(terms.effective_ms());

        let faults = registry.path_faults().iter();
        let holds =
            faults.filter(|fault| fault.covers(lease.heartbeat, lease.renewed_ms, terms)).map(|fault| {
                let limit_ms = expiry_ms.saturating_add_unsigned(fault.max_hold_ms);
                let grace_start_ms = fault.ended_ms.map_or(limit_ms, |ended_ms| ended_ms.max(restarted_ms));
                (limit_ms.min(grace_start_ms.saturating_add_unsigned(fault.grace_ms(terms))), &fault.cause)
            });
        if let Some((until_ms, cause)) = holds.max().filter(|(until_ms, _)| *until_ms > now_ms) {
            return Some(LeaseHold { cause: hold_cause(cause), reason: cause.to_string(), until_ms });
        }
        let (scope, _) = registry.self_preservation().find(|(scope, _)| scope.contains(app, registration))?;
        Some(LeaseHold {
            cause: HoldCause::SelfPreservation,
            reason: format!("self-preservation in {scope}"),
            until_ms: expiry_ms.saturating_add_unsigned(self.max_hold_ms),
        })
    }
}

/// The overdue instances whose heartbeats a path fault may be blocking. They belong to that node's or issuer's alert.
pub(super) fn on_broken_paths(registry: &Registry, now_ms: i64) -> BTreeSet<InstanceKey> {
    let faults = registry.path_faults();
    let mut keys = BTreeSet::new();
    if faults.is_empty() {
        return keys;
    }
    for (app, instances) in registry.applications() {
        for (id, registration) in instances.filter(|(_, registration)| registration.lease.is_overdue()) {
            let lease = &registration.lease;
            let terms = registration.lease_terms();
            let is_covered = faults.iter().any(|fault| {
                let grace_end_ms =
                    fault.ended_ms.unwrap_or(now_ms).saturating_add_unsigned(fault.grace_ms(terms));
                now_ms < grace_end_ms && fault.covers(lease.heartbeat, lease.renewed_ms, terms)
            });
            if is_covered {
                keys.insert(InstanceKey::new(app.clone(), id.clone()));
            }
        }
    }
    keys
}

fn hold_cause(cause: &PathFaultCause) -> HoldCause {
    match cause {
        PathFaultCause::NodeUnreachable(_) => HoldCause::NodeUnreachable,
        PathFaultCause::NodeOverloaded(_) => HoldCause::NodeOverloaded,
        PathFaultCause::IssuerUnreachable(_) => HoldCause::IssuerUnreachable,
    }
}
