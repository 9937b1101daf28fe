//! Simulates a leader's leases, with clients that renew, disconnect and reconnect.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use rs_registry_core::registry::arbitrary::key_of;
use rs_registry_core::registry::{Key, Lease, LeaseOwner};

use crate::config::SelfPreservationSettings;
use crate::lessor::deadlines::{Deadlines, Known, LeaseProfile};
use crate::lessor::self_preservation::{Decisions, SelfPreservation};

pub const TICK_MS: u64 = 250;
pub const DURATION_MS: u64 = 90_000;
pub const INTERVAL_MS: u64 = 30_000;
pub const HOLD_MS: u64 = 600_000;
/// Maximum delay in reporting an expired lease: one tick for its bucket and one for the next check.
pub const SLACK_MS: u64 = 2 * TICK_MS;
/// Log time at which the lease clock reads 0.
pub const LOG_MS: i64 = 1_700_000_000_000;

pub fn settings() -> SelfPreservationSettings {
    SelfPreservationSettings {
        enabled: true,
        threshold_percent: 15,
        window: Duration::from_millis(INTERVAL_MS),
        longest_hold: Duration::from_millis(HOLD_MS),
    }
}

/// A client that renews once per interval, at its own phase offset, unless it is disconnected.
struct Client {
    key: Key,
    phase_ms: u64,
    renewed_ms: u64,
    lease: Lease,
    profile: LeaseProfile,
}

pub struct World {
    pub settings: SelfPreservationSettings,
    pub deadlines: Deadlines,
    pub self_preservation: SelfPreservation,
    pub now_ms: u64,
    renew_seq: u64,
    clients: Vec<Client>,
    pub silent: BTreeSet<usize>,
    /// For each expired lease, the time from its last renewal to its expiration.
    pub ended: BTreeMap<usize, u64>,
    /// Number of times self-preservation was activated.
    pub begun: usize,
}

impl World {
    /// Creates applications of the given sizes and runs them until renewals reach a steady state.
    pub fn new(settings: SelfPreservationSettings, sizes: &[usize]) -> Self {
        let mut world = Self {
            settings,
            deadlines: Deadlines::new(Duration::from_millis(TICK_MS), settings.window),
            self_preservation: SelfPreservation::new(settings),
            now_ms: 0,
            renew_seq: 0,
            clients: Vec::new(),
            silent: BTreeSet::new(),
            ended: BTreeMap::new(),
            begun: 0,
        };
        world.start(sizes);
        world.pass(3 * DURATION_MS);
        world
    }

    /// Starts `sizes[n]` new clients for application `n`.
    pub fn start(&mut self, sizes: &[usize]) {
        for (app, size) in sizes.iter().enumerate() {
            for _ in 0..*size {
                let place = self.clients.len();
                let key = key_of(&format!("APP-{app}"), &format!("id-{place}"));
                // Spread the phases so that some clients renew on the same tick and others do not.
                let phase_ms = (place as u64 * 7_919) % INTERVAL_MS / TICK_MS * TICK_MS;
                let service_up_ms = LOG_MS + self.now_ms as i64;
                let lease = Lease { duration_ms: DURATION_MS, service_up_ms, ..Lease::default() };
                let profile = LeaseProfile { interval_ms: INTERVAL_MS, is_in_lane: false };
                self.deadlines.put(&key, &lease, profile, Known::Renewed, self.now_ms);
                self.clients.push(Client { key, phase_ms, renewed_ms: 0, lease, profile });
                self.renew(place);
            }
        }
    }

    /// Moves these clients into a lane. With [`LeaseOwner::Peer`], the lane represents another site.
    pub fn move_to_lane(&mut self, indexes: Range<usize>, lane: &str, owner: LeaseOwner) {
        for client in &mut self.clients[indexes] {
            self.deadlines.remove(&client.key);
            client.key = key_of(&format!("{}-LANE-{lane}", client.key.app), client.key.id.as_str());
            (client.lease.owner, client.profile.is_in_lane, client.renewed_ms) = (owner, true, self.now_ms);
            self.deadlines.put(&client.key, &client.lease, client.profile, Known::Renewed, self.now_ms);
        }
    }

    pub fn renew(&mut self, place: usize) {
        self.renew_seq += 1;
        let client = &mut self.clients[place];
        client.renewed_ms = self.now_ms;
        client.lease.renew_seq = self.renew_seq;
        client.lease.renewed_ms = LOG_MS + self.now_ms as i64;
        self.deadlines.renew(&client.key, &client.lease, Known::Renewed, self.now_ms);
    }

    pub fn pass(&mut self, length_ms: u64) {
        let end_ms = self.now_ms + length_ms;
        while self.now_ms < end_ms {
            self.now_ms += TICK_MS;
            for place in 0..self.clients.len() {
                let due = self.now_ms % INTERVAL_MS == self.clients[place].phase_ms;
                if due && !self.silent.contains(&place) && !self.ended.contains_key(&place) {
                    self.renew(place);
                }
            }
            self.check();
        }
    }

    /// Runs one decision round and commits all of its results.
    pub fn check(&mut self) {
        let Decisions { expire, begin, update, end, more: _ } =
            self.self_preservation.decide(&mut self.deadlines, self.now_ms);
        self.begun += begin.len();
        for (scope, silence) in begin.into_iter().chain(update) {
            self.self_preservation.set(&scope, Some(silence));
        }
        for (scope, _) in end {
            self.self_preservation.set(&scope, None);
        }
        for (key, _) in expire {
            let place = self.clients.iter().position(|client| client.key == key).unwrap();
            let silent_for_ms = self.now_ms - self.clients[place].renewed_ms;
            self.deadlines.remove(&key);
            assert_eq!(self.ended.insert(place, silent_for_ms), None);
        }
    }

    /// Replaces the leader. The new leader has only the replicated state.
    pub fn change_leader(&mut self) {
        self.take_over(Known::Inherited);
    }

    pub fn restart_cluster(&mut self) {
        self.take_over(Known::Restored);
    }

    fn take_over(&mut self, known: Known) {
        let in_force = self.self_preservation.in_force.clone();
        self.deadlines.clear();
        let mut clients = std::mem::take(&mut self.clients);
        for (place, client) in clients.iter_mut().enumerate() {
            if !self.ended.contains_key(&place) {
                self.deadlines.put(&client.key, &client.lease, client.profile, known, self.now_ms);
                client.renewed_ms = self.now_ms;
            }
        }
        self.clients = clients;
        self.self_preservation = SelfPreservation::new(self.settings);
        self.self_preservation.restart(in_force.into_iter());
    }

    pub fn silence(&mut self, places: Range<usize>) {
        self.silent.extend(places);
    }

    pub fn in_force(&self) -> Vec<String> {
        self.self_preservation.in_force.keys().map(ToString::to_string).collect()
    }

    /// Asserts that each of these leases expired within `after_ms` of its last renewal.
    pub fn assert_ended(&self, places: Range<usize>, after_ms: Range<u64>) {
        for place in places {
            let silent_for_ms = self.ended.get(&place).unwrap_or_else(|| panic!("{place} did not expire"));
            assert!(after_ms.contains(silent_for_ms), "{place} expired after {silent_for_ms} ms");
        }
    }
}
