//! Generates the client operations and the fault schedule deterministically from a seed.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

use crate::linearizability::{Action, Status, Version};

/// Maximum delay between a client's operations.
const PAUSE_MS: u64 = 25;
/// The default request timeout, longer than a node takes to respond. One in [`SHORT_TIMEOUT_ONE_IN`] requests
/// uses a timeout short enough to fire while the node is under a fault.
const PATIENCE: Duration = Duration::from_millis(2500);
const IMPATIENCE_MS: Range<u64> = 20..500;
const IMPATIENT: u32 = 4;
/// Fault duration: from shorter than an election to longer than the write timeout.
const HOLD_MS: Range<u64> = 150..3000;
/// Delay before a fault, which lets clients complete some writes.
const CALM_MS: Range<u64> = 300..1200;
const SET: [Status; 3] = [Status::OutOfService, Status::Down, Status::Up];
const SHOWN_AFTER: [Option<Status>; 2] = [None, Some(Status::Up)];

/// Keeps versions unique: a version is the client number times this, plus a counter.
const VERSIONS: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Fault {
    KillLeader,
    KillFollower,
    KillTwo,
    KillAll,
    PauseLeader,
    PauseFollower,
    PauseTwo,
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
        Self::KillTwo,
        Self::KillAll,
        Self::PauseLeader,
        Self::PauseFollower,
        Self::PauseTwo,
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
pub struct Injection {
    pub calm: Duration,
    pub fault: Fault,
    pub hold: Duration,
}

/// An infinite fault schedule that cycles through all faults, reshuffling for each cycle.
pub struct Faults {
    rng: StdRng,
    deck: Vec<Fault>,
}

impl Faults {
    pub fn new(seed: u64) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), deck: Vec::new() }
    }
}

impl Iterator for Faults {
    type Item = Injection;

    fn next(&mut self) -> Option<Injection> {
        if self.deck.is_empty() {
            self.deck = Fault::ALL.to_vec();
            self.deck.shuffle(&mut self.rng);
        }
        let fault = self.deck.pop()?;
        let calm = Duration::from_millis(self.rng.random_range(CALM_MS));
        let hold = Duration::from_millis(self.rng.random_range(HOLD_MS));
        Some(Injection { calm, fault, hold })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    pub pause: Duration,
    pub task: Task,
    pub instance: usize,
}

/// An operation and its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Task {
    pub action: Action,
    pub patience: Duration,
}

impl Task {
    pub fn patient(action: Action) -> Self {
        Self { action, patience: PATIENCE }
    }
}

/// The infinite operation sequence of one client in one round. It does not depend on any response.
pub struct Choices {
    rng: StdRng,
    client: u64,
    role: Role,
    instances: usize,
    registrations: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    DoesAll,
    /// Never writes, so it is not blocked by a write on a partitioned node.
    Reads,
}

impl Choices {
    pub fn new(seed: u64, round: u64, (client, role): (u64, Role), instances: usize) -> Self {
        // Derive a distinct seed for each (round, client) pair.
        let mut rounds = StdRng::seed_from_u64(seed ^ (round << 32));
        let seed = rounds.random::<u64>() ^ client;
        Self { rng: StdRng::seed_from_u64(seed), client, role, instances, registrations: 0 }
    }

    fn action(&mut self) -> Action {
        let rng = &mut self.rng;
        match rng.random_range(0..100) {
            0..25 => {
                self.registrations += 1;
                Action::Register(Version(self.client * VERSIONS + self.registrations))
            }
            25..45 => Action::Renew,
            45..58 => Action::Cancel,
            58..70 => Action::SetOverride(SET[rng.random_range(0..SET.len())]),
            70..78 => Action::RemoveOverride(SHOWN_AFTER[rng.random_range(0..SHOWN_AFTER.len())]),
            _ => Action::Read,
        }
    }
}

impl Iterator for Choices {
    type Item = Choice;

    fn next(&mut self) -> Option<Choice> {
        let pause = Duration::from_millis(self.rng.random_range(0..PAUSE_MS));
        let instance = self.rng.random_range(0..self.instances);
        let action = match self.role {
            Role::DoesAll => self.action(),
            Role::Reads => Action::Read,
        };
        let mut task = Task::patient(action);
        if self.rng.random_ratio(1, IMPATIENT) {
            task.patience = Duration::from_millis(self.rng.random_range(IMPATIENCE_MS));
        }
        Some(Choice { pause, task, instance })
    }
}

#[test]
fn a_seed_is_the_same_plan_again() {
    let all = |seed| Faults::new(seed).take(60).collect::<Vec<_>>();
    assert_eq!(all(7), all(7));
    assert_ne!(all(7), all(8));

    let choices =
        |round, client| Choices::new(7, round, (client, Role::DoesAll), 4).take(200).collect::<Vec<_>>();
    assert_eq!(choices(3, 5), choices(3, 5));
    assert_ne!(choices(3, 5), choices(3, 6));
    assert_ne!(choices(3, 5), choices(4, 5));
}
