//! Checks that a connected majority commits, whichever other links are cut and even if all disks are slow.

use std::collections::BTreeSet;

use rs_registry::raft::Consensus;

use super::faults::{FaultInjector, ROUND_TRIPS_PER_FAILOVER};
use super::host::SimHost;
use super::invariants::InvariantChecker;
use super::network::{NodeId, SimNetwork};

/// Allows for reconnecting and for several rounds of elections. Clients write throughout a run.
const MAX_STALL_MS: u64 = 7000;
/// The syncs from the start of an election to the first commit.
const SYNCS_PER_FAILOVER: u64 = 5;

#[derive(Default)]
pub struct AvailabilityCheck {
    applied: u64,
    stalled_since_ms: u64,
    /// The slowest sync during the stall.
    max_sync_ms: u64,
}

impl AvailabilityCheck {
    pub fn check(
        &mut self,
        now_ms: u64,
        hosts: &[SimHost],
        network: &SimNetwork,
        faults: &FaultInjector,
        checker: &InvariantChecker,
    ) {
        let applied = hosts.iter().map(SimHost::last_applied).max().unwrap_or(0);
        let must_commit = || match checker.voters().as_slice() {
            [voters] => faults.allows_progress() && has_connected_majority(voters, hosts, network),
            _ => false,
        };
        if applied != self.applied || !must_commit() {
            *self = Self { applied, stalled_since_ms: now_ms, max_sync_ms: 0 };
        }
        self.max_sync_ms =
            hosts.iter().map(|host| host.disk.sync_latency_ms()).fold(self.max_sync_ms, u64::max);
        let failover_ms =
            SYNCS_PER_FAILOVER * self.max_sync_ms + ROUND_TRIPS_PER_FAILOVER * network.round_trip_ms();
        if now_ms > self.stalled_since_ms + MAX_STALL_MS + failover_ms {
            checker.record_violation(format!(
                "a connected majority has not committed since {}",
                self.stalled_since_ms
            ));
        }
    }
}

/// Whether a majority of the voters have their data, agree on the membership, and all reach each other.
fn has_connected_majority(voters: &BTreeSet<NodeId>, hosts: &[SimHost], network: &SimNetwork) -> bool {
    let is_current = |host: &SimHost| {
        host.consensus().is_some_and(Consensus::was_caught_up)
            && host.status().is_some_and(|status| status.voters == *voters)
    };
    let mut groups: Vec<Vec<NodeId>> = vec![Vec::new()];
    for host in hosts.iter().filter(|host| voters.contains(&host.id) && is_current(host)) {
        for mut group in groups.clone() {
            if group.iter().all(|member| network.is_connected(*member, host.id)) {
                group.push(host.id);
                groups.push(group);
            }
        }
    }
    groups.iter().any(|group| group.len() > voters.len() / 2)
}
