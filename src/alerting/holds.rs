//! Explains which leases are held past their expiry, why, and until when.
//!
//! Any node derives this from the replicated state. The times are estimates, because the leader's lease clock decides.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::Arc;

use rs_registry_api::instances::{HoldCause, LeaseHold, LeaseRemoval};
use rs_registry_core::registry::{
    AppName, ApplicationHealth, DeadlineReason, ExpiryPolicy, HealthContribution, HealthCounter,
    HoldConditions, InstanceId, InstanceKey, LeaseFacts, LeaseProfile, Liveness, LogTime, PathFaultCause,
    PortStatus, PreservationScope, PreservationState, ProbeResults, Registration, Registry, ScopeCounts,
    SelfPreservationSettings, Status, TimedFault, Timestamp,
};

use super::scan::ScannedInstance;
use crate::leases::probes::SharedTargets;
use crate::leases::timeline::HealthClock;

/// The time that the leader may take to remove an instance that nothing holds.
const MAX_REMOVAL_LAG_MS: u64 = 2000;

/// An overdue instance whose client may hang on an unreachable node, or back off after a gap.
#[derive(Debug, Clone, Copy)]
pub(super) struct TrappedClient {
    /// `None` after a gap.
    pub node_id: Option<u64>,
    /// One interval has passed since its expiry, so neither a retry nor the node's restart has freed it.
    pub is_lasting: bool,
}

/// The conditions of all holds at one instant. Cheap to create, because it copies no leases.
#[derive(Debug, Clone, Default)]
pub(crate) struct HoldEstimator {
    clock: HealthClock,
    faults: Vec<TimedFault<LogTime>>,
    scopes: BTreeMap<PreservationScope, PreservationState<LogTime>>,
    probes: Option<Arc<SharedTargets>>,
    /// Filled on demand.
    applications: BTreeMap<AppName, ApplicationSize>,
}

#[derive(Debug, Clone, Copy)]
struct ApplicationSize {
    health: ApplicationHealth,
    routable: u32,
    replaced: u32,
}

impl HoldEstimator {
    pub(crate) fn new(registry: &Registry, clock: HealthClock) -> Self {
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
        Self { clock, faults: faults.collect(), scopes, probes: None, applications: BTreeMap::new() }
    }

    /// Adds this node's probe results, which stand in for the leader's.
    pub(crate) fn with_probes(self, probes: Option<Arc<SharedTargets>>) -> Self {
        Self { probes, ..self }
    }

    /// All held leases, ordered by application and ID. Scans an application only if something can hold a lease.
    pub(crate) fn all(mut self, registry: &Registry) -> impl Iterator<Item = (InstanceKey, LeaseHold)> {
        let may_hold = !self.faults.is_empty() || !self.scopes.is_empty();
        let keeps_last_instance = self.clock.policy.keeps_last_instance;
        let histories = &registry.stored_health().applications;
        let applications = registry.applications().filter(move |(app, _)| {
            may_hold || (keeps_last_instance && histories.get(*app).is_some_and(|history| history.up == 0))
        });
        let instances =
            applications.flat_map(|(app, instances)| instances.map(move |instance| (app, instance)));
        instances.filter_map(move |(app, (id, registration))| {
            let lease = self.past_expiry(app, registration)?;
            let key = InstanceKey::new(app.clone(), id.clone());
            let hold = self.longest_hold(registry, &key, &lease)?;
            Some((key, hold))
        })
    }

    pub(crate) fn get(&mut self, registry: &Registry, key: &InstanceKey) -> Option<LeaseHold> {
        let lease = self.past_expiry(&key.app, registry.get(key)?)?;
        self.longest_hold(registry, key, &lease)
    }

    /// When and why an instance is removed if it sends nothing more, and neither do those that are late.
    pub(crate) fn removal(
        mut self,
        registry: &Registry,
        key: &InstanceKey,
        settings: SelfPreservationSettings,
    ) -> Option<LeaseRemoval> {
        let registration = registry.get(key)?;
        if self.clock.leases_restarted_ms.is_none() {
            let reason =
                "no lease expires without a leader that accepts renewals, and this node knows of none";
            return Some(LeaseRemoval { at_ms: None, reason: reason.to_owned() });
        }
        let lease = self.facts(&key.app, registration);
        self.anticipate_holds(registry, key, registration, settings);
        if let Some(hold) = self.longest_hold(registry, key, &lease) {
            let reason = if self.past_expiry(&key.app, registration).is_some() {
                format!("its lease is held until then because of {}", hold.reason)
            } else {
                format!("its lease expires unless it is renewed, after a hold because of {}", hold.reason)
            };
            return Some(LeaseRemoval { at_ms: Some(hold.until_ms), reason });
        }
        let expiry = self.clock.policy.deadline(&lease, HoldConditions::default()).at;
        let reason = if lease.started > lease.renewed {
            "its lease expires unless it is renewed, counted from the last election or interruption that this node saw"
        } else {
            "its lease expires unless it is renewed"
        };
        Some(LeaseRemoval { at_ms: Some(expiry.0), reason: reason.to_owned() })
    }

    /// Sets the conditions that the lease will meet when it expires.
    fn anticipate_holds(
        &mut self,
        registry: &Registry,
        key: &InstanceKey,
        registration: &Registration,
        settings: SelfPreservationSettings,
    ) {
        let size = self.count_instances(registry, &key.app, |id, other| *id == key.id || self.is_late(other));
        self.applications.insert(key.app.clone(), size);
        let Some(enclosing) = PreservationScope::enclosing(&key.app, registration) else { return };
        let application = PreservationScope::Application(key.app.clone());
        if !self.is_late(registration) || self.count_late_leases(registry, &application).expiring == 0 {
            return;
        }
        for scope in [enclosing, application] {
            let is_below_floor = size.health.is_below_floor();
            if settings
                .activates(&scope, ScopeCounts { is_below_floor, ..self.count_late_leases(registry, &scope) })
            {
                self.scopes.insert(scope, PreservationState::Active);
            }
        }
    }

    /// The lessor's counts once the late leases are expiring.
    fn count_late_leases(&self, registry: &Registry, scope: &PreservationScope) -> ScopeCounts {
        let on_path = HoldConditions { faults: &self.faults, ..HoldConditions::default() };
        let mut counts = ScopeCounts::default();
        for (app, instances) in registry.applications() {
            let mut instances = instances.map(|(_, registration)| registration).peekable();
            if !instances.peek().is_some_and(|first| scope.contains(app, first)) {
                continue;
            }
            let mut expiring: u32 = 0;
            for registration in instances.filter(|registration| registration.served_status() == Status::Up) {
                counts.leases += u32::from(registration.lease.has_renewed());
                if self.is_late(registration) {
                    let lease = self.facts(app, registration);
                    let is_unexplained =
                        self.clock.policy.deadline(&lease, on_path).reason == DeadlineReason::Expiry;
                    expiring += u32::from(is_unexplained && lease.is_preservable());
                }
            }
            if expiring > 0 {
                let replaced = self
                    .count_instances(registry, app, |_, other| self.is_late(other))
                    .replaced
                    .min(expiring);
                counts.leases -= replaced;
                counts.expiring += expiring - replaced;
                counts.expiring_applications += u32::from(expiring > replaced);
            }
        }
        counts
    }

    fn is_late(&self, registration: &Registration) -> bool {
        let started = self.clock.restarted(registration.lease.renewed_ms);
        // The first condition needs no decoding.
        started.plus_ms(registration.lease.duration_ms / 3) < self.now()
            && started.plus_ms(registration.lease_terms().heartbeat_due_ms()) < self.now()
    }

    /// The leases that self-preservation holds in an active scope.
    pub(crate) fn preserved(&self, registry: &Registry, scope: &PreservationScope) -> Vec<InstanceKey> {
        let mut keys = Vec::new();
        for (app, instances) in registry.applications() {
            if scope.application().is_some_and(|own| own != app) {
                continue;
            }
            for (id, registration) in instances {
                if self.past_expiry(app, registration).is_some_and(|lease| lease.is_preservable())
                    && scope.contains(app, registration)
                {
                    keys.push(InstanceKey::new(app.clone(), id.clone()));
                }
            }
        }
        keys
    }

    /// When self-preservation releases an instance, if it holds it or is about to.
    pub(super) fn preserved_until(&self, scanned: &ScannedInstance<'_>) -> Option<LogTime> {
        let (preservation, _) = self.preservation(scanned.app, scanned.registration())?;
        let registered = self.facts(scanned.app, scanned.registration());
        // A view's registration does not reflect renewals.
        let lease = LeaseFacts {
            started: self.clock.restarted(scanned.instance.renewed_ms()),
            has_renewed: registered.has_renewed || scanned.instance.has_renewed(),
            ..registered
        };
        let deadline =
            self.clock.policy.deadline(&lease, HoldConditions { preservation, ..HoldConditions::default() });
        (deadline.reason == DeadlineReason::SelfPreservation).then_some(deadline.at)
    }

    /// The overdue instances whose heartbeats a path fault may be blocking. They belong to that node's or issuer's alert,
    /// if it has one.
    pub(super) fn on_broken_paths(
        &self,
        registry: &Registry,
        has_alert: impl Fn(&PathFaultCause) -> bool,
    ) -> BTreeSet<InstanceKey> {
        let mut keys = BTreeSet::new();
        let faults: Vec<_> =
            self.faults.iter().filter(|timed| has_alert(&timed.fault.cause)).cloned().collect();
        if faults.is_empty() {
            return keys;
        }
        for (app, instances) in registry.applications() {
            for (id, registration) in instances.filter(|(_, registration)| registration.lease.is_overdue()) {
                if self.may_be_blocked(self.unmarked_facts(app, registration), &faults) {
                    keys.insert(InstanceKey::new(app.clone(), id.clone()));
                }
            }
        }
        keys
    }

    /// The overdue instances that an unreachable node would hold if their application had no other.
    pub(super) fn trapped(&self, registry: &Registry) -> BTreeMap<InstanceKey, TrappedClient> {
        let mut trapped = BTreeMap::new();
        if self.faults.is_empty() {
            return trapped;
        }
        for (app, instances) in registry.applications() {
            for (id, registration) in instances.filter(|(_, registration)| registration.lease.is_overdue()) {
                if let Some(client) = self.trapped_client(app, registration) {
                    trapped.insert(InstanceKey::new(app.clone(), id.clone()), client);
                }
            }
        }
        trapped
    }

    fn trapped_client(&self, app: &AppName, registration: &Registration) -> Option<TrappedClient> {
        let policy = self.clock.policy;
        let lease = self.unmarked_facts(app, registration);
        let conditions = HoldConditions {
            faults: &self.faults,
            application: Some(ApplicationHealth::DOWN),
            ..HoldConditions::default()
        };
        let deadline = policy.deadline(&lease, conditions);
        let (DeadlineReason::BrokenPath(fault) | DeadlineReason::Floor(fault)) = deadline.reason else {
            return None;
        };
        let node_id = match fault.cause {
            PathFaultCause::NodeUnreachable(node_id) => Some(node_id),
            PathFaultCause::Gap => None,
            PathFaultCause::NodeOverloaded(_) | PathFaultCause::IssuerUnreachable(_) => return None,
        };
        let lifetime_ms = policy.lifetime_ms(lease.terms, lease.has_renewed);
        let expiry = LogTime(registration.lease.heartbeat_ms()).plus_ms(lifetime_ms);
        let is_lasting = expiry.plus_ms(lease.terms.interval_ms) <= self.now();
        (deadline.at > self.now()).then_some(TrappedClient { node_id, is_lasting })
    }

    /// Any client may hang on an unreachable node, but that explains its silence only until one interval after its
    /// expiry. A proxy has retried by then, and a real crash must not go unreported for as long as the floor holds it.
    /// A gap has blocked every client, so it explains the whole backoff.
    fn may_be_blocked(&self, lease: LeaseFacts<LogTime>, faults: &[TimedFault<LogTime>]) -> bool {
        let policy = self.clock.policy;
        let conditions = HoldConditions { faults, ..HoldConditions::default() };
        let on_own_path = policy.deadline(&lease, conditions);

        let below_floor = HoldConditions { application: Some(ApplicationHealth::DOWN), ..conditions };
        let floor_limit_ms = policy.floor_limit_ms.min(lease.terms.interval_ms);
        let on_any_node = ExpiryPolicy { floor_limit_ms, ..policy }
            .deadline(&LeaseFacts { started: lease.renewed, ..lease }, below_floor);
        let gaps = faults.iter().filter(|timed| timed.fault.cause == PathFaultCause::Gap);
        let after_gaps = gaps.map(|gap| {
            policy.deadline(&lease, HoldConditions { faults: slice::from_ref(gap), ..below_floor })
        });
        [on_own_path, on_any_node]
            .into_iter()
            .chain(after_gaps)
            .any(|hold| hold.reason != DeadlineReason::Expiry && hold.at > self.now())
    }

    fn longest_hold(
        &mut self,
        registry: &Registry,
        key: &InstanceKey,
        lease: &LeaseFacts<LogTime>,
    ) -> Option<LeaseHold> {
        let registration = registry.get(key)?;
        let port = match &self.probes {
            Some(probes) if registration.lease.owner.is_client() => probes.port(key, lease.renewed),
            _ => PortStatus::Unknown,
        };
        let (preservation, scope) = self.preservation(&key.app, registration).unzip();
        let ApplicationSize { health, routable, .. } = self.application_size(registry, &key.app);
        let conditions = HoldConditions {
            faults: &self.faults,
            preservation: preservation.unwrap_or_default(),
            application: Some(health),
            last_return: None,
            is_last_instance: routable == 1,
            port,
        };
        let mut deadline = self.clock.policy.deadline(lease, conditions);
        // Only the leader knows which new instances have already replaced a removed one, and what its probes have
        // found. If the lease is still listed, the leader has decided that the application needs it.
        if deadline.at.plus_ms(MAX_REMOVAL_LAG_MS) < self.now() {
            let conditions = HoldConditions {
                application: Some(ApplicationHealth::DOWN),
                port: if port == PortStatus::Unknown { PortStatus::Unresponsive } else { port },
                ..conditions
            };
            deadline = self.clock.policy.deadline(lease, conditions);
        }
        let (cause, reason) = match deadline.reason {
            DeadlineReason::Expiry => return None,
            DeadlineReason::BrokenPath(fault) => (hold_cause(&fault.cause), fault.cause.to_string()),
            DeadlineReason::Floor(fault) => {
                (hold_cause(&fault.cause), format!("{}, with too few healthy instances", fault.cause))
            }
            DeadlineReason::AcceptingPort(fault) => {
                (hold_cause(&fault.cause), format!("{}, while its port accepts probes", fault.cause))
            }
            DeadlineReason::LastInstance => {
                (HoldCause::LastInstance, "lack of another UP instance".to_owned())
            }
            DeadlineReason::SelfPreservation => {
                (HoldCause::SelfPreservation, format!("self-preservation in {}", scope?))
            }
        };
        (deadline.at > self.now()).then_some(LeaseHold { cause, reason, until_ms: deadline.at.0 })
    }

    fn application_size(&mut self, registry: &Registry, app: &AppName) -> ApplicationSize {
        if let Some(size) = self.applications.get(app) {
            return *size;
        }
        let size = self.count_instances(registry, app, |_, _| false);
        self.applications.insert(app.clone(), size);
        size
    }

    fn count_instances(
        &self,
        registry: &Registry,
        app: &AppName,
        will_time_out: impl Fn(&InstanceId, &Registration) -> bool,
    ) -> ApplicationSize {
        let contributions = registry.instances_of(app).map(|(id, registration)| {
            let lease = &registration.lease;
            let is_expiring = lease.has_timed_out() || will_time_out(id, registration);
            let liveness = if is_expiring { Liveness::Expiring } else { Liveness::Renewing };
            HealthContribution::of(
                &self.facts(app, registration),
                liveness,
                is_expiring || lease.is_overdue(),
            )
        });
        let counter: HealthCounter = contributions.collect();
        ApplicationSize {
            health: counter.health(),
            routable: counter.routable(),
            replaced: counter.replaced(),
        }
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
    fn past_expiry(&self, app: &AppName, registration: &Registration) -> Option<LeaseFacts<LogTime>> {
        let renewed = LogTime(registration.lease.renewed_ms);
        // The stored duration is a lower bound, and needs no decoding.
        if renewed.plus_ms(registration.lease.duration_ms) >= self.now() {
            return None;
        }
        let lease = self.facts(app, registration);
        let expiry = renewed.plus_ms(self.clock.policy.lifetime_ms(lease.terms, lease.has_renewed));
        (expiry < self.now()).then_some(lease)
    }

    fn facts(&self, app: &AppName, registration: &Registration) -> LeaseFacts<LogTime> {
        let lease = &registration.lease;
        let profile = LeaseProfile::of(app, registration);
        let mut facts = LeaseFacts::new(lease, profile, self.clock.restarted(lease.renewed_ms));
        facts.record_gaps(&self.faults);
        facts
    }

    /// Probes must not change who is paged, so a node's fault explains a marked instance's silence like any other.
    fn unmarked_facts(&self, app: &AppName, registration: &Registration) -> LeaseFacts<LogTime> {
        LeaseFacts { is_up: registration.status == Status::Up, ..self.facts(app, registration) }
    }

    fn now(&self) -> LogTime {
        LogTime(self.clock.now_ms)
    }
}

fn hold_cause(cause: &PathFaultCause) -> HoldCause {
    match cause {
        PathFaultCause::Gap | PathFaultCause::NodeUnreachable(_) => HoldCause::NodeUnreachable,
        PathFaultCause::NodeOverloaded(_) => HoldCause::NodeOverloaded,
        PathFaultCause::IssuerUnreachable(_) => HoldCause::IssuerUnreachable,
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{LeaseTerms, Origin, OverdueStats, PathFault};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    #[test]
    fn unreachable_node_delays_the_alert_for_other_leases_only_briefly() {
        let cause = PathFaultCause::NodeUnreachable(3);
        let fault = PathFault { cause, worked_ms: 0..0, since_ms: 0, ended_ms: None, max_hold_ms: 600_000 };
        let faults = [TimedFault { fault, ended: None }];
        let lease = LeaseFacts {
            started: LogTime(50_000),
            terms: LeaseTerms::from_secs(30, 90),
            heartbeat: None,
            renewed: LogTime(0),
            up_since: LogTime(0),
            is_up: true,
            has_renewed: true,
            has_returned: false,
            predates_gap: false,
        };
        for (now_ms, expected) in [(119_000, true), (120_000, false)] {
            let estimator = HoldEstimator::new(&Registry::default(), HealthClock::new(now_ms, Some(0)));
            assert_eq!(estimator.may_be_blocked(lease, &faults), expected, "at {now_ms}");
            assert!(!estimator.may_be_blocked(lease, &[]));
        }
    }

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
