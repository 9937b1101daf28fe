//! Ends a drain whose instance has restarted on a Eureka peer. It has no I/O and no clock.
//!
//! Eureka retains an override until a deregistration, so the successor of a killed process inherits its drain. The
//! sender therefore polls the peer's copy of each drained instance, also after the lease has expired here, and removes
//! the override from a newer registration. A new leader finds the drains in the registry and its delta.

use std::collections::BTreeMap;

use rs_registry_core::registry::{
    InstanceKey, LaneApp, LeaseOwner, OverrideLifetime, Registration, Registry, Status,
};
use rs_registry_core::view::View;

use super::peer_copy::PeerCopy;

#[derive(Debug, Default)]
pub(super) struct DrainTracker {
    drains: BTreeMap<InstanceKey, TrackedDrain>,
    polls: u64,
}

#[derive(Debug)]
struct TrackedDrain {
    /// Log time at which the override was set. Distinguishes successive drains of one ID.
    since_ms: i64,
    /// A later `lastDirtyTimestamp` belongs to a registration after the drain.
    max_dirty_ms: i64,
    last_poll: u64,
    /// The peer has listed a successor without the override, so any further override is not this drain's.
    has_ended_on_peer: bool,
}

/// The instances whose override must be removed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct InheritedOverrides {
    pub on_peer: Vec<InstanceKey>,
    /// Copies that the peer has replicated to this cluster. An import corrects its own.
    pub local: Vec<InstanceKey>,
}

impl DrainTracker {
    /// Starts with the drained instances whose leases have expired recently.
    pub(super) fn resume(registry: &Registry) -> Self {
        let mut tracker = Self::default();
        for (_, entry) in registry.delta().entries() {
            if let Some(last) = &entry.deleted
                && last.lease.owner == LeaseOwner::Expired
            {
                tracker.track(&entry.key, last);
            }
        }
        tracker
    }

    /// Does nothing unless the registration has a finished drain that is not tracked yet.
    pub(super) fn track(&mut self, key: &InstanceKey, registration: &Registration) {
        if !registration.drained {
            return;
        }
        let since_ms = registration.override_origin.as_ref().map_or(0, |origin| origin.since_ms);
        let is_tracked = self.drains.get(key).is_some_and(|drain| drain.since_ms == since_ms);
        if is_tracked || LaneApp::from_instance(&key.app, &registration.instance).is_some() {
            return;
        }
        let mut max_dirty_ms = registration.last_dirty_ms;
        // An imported copy may lack the last registration before the drain.
        if registration.lease.owner == LeaseOwner::Import {
            max_dirty_ms = max_dirty_ms.max(since_ms);
        }
        let drain = TrackedDrain { since_ms, max_dirty_ms, last_poll: self.polls, has_ended_on_peer: false };
        self.drains.insert(key.clone(), drain);
    }

    /// Returns whether the instance was tracked.
    pub(super) fn remove(&mut self, key: &InstanceKey) -> bool {
        self.drains.remove(key).is_some()
    }

    /// Selects the instances to read from the peer, least recently read first.
    pub(super) fn select_reads(&mut self, limit: usize) -> Vec<InstanceKey> {
        self.polls += 1;
        let mut selected: Vec<_> =
            self.drains.iter_mut().filter(|(_, drain)| !drain.has_ended_on_peer).collect();
        selected.sort_by_key(|(_, drain)| drain.last_poll);
        selected.truncate(limit);
        selected.iter_mut().for_each(|(_, drain)| drain.last_poll = self.polls);
        selected.into_iter().map(|(key, _)| key.clone()).collect()
    }

    /// Compares the peer's copies with the registry, and drops the drains that have ended on both sides.
    pub(super) fn reconcile(
        &mut self,
        registry: &Registry,
        copies: &BTreeMap<InstanceKey, PeerCopy>,
    ) -> InheritedOverrides {
        let mut inherited = InheritedOverrides::default();
        self.drains.retain(|key, drain| {
            let local = registry.get(key);
            if local.is_some_and(|local| supersedes_drain(local)) {
                return false;
            }
            let is_drained_here = local.is_some_and(|local| local.drained);
            let mut may_be_drained_on_peer = !drain.has_ended_on_peer;
            if let Some(copy) = copies.get(key) {
                may_be_drained_on_peer = copy.overridden() == Some(Status::OutOfService);
                let has_successor = copy.is_newer_than(drain.max_dirty_ms);
                if has_successor && may_be_drained_on_peer {
                    inherited.on_peer.push(key.clone());
                    // Confirm the removal in the next poll.
                    drain.last_poll = 0;
                }
                drain.has_ended_on_peer = has_successor && !may_be_drained_on_peer;
            }
            // The local copy comes second, because the peer's registrations would restore its override.
            if drain.has_ended_on_peer
                && let Some(local) = local
                && local.lease.owner == LeaseOwner::Peer
                && local.last_dirty_ms > drain.max_dirty_ms
                && local.overridden == Some(Status::OutOfService)
                && (is_drained_here || copies.contains_key(key))
            {
                inherited.local.push(key.clone());
            }
            is_drained_here || may_be_drained_on_peer
        });
        inherited
    }
}

/// Scans the view, because the change feed omits the completion of a drain.
pub(super) fn drained_instances(view: &View) -> Vec<InstanceKey> {
    let mut drained = Vec::new();
    for app in view.applications() {
        let instances = app.instances().filter(|(_, instance)| instance.is_drained());
        drained.extend(instances.map(|(id, _)| InstanceKey::new(app.name().clone(), id.clone())));
    }
    drained
}

/// Whether a client of this cluster or an operator has decided the status since the drain.
fn supersedes_drain(local: &Registration) -> bool {
    local.has_override_lifetime(OverrideLifetime::UntilRemoved)
        || (local.lease.owner.is_client() && !local.drained)
}

#[cfg(test)]
mod tests {
    use rs_registry_core::cluster::StorageFormat;
    use rs_registry_core::registry::Origin;
    use rs_registry_testkit::arbitrary::{START_MS, key_of, plain_instance};

    use super::*;

    const DIRTY_MS: i64 = START_MS - 1000;
    const DRAINED: Option<Status> = Some(Status::OutOfService);
    const NEITHER: (usize, usize) = (0, 0);
    const ON_PEER: (usize, usize) = (1, 0);
    const LOCAL: (usize, usize) = (0, 1);

    fn key() -> InstanceKey {
        key_of("APP", "a")
    }

    struct Fixture {
        registry: Registry,
        tracker: DrainTracker,
    }

    impl Fixture {
        fn drained(origin: Origin) -> Self {
            let mut fixture = Self { registry: Registry::default(), tracker: DrainTracker::default() };
            fixture.registry.advance_time(START_MS, &mut Vec::new());
            fixture.registry.raise_format(StorageFormat::HEARTBEATS);
            fixture.register(DIRTY_MS, origin);
            fixture.registry.start_drain(&key(), &mut Vec::new());
            fixture.registry.finish_drain(&key(), &mut Vec::new());
            fixture.tracker.track(&key(), fixture.registry.get(&key()).unwrap());
            fixture
        }

        fn register(&mut self, dirty_ms: i64, origin: Origin) {
            self.registry.register(
                key(),
                plain_instance(&key()).into(),
                Some(dirty_ms),
                origin,
                &mut Vec::new(),
            );
        }

        fn poll(&mut self, dirty_ms: i64, overridden: Option<Status>) -> (usize, usize) {
            let copy = PeerCopy::Listed { last_dirty_ms: Some(dirty_ms), overridden };
            let copies = self.tracker.select_reads(1).into_iter().map(|key| (key, copy)).collect();
            let inherited = self.tracker.reconcile(&self.registry, &copies);
            (inherited.on_peer.len(), inherited.local.len())
        }
    }

    #[test]
    fn only_the_inherited_override_of_a_successor_is_removed() {
        let mut fixture = Fixture::drained(Origin::Client);
        assert_eq!(fixture.poll(DIRTY_MS, DRAINED), NEITHER);
        assert_eq!(fixture.poll(DIRTY_MS + 1, DRAINED), ON_PEER);
        assert_eq!(fixture.poll(DIRTY_MS + 1, None), NEITHER);
        assert_eq!(fixture.poll(DIRTY_MS + 1, DRAINED), NEITHER, "a new override");
    }

    #[test]
    fn an_override_after_the_drain_persists() {
        for (origin, until_removed) in
            [(Origin::Client, false), (Origin::Client, true), (Origin::Import, true)]
        {
            let mut fixture = Fixture::drained(origin);
            let status = Status::OutOfService;
            fixture.registry.set_status(&key(), status, None, until_removed, Origin::Client, &mut Vec::new());
            assert_eq!(fixture.poll(START_MS + 1, DRAINED), NEITHER);
        }
    }

    #[test]
    fn a_registration_that_the_import_missed_before_the_drain_is_no_successor() {
        let mut fixture = Fixture::drained(Origin::Import);
        assert_eq!(fixture.poll(START_MS - 1, DRAINED), NEITHER);
        assert_eq!(fixture.poll(START_MS + 1, DRAINED), ON_PEER);
    }

    #[test]
    fn a_replicated_successor_is_corrected_after_the_peer() {
        let mut fixture = Fixture::drained(Origin::Client);
        fixture.register(START_MS, Origin::Replication);
        assert_eq!(fixture.poll(START_MS, DRAINED), ON_PEER);
        assert_eq!(fixture.poll(START_MS, None), LOCAL);
    }

    #[test]
    fn an_expired_drain_is_tracked_until_the_peer_evicts_it() {
        let mut fixture = Fixture::drained(Origin::Client);
        let renew_seq = fixture.registry.get(&key()).unwrap().lease.renew_seq;
        fixture.registry.expire(&[(key(), renew_seq)], &mut Vec::new());
        fixture.tracker = DrainTracker::resume(&fixture.registry);
        assert_eq!(fixture.poll(DIRTY_MS, DRAINED), NEITHER);
        assert_eq!(fixture.poll(START_MS, DRAINED), ON_PEER);
        fixture.tracker.reconcile(&fixture.registry, &[(key(), PeerCopy::Missing)].into());
        assert!(!fixture.tracker.remove(&key()));
    }
}
