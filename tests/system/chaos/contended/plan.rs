//! Generates the client operations and the fault schedule deterministically from a seed.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

use crate::linearizability::{InstanceAction, Status, Version};

/// Maximum delay between a client's operations.
const MAX_DELAY_MS: u64 = 25;
/// The default request timeout, longer than a node takes to respond. One in [`SHORT_TIMEOUT_ONE_IN`] requests
/// uses a timeout short enough to fire while the node is under a fault.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2500);
const SHORT_TIMEOUT_MS: Range<u64> = 20..500;
const SHORT_TIMEOUT_ONE_IN: u32 = 4;
/// Fault duration: from shorter than an election to longer than the write timeout.
const FAULT_DURATION_MS: Range<u64> = 150..3000;
/// Delay before a fault, which lets clients complete some writes.
const PRE_FAULT_DELAY_MS: Range<u64> = 300..1200;
const OVERRIDE_STATUSES: [Status; 3] = [Status::OutOfService, Status::Down, Status::Up];
const STATUSES_AFTER_REMOVAL: [Option<Status>; 2] = [None, Some(Status::Up)];

/// Keeps versions unique: a version is the client number times this, plus a counter.
const VERSIONS_PER_CLIENT: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Fault {
    KillLeader,
    KillFollower,
    KillMajority,
    KillAll,
    PauseLeader,
    PauseFollower,
    PauseMajority,
    CutOffLeader,
    CutWhatLeaderSends,
    CutWhatLeaderGets,
    CutOffFollower,
    CutOffAll,
    RestartLeader,
    RestartFollower,
    RestartAll,
}

impl Fault {
    pub const ALL: [Self; 15] = [
        Self::KillLeader,
        Self::KillFollower,
        Self::KillMajority,
        Self::KillAll,
        Self::PauseLeader,
        Self::PauseFollower,
        Self::PauseMajority,
        Self::CutOffLeader,
        Self::CutWhatLeaderSends,
        Self::CutWhatLeaderGets,
        Self::CutOffFollower,
        Self::CutOffAll,
        Self::RestartLeader,
        Self::RestartFollower,
        Self::RestartAll,
    ];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FaultInjection {
    pub delay: Duration,
    pub fault: Fault,
    pub hold: Duration,
}

/// An infinite fault schedule that cycles through all faults, reshuffling for each cycle.
pub struct FaultSchedule {
    rng: StdRng,
    remaining: Vec<Fault>,
}

impl FaultSchedule {
    pub fn new(seed: u64) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), remaining: Vec::new() }
    }
}

impl Iterator for FaultSchedule {
    type Item = FaultInjection;

    fn next(&mut self) -> Option<FaultInjection> {
        if self.remaining.is_empty() {
            self.remaining = Fault::ALL.to_vec();
            self.remaining.shuffle(&mut self.rng);
        }
        let fault = self.remaining.pop()?;
        let delay = Duration::from_millis(self.rng.random_range(PRE_FAULT_DELAY_MS));
        let hold = Duration::from_millis(self.rng.random_range(FAULT_DURATION_MS));
        Some(FaultInjection { delay, fault, hold })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkloadStep {
    pub delay: Duration,
    pub task: ClientTask,
    pub instance: usize,
}

/// An operation and its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientTask {
    pub action: InstanceAction,
    pub timeout: Duration,
}

impl ClientTask {
    pub fn with_default_timeout(action: InstanceAction) -> Self {
        Self { action, timeout: REQUEST_TIMEOUT }
    }
}

/// The infinite operation sequence of one client in one round. It does not depend on any response.
pub struct Workload {
    rng: StdRng,
    client: u64,
    role: ClientRole,
    instances: usize,
    registrations: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientRole {
    ReadWrite,
    /// Never writes, so it is not blocked by a write on a partitioned node.
    ReadOnly,
}

impl Workload {
    pub fn new(seed: u64, round: u64, (client, role): (u64, ClientRole), instances: usize) -> Self {
        // Derive a distinct seed for each (round, client) pair.
        let mut rounds = StdRng::seed_from_u64(seed ^ (round << 32));
        let seed = rounds.random::<u64>() ^ client;
        Self { rng: StdRng::seed_from_u64(seed), client, role, instances, registrations: 0 }
    }

    fn action(&mut self) -> InstanceAction {
        let rng = &mut self.rng;
        match rng.random_range(0..100) {
            0..25 => {
                self.registrations += 1;
                InstanceAction::Register(Version(self.client * VERSIONS_PER_CLIENT + self.registrations))
            }
            25..45 => InstanceAction::Renew,
            45..58 => InstanceAction::Cancel,
            58..70 => {
                InstanceAction::SetOverride(OVERRIDE_STATUSES[rng.random_range(0..OVERRIDE_STATUSES.len())])
            }
            70..78 => InstanceAction::RemoveOverride(
                STATUSES_AFTER_REMOVAL[rng.random_range(0..STATUSES_AFTER_REMOVAL.len())],
            ),
            _ => InstanceAction::Read,
        }
    }
}

impl Iterator for Workload {
    type Item = WorkloadStep;

    fn next(&mut self) -> Option<WorkloadStep> {
        let delay = Duration::from_millis(self.rng.random_range(0..MAX_DELAY_MS));
        let instance = self.rng.random_range(0..self.instances);
        let action = match self.role {
            ClientRole::ReadWrite => self.action(),
            ClientRole::ReadOnly => InstanceAction::Read,
        };
        let mut task = ClientTask::with_default_timeout(action);
        if self.rng.random_ratio(1, SHORT_TIMEOUT_ONE_IN) {
            task.timeout = Duration::from_millis(self.rng.random_range(SHORT_TIMEOUT_MS));
        }
        Some(WorkloadStep { delay, task, instance })
    }
}

#[test]
fn plan_is_deterministic_for_a_seed() {
    let all = |seed| FaultSchedule::new(seed).take(60).collect::<Vec<_>>();
    assert_eq!(all(7), all(7));
    assert_ne!(all(7), all(8));

    let choices = |round, client| {
        Workload::new(7, round, (client, ClientRole::ReadWrite), 4).take(200).collect::<Vec<_>>()
    };
    assert_eq!(choices(3, 5), choices(3, 5));
    assert_ne!(choices(3, 5), choices(3, 6));
    assert_ne!(choices(3, 5), choices(4, 5));
}
