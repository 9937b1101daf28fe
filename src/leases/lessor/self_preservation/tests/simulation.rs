//! Simulates a leader's leases, with clients that renew, disconnect and reconnect.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use rs_registry_core::registry::{
    ExpiryPolicy, Heartbeat, HeartbeatKind, InstanceKey, Lease, LeaseOwner, LeaseProfile, LeaseTime,
    PathFault, PathFaultCause, SelfPreservationSettings,
};
use rs_registry_testkit::arbitrary::key_of;

use crate::leases::lessor::deadlines::Deadlines;
use crate::leases::lessor::self_preservation::{LessorDecisions, SelfPreservation};
use crate::leases::lessor::tracked_lease::LeaseDiscovery;

pub(crate) const TICK_MS: u64 = 250;
pub(crate) const DURATION_MS: u64 = 90_000;
pub(crate) const INTERVAL_MS: u64 = 30_000;
pub(crate) const HOLD_MS: u64 = 600_000;
pub(crate) const GAP_MS: u64 = 120_000;
/// Maximum delay in reporting an expired lease: one tick for its bucket and one for the next check.
pub(crate) const SLACK_MS: u64 = 2 * TICK_MS;
/// Log time at which the lease clock reads 0.
pub(crate) const LOG_EPOCH_MS: i64 = 1_700_000_000_000;

pub(crate) fn settings() -> SelfPreservationSettings {
    SelfPreservationSettings {
        enabled: true,
        threshold_percent: 15,
        window: Duration::from_millis(INTERVAL_MS),
    }
}

/// A client that renews once per interval, at its own phase offset, unless it is disconnected.
struct SimulatedClient {
    key: InstanceKey,
    phase_ms: u64,
    renewed_ms: u64,
    lease: Lease,
    profile: LeaseProfile,
}

pub(crate) struct Simulation {
    pub settings: SelfPreservationSettings,
    pub deadlines: Deadlines,
    pub self_preservation: SelfPreservation,
    pub now_ms: u64,
    renew_seq: u64,
    clients: Vec<SimulatedClient>,
    pub disconnected: BTreeSet<usize>,
    /// For each expired lease, the time from its last renewal to its expiration.
    pub expired: BTreeMap<usize, u64>,
    /// Number of times self-preservation was activated.
    pub activations: usize,
}

impl Simulation {
    /// Creates applications of the given sizes and runs them until renewals reach a steady state.
    pub(crate) fn new(settings: SelfPreservationSettings, sizes: &[usize]) -> Self {
        let mut sim = Self {
            settings,
            deadlines: Deadlines::new(
                ExpiryPolicy {
                    double_leases: false,
                    self_preservation_limit_ms: HOLD_MS,
                    floor_limit_ms: 3 * HOLD_MS,
                    keeps_last_instance: true,
                },
                Duration::from_millis(TICK_MS),
                settings.window,
            ),
            self_preservation: SelfPreservation::new(settings),
            now_ms: 0,
            renew_seq: 0,
            clients: Vec::new(),
            disconnected: BTreeSet::new(),
            expired: BTreeMap::new(),
            activations: 0,
        };
        sim.start(sizes);
        sim.advance(3 * DURATION_MS);
        sim
    }

    /// Starts `sizes[n]` new clients for application `n`.
    pub(crate) fn start(&mut self, sizes: &[usize]) {
        for (app, size) in sizes.iter().enumerate() {
            for _ in 0..*size {
                let index = self.clients.len();
                let key = key_of(&format!("APP-{app}"), &format!("id-{index}"));
                // Spread the phases so that some clients renew on the same tick and others do not.
                let phase_ms = (index as u64 * 7_919) % INTERVAL_MS / TICK_MS * TICK_MS;
                let service_up_ms = LOG_EPOCH_MS + self.now_ms as i64;
                let lease = Lease { duration_ms: DURATION_MS, service_up_ms, ..Lease::default() };
                let profile = LeaseProfile { interval_ms: INTERVAL_MS, ..LeaseProfile::default() };
                self.deadlines.put(&key, &lease, profile, LeaseDiscovery::Renewed, LeaseTime(self.now_ms));
                self.clients.push(SimulatedClient { key, phase_ms, renewed_ms: 0, lease, profile });
                self.renew(index);
            }
        }
    }

    /// Moves these clients into a lane. With [`LeaseOwner::Peer`], the lane represents another site.
    pub(crate) fn move_to_lane(&mut self, indexes: Range<usize>, lane: &str, owner: LeaseOwner) {
        for client in &mut self.clients[indexes] {
            self.deadlines.remove(&client.key);
            client.key = key_of(&format!("{}-LANE-{lane}", client.key.app), client.key.id.as_str());
            (client.lease.owner, client.profile.is_in_lane, client.renewed_ms) = (owner, true, self.now_ms);
            self.deadlines.put(
                &client.key,
                &client.lease,
                client.profile,
                LeaseDiscovery::Renewed,
                LeaseTime(self.now_ms),
            );
        }
    }

    /// Makes the last request of these clients a first registration.
    pub(crate) fn register_only(&mut self, indexes: Range<usize>) {
        for index in indexes {
            self.clients[index].lease.heartbeat = Some(Heartbeat {
                at_ms: LOG_EPOCH_MS + self.now_ms as i64,
                node_id: 1,
                issuer: None,
                kind: HeartbeatKind::Registration,
                is_overdue: false,
                has_timed_out: false,
            });
            self.renew(index);
        }
    }

    /// Takes effect with each client's next renewal.
    pub(crate) fn set_duration(&mut self, duration_ms: u64) {
        self.clients.iter_mut().for_each(|client| client.lease.duration_ms = duration_ms);
    }

    pub(crate) fn take_out_of_service(&mut self, indexes: Range<usize>) {
        for client in &mut self.clients[indexes] {
            client.profile.is_up = false;
            self.deadlines.set_profile(&client.key, client.profile, LeaseTime(self.now_ms));
        }
    }

    pub(crate) fn renew(&mut self, index: usize) {
        self.renew_seq += 1;
        let client = &mut self.clients[index];
        client.renewed_ms = self.now_ms;
        client.lease.renew_seq = self.renew_seq;
        client.lease.renewed_ms = LOG_EPOCH_MS + self.now_ms as i64;
        self.deadlines.renew(&client.key, &client.lease, LeaseDiscovery::Renewed, LeaseTime(self.now_ms));
    }

    pub(crate) fn advance(&mut self, length_ms: u64) {
        let end_ms = self.now_ms + length_ms;
        while self.now_ms < end_ms {
            self.now_ms += TICK_MS;
            for index in 0..self.clients.len() {
                let due = self.now_ms % INTERVAL_MS == self.clients[index].phase_ms;
                if due && !self.disconnected.contains(&index) && !self.expired.contains_key(&index) {
                    self.renew(index);
                }
            }
            self.check();
        }
    }

    /// Runs one decision round and commits all of its results.
    pub(crate) fn check(&mut self) {
        let LessorDecisions { expire, activate, update, deactivate, has_more: _ } =
            self.self_preservation.decide(&mut self.deadlines, LeaseTime(self.now_ms));
        self.activations += activate.len();
        for (scope, overdue_counts) in activate.into_iter().chain(update) {
            self.self_preservation.set(&scope, Some(overdue_counts));
        }
        for (scope, _) in deactivate {
            self.self_preservation.set(&scope, None);
        }
        for (key, _) in expire {
            let index = self.clients.iter().position(|client| client.key == key).unwrap();
            let unrenewed_for_ms = self.now_ms - self.clients[index].renewed_ms;
            self.deadlines.remove(&key);
            assert_eq!(self.expired.insert(index, unrenewed_for_ms), None);
        }
    }

    /// Replaces the leader. The new leader has only the replicated state.
    pub(crate) fn change_leader(&mut self) {
        let active_scopes = self.self_preservation.active.clone();
        self.deadlines.clear();
        let mut clients = std::mem::take(&mut self.clients);
        for (index, client) in clients.iter_mut().enumerate() {
            if !self.expired.contains_key(&index) {
                self.deadlines.put(
                    &client.key,
                    &client.lease,
                    client.profile,
                    LeaseDiscovery::Inherited,
                    LeaseTime(self.now_ms),
                );
                client.renewed_ms = self.now_ms;
            }
        }
        self.clients = clients;
        self.self_preservation = SelfPreservation::new(self.settings);
        self.self_preservation.reset(active_scopes.into_iter());
    }

    /// Stops all nodes for [`GAP_MS`].
    pub(crate) fn restart_cluster(&mut self) {
        let since_ms = LOG_EPOCH_MS + self.now_ms as i64;
        self.now_ms += GAP_MS;
        self.change_leader();
        let gap = PathFault {
            cause: PathFaultCause::Gap,
            worked_ms: 0..0,
            since_ms,
            ended_ms: Some(since_ms + GAP_MS as i64),
            max_hold_ms: HOLD_MS,
        };
        self.deadlines.set_path_faults(&[gap], LeaseTime(self.now_ms));
    }

    /// Makes a node unreachable at which no lease was renewed, so that only the floor applies.
    pub(crate) fn freeze_unused_node(&mut self) {
        let cause = PathFaultCause::NodeUnreachable(3);
        let fault = PathFault { cause, worked_ms: 0..0, since_ms: 0, ended_ms: None, max_hold_ms: HOLD_MS };
        self.deadlines.set_path_faults(&[fault], LeaseTime(self.now_ms));
    }

    pub(crate) fn disconnect(&mut self, indexes: Range<usize>) {
        self.disconnected.extend(indexes);
    }

    pub(crate) fn active_scopes(&self) -> Vec<String> {
        self.self_preservation.active.keys().map(ToString::to_string).collect()
    }

    /// Asserts that each of these leases expired within `after_ms` of its last renewal.
    pub(crate) fn assert_expired(&self, indexes: Range<usize>, after_ms: Range<u64>) {
        for index in indexes {
            let unrenewed_for_ms =
                self.expired.get(&index).unwrap_or_else(|| panic!("{index} did not expire"));
            assert!(after_ms.contains(unrenewed_for_ms), "{index} expired after {unrenewed_for_ms} ms");
        }
    }
}
