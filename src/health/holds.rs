//! Explains which leases are held past their expiry, why, and until when.
//!
//! Any node derives this from the replicated state. The times are estimates, because the leader's lease clock decides.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_api::instances::{HoldCause, LeaseHold};
use rs_registry_core::registry::{
    AppName, DeadlineReason, HoldConditions, InstanceKey, LeaseFacts, LogTime, PathFaultCause,
    PreservationScope, PreservationState, Registration, Registry, TimedFault, Timestamp,
};

use super::scan::{HealthClock, ScannedInstance};

/// The conditions of all holds at one instant. Cheap to create, because it copies no leases.
#[derive(Debug, Clone, Default)]
pub struct HoldEstimator {
    clock: HealthClock,
    faults: Vec<TimedFault<LogTime>>,
    scopes: BTreeMap<PreservationScope, PreservationState<LogTime>>,
}

impl HoldEstimator {
    pub fn new(registry: &Registry, clock: HealthClock) -> Self {
        let faults = registry.path_faults().iter().map(|fault| TimedFault {
            fault: fault.clone(),
            ended: fault.ended_ms.map(|ended_ms| clock.restarted(ended_ms)),
        });
        let mut scopes = BTreeMap::new();
        for (scope, ended) in registry.preservation_ends() {
            if ended.plus_ms(clock.policy.self_preservation_limit_ms) > LogTime(clock.now_ms) {
                scopes.insert(scope.clone(), PreservationState::Ended(*ended));
            }
        }
        scopes.extend(
            registry.self_preservation().map(|(scope, _)| (scope.clone(), PreservationState::Active)),
        );
        Self { clock, faults: faults.collect(), scopes }
    }

    /// All held leases, ordered by application and ID. Scans the registry only if something can hold a lease.
    pub fn all(self, registry: &Registry) -> impl Iterator<Item = (InstanceKey, LeaseHold)> {
        let may_hold = !self.faults.is_empty() || !self.scopes.is_empty();
        let applications = may_hold.then(|| registry.applications()).into_iter().flatten();
        let instances =
            applications.flat_map(|(app, instances)| instances.map(move |instance| (app, instance)));
        instances.filter_map(move |(app, (id, registration))| {
            let hold = self.hold(app, registration)?;
            Some((InstanceKey::new(app.clone(), id.clone()), hold))
        })
    }

    pub fn get(&self, registry: &Registry, key: &InstanceKey) -> Option<LeaseHold> {
        self.hold(&key.app, registry.get(key)?)
    }

    /// The leases that self-preservation holds in an active scope.
    pub fn preserved(&self, registry: &Registry, scope: &PreservationScope) -> Vec<InstanceKey> {
        let mut keys = Vec::new();
        for (app, instances) in registry.applications() {
            if scope.application().is_some_and(|own| own != app) {
                continue;
            }
            for (id, registration) in instances {
                if self.past_expiry(registration).is_some() && scope.contains(app, registration) {
                    keys.push(InstanceKey::new(app.clone(), id.clone()));
                }
            }
        }
        keys
    }

    /// When self-preservation releases an instance, if it holds it or is about to.
    pub(super) fn preserved_until(&self, scanned: &ScannedInstance<'_>) -> Option<LogTime> {
        let (preservation, _) = self.preservation(scanned.app, scanned.registration())?;
        // A view's registration does not reflect renewals.
        let lease = LeaseFacts {
            started: self.clock.restarted(scanned.instance.renewed_ms()),
            ..self.facts(scanned.registration())
        };
        let deadline =
            self.clock.policy.deadline(&lease, HoldConditions { preservation, ..HoldConditions::default() });
        (deadline.reason == DeadlineReason::SelfPreservation).then_some(deadline.at)
    }

    /// The overdue instances whose heartbeats a path fault may be blocking. They belong to that node's or issuer's alert.
    pub(super) fn on_broken_paths(&self, registry: &Registry) -> BTreeSet<InstanceKey> {
        let mut keys = BTreeSet::new();
        let faults = &self.faults;
        if faults.is_empty() {
            return keys;
        }
        let conditions = HoldConditions { faults, ..HoldConditions::default() };
        for (app, instances) in registry.applications() {
            for (id, registration) in instances.filter(|(_, registration)| registration.lease.is_overdue()) {
                let deadline = self.clock.policy.deadline(&self.facts(registration), conditions);
                if deadline.reason != DeadlineReason::Expiry && deadline.at > self.now() {
                    keys.insert(InstanceKey::new(app.clone(), id.clone()));
                }
            }
        }
        keys
    }

    fn hold(&self, app: &AppName, registration: &Registration) -> Option<LeaseHold> {
        let lease = self.past_expiry(registration)?;
        let (preservation, scope) = self.preservation(app, registration).unzip();
        let conditions =
            HoldConditions { faults: &self.faults, preservation: preservation.unwrap_or_default() };
        let deadline = self.clock.policy.deadline(&lease, conditions);
        let (cause, reason) = match deadline.reason {
            DeadlineReason::Expiry => return None,
            DeadlineReason::BrokenPath(fault) => (hold_cause(&fault.cause), fault.cause.to_string()),
            DeadlineReason::SelfPreservation => {
                (HoldCause::SelfPreservation, format!("self-preservation in {}", scope?))
            }
        };
        (deadline.at > self.now()).then_some(LeaseHold { cause, reason, until_ms: deadline.at.0 })
    }

    /// The state and the scope that hold a lease for longest. Of equal ones, the wider scope is named.
    fn preservation(
        &self,
        app: &AppName,
        registration: &Registration,
    ) -> Option<(PreservationState<LogTime>, PreservationScope)> {
        if self.scopes.is_empty() {
            return None;
        }
        let scopes =
            [PreservationScope::Application(app.clone()), PreservationScope::enclosing(app, registration)?];
        let states = scopes.into_iter().filter_map(|scope| Some((*self.scopes.get(&scope)?, scope)));
        states.max_by_key(|(state, _)| *state)
    }

    /// Returns the lease if its last renewal is older than its lifetime.
    fn past_expiry(&self, registration: &Registration) -> Option<LeaseFacts<LogTime>> {
        let renewed = LogTime(registration.lease.renewed_ms);
        // The stored duration is a lower bound, and needs no decoding.
        if renewed.plus_ms(registration.lease.duration_ms) >= self.now() {
            return None;
        }
        let lease = self.facts(registration);
        (renewed.plus_ms(lease.terms.effective_ms()) < self.now()).then_some(lease)
    }

    fn facts(&self, registration: &Registration) -> LeaseFacts<LogTime> {
        let lease = &registration.lease;
        let terms = registration.lease_terms();
        LeaseFacts {
            started: self.clock.restarted(lease.renewed_ms),
            terms,
            heartbeat: lease.heartbeat,
            renewed: LogTime(lease.renewed_ms),
        }
    }

    fn now(&self) -> LogTime {
        LogTime(self.clock.now_ms)
    }
}

fn hold_cause(cause: &PathFaultCause) -> HoldCause {
    match cause {
        PathFaultCause::NodeUnreachable(_) => HoldCause::NodeUnreachable,
        PathFaultCause::NodeOverloaded(_) => HoldCause::NodeOverloaded,
        PathFaultCause::IssuerUnreachable(_) => HoldCause::IssuerUnreachable,
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::{key_of, plain_instance};
    use rs_registry_core::registry::{Origin, OverdueStats};

    use super::*;

    #[test]
    fn grace_after_self_preservation_is_listed_as_a_hold() {
        let mut registry = Registry::default();
        let changes = &mut Vec::new();
        let key = key_of("ORDERS", "o-1");
        registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, changes);
        registry.advance_time(100_000, changes);
        for (stats, until_ms) in [(Some(OverdueStats { overdue: 6, leases: 6 }), 690_000), (None, 190_000)] {
            registry.set_self_preservation(PreservationScope::Cluster, stats, changes);
            let estimator = HoldEstimator::new(&registry, HealthClock::new(110_000, Some(0)));
            let holds: Vec<_> =
                estimator.all(&registry).map(|(_, hold)| (hold.cause, hold.until_ms)).collect();
            assert_eq!(holds, [(HoldCause::SelfPreservation, until_ms)]);
        }
    }
}
