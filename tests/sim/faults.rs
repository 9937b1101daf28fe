//! Schedules a run's faults from its seed, and injects them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rs_registry::raft::Role;

use super::corruption::Corrupter;
use super::events::{Corruption, DataLoss, Kind, Target};
use super::host::{Host, Pace};
use super::rules::Rules;
use super::wire::{NEIGHBOURS, NodeId, Wire};

/// Fault-free periods at the start and end of a run.
const QUIET_BEGIN_MS: u64 = 5000;
const QUIET_END_MS: u64 = 30_000;
/// Maximum fault duration; longer than any lease.
pub const LONGEST_MS: u64 = 15_000;
/// Time for a node with a stale disk to learn from the leader that it lacks acknowledged writes.
const HEARD_MS: u64 = 1000;
/// The time a follower gets to reject a corrupt snapshot and install the rebuilt one.
const CATCH_UP_MS: u64 = 3000;

/// One fault and the nodes that it affects.
struct Fault {
    kind: Kind,
    begin_ms: u64,
    end_ms: u64,
    on: Vec<NodeId>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Ahead,
    On,
    Over,
}

/// The fault schedule of a run. Faults may overlap.
pub struct Faults {
    faults: Vec<Fault>,
    rng: StdRng,
    wire: Wire,
    rules: Rules,
    /// The paused node that clients should send their updates to, or 0 for none.
    lure: Arc<AtomicU64>,
    calm_since_ms: Option<u64>,
    /// The node that most recently lost its disk, and the cluster's last applied index at that time.
    lost_disk: Option<(NodeId, u64)>,
    /// The nodes that can detect a stale disk, and the time until which they are exempt from new faults.
    witnesses: (Vec<NodeId>, u64),
    pub corrupter: Corrupter,
}

impl Faults {
    /// Schedules faults drawn from `kinds`.
    pub fn new(
        seed: u64,
        run_ms: u64,
        wire: Wire,
        rules: Rules,
        lure: Arc<AtomicU64>,
        kinds: &[Kind],
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut faults = Vec::new();
        let mut begin_ms = QUIET_BEGIN_MS;
        while begin_ms + QUIET_END_MS < run_ms {
            let kind = *kinds.choose(&mut rng).unwrap_or(&Kind::SlowDisks);
            let latest_ms = run_ms - QUIET_END_MS;
            let end_ms = (begin_ms + rng.random_range(300..LONGEST_MS)).min(latest_ms);
            faults.extend(split(kind, begin_ms, end_ms));
            let overlaps = rng.random_bool(0.3);
            begin_ms = if overlaps {
                rng.random_range(begin_ms..=end_ms) + 100
            } else {
                end_ms + rng.random_range(500..20_000)
            };
        }
        Self {
            faults,
            rng,
            wire,
            rules,
            lure,
            calm_since_ms: Some(0),
            lost_disk: None,
            witnesses: (Vec::new(), 0),
            corrupter: Corrupter::default(),
        }
    }

    /// Whether any scheduled fault matches `predicate`.
    pub fn has(&self, such: impl Fn(Kind) -> bool) -> bool {
        self.faults.iter().any(|fault| such(fault.kind))
    }

    /// When the last fault ended, or `None` while a fault is active.
    pub fn calm_since_ms(&self) -> Option<u64> {
        self.calm_since_ms
    }

    pub fn step(&mut self, now_ms: u64, hosts: &mut [Host]) {
        for place in 0..self.faults.len() {
            let Fault { kind, begin_ms, end_ms, state, ref on } = self.faults[place];
            let is_corruption = matches!(kind, Kind::Corrupt(..)) && !on.is_empty();
            match state {
                State::Ahead if begin_ms <= now_ms => self.begin(now_ms, place, hosts),
                State::On if end_ms <= now_ms => {
                    // A corruption lasts until it is repaired.
                    if is_corruption && !self.corrupter.resolve(hosts, &self.rules) {
                        continue;
                    }
                    self.end(now_ms, place, hosts);
                }
                _ => continue,
            }
            let wrong = self.faults.iter().any(|fault| fault.state == State::On);
            self.calm_since_ms = (!wrong).then_some(now_ms);
        }
    }

    fn begin(&mut self, now_ms: u64, place: usize, hosts: &mut [Host]) {
        let kind = self.faults[place].kind;
        let mut on = targets(kind, hosts);
        let (witnesses, until_ms) = &self.witnesses;
        on.retain(|id| now_ms >= *until_ms || !witnesses.contains(id));
        if matches!(kind, Kind::Corrupt(..)) && !self.may_lose_disk(hosts) {
            on.clear();
        }
        self.rules.trace(format!("{kind:?} at {on:?} begins"));
        if let (Kind::SwapMembers(_) | Kind::SwapClusters, [one, other]) = (kind, on.as_slice()) {
            self.wire.swap(*one, *other);
        }
        for host in hosts.iter_mut().filter(|host| on.contains(&host.id)) {
            self.begin_at(kind, host);
        }
        let fault = &mut self.faults[place];
        (fault.on, fault.state) = (on, State::On);
    }

    fn begin_at(&mut self, kind: Kind, host: &mut Host) {
        match kind {
            Kind::Kill(_) | Kind::EmptyDisk(_) => host.kill(),
            Kind::CutPower(_) => {
                let rng = &mut self.rng;
                host.cut_power(|writes| rng.random_range(0..=writes));
            }
            Kind::Stop(_) | Kind::PauseAcrossPurge(_) => host.set_pace(Pace::Stopped),
            Kind::StopWithRequests(_) => {
                host.set_pace(Pace::Stopped);
                self.lure.store(host.id, Ordering::Relaxed);
            }
            Kind::Starve(_) => host.set_pace(Pace::Starved(self.rng.random_range(5..100))),
            Kind::Restart(_) => host.terminate(),
            Kind::Isolate(_) | Kind::Mute(_) | Kind::Deafen(_) => self.set_links(kind, host.id, true),
            Kind::StallDisk(_) => host.disk.stall(true),
            Kind::SlowDisks => host.disk.set_speed(self.rng.random_range(20..400)),
            Kind::SlowNetwork => self.wire.slow_down(self.rng.random_range(5..40)),
            Kind::ShiftWallClock(_, by_ms) => host.shift_wall_clock(by_ms),
            Kind::OldDisk(_) => host.copy_disk(),
            Kind::Corrupt(_, corruption) => self.corrupter.inject(corruption, host, &mut self.rng),
            Kind::SwapMembers(_)
            | Kind::SwapClusters
            | Kind::AbandonedMemberChange
            | Kind::LoseWrites(_)
            | Kind::CorruptBeforeCatchUp(_)
            | Kind::CorruptBeforePowerCut(_) => {}
        }
    }

    fn end(&mut self, now_ms: u64, place: usize, hosts: &mut [Host]) {
        let Fault { kind, ref on, .. } = self.faults[place];
        self.rules.trace(format!("{kind:?} at {on:?} is over"));
        if let (Kind::SwapMembers(_) | Kind::SwapClusters, [one, other]) = (kind, on.as_slice()) {
            self.wire.swap_back(*one, *other);
        }
        let mut may_lose_disk = self.may_lose_disk(hosts);
        let applied = hosts.iter().map(Host::last_applied).max().unwrap_or(0);
        // A stale disk is undetectable while the nodes that hold the missing writes are down.
        if let Kind::OldDisk(_) = kind {
            let knows =
                |host: &&Host| host.is_well() && host.last_applied() == applied && !on.contains(&host.id);
            let witnesses: Vec<NodeId> = hosts.iter().filter(knows).map(|host| host.id).collect();
            may_lose_disk &= !witnesses.is_empty();
            self.witnesses = (witnesses, now_ms + HEARD_MS);
        }
        for host in hosts.iter_mut().filter(|host| on.contains(&host.id)) {
            let forgets = matches!(kind, Kind::EmptyDisk(_) | Kind::OldDisk(_));
            if forgets && may_lose_disk {
                self.lost_disk = Some((host.id, applied));
            }
            self.end_at(kind, host, may_lose_disk);
        }
        self.faults[place].state = State::Over;
    }

    /// Whether the last node to lose data, through disk loss or corruption, has recovered. A cluster cannot
    /// survive two concurrent losses.
    fn may_lose_disk(&self, hosts: &[Host]) -> bool {
        let has = |id, index| hosts.iter().any(|host| host.id == id && host.last_applied() >= index);
        let corrupts = |fault: &Fault| {
            matches!(fault.kind, Kind::Corrupt(..)) && fault.state == State::On && !fault.on.is_empty()
        };
        self.lost_disk.is_none_or(|(id, index)| has(id, index)) && !self.faults.iter().any(corrupts)
    }

    fn end_at(&self, kind: Kind, host: &mut Host, may_lose_disk: bool) {
        match kind {
            Kind::Kill(_) => host.start(),
            Kind::EmptyDisk(_) => {
                if may_lose_disk {
                    host.empty_disk();
                }
                host.start();
            }
            Kind::OldDisk(_) if may_lose_disk => {
                host.kill();
                host.restore_disk();
                host.start();
            }
            Kind::CutPower(_) => host.restore_power(),
            Kind::Stop(_) | Kind::Starve(_) | Kind::PauseAcrossPurge(_) => host.set_pace(Pace::Free),
            Kind::StopWithRequests(_) => {
                host.set_pace(Pace::Free);
                self.lure.store(0, Ordering::Relaxed);
            }
            Kind::Restart(_) => {
                if host.runs() {
                    host.kill();
                }
                host.start();
            }
            Kind::Isolate(_) | Kind::Mute(_) | Kind::Deafen(_) => self.set_links(kind, host.id, false),
            Kind::StallDisk(_) => host.disk.stall(false),
            Kind::SlowDisks => host.disk.set_speed(0),
            Kind::SlowNetwork => self.wire.slow_down(0),
            Kind::ShiftWallClock(_, by_ms) => host.shift_wall_clock(-by_ms),
            Kind::OldDisk(_)
            | Kind::SwapMembers(_)
            | Kind::SwapClusters
            | Kind::AbandonedMemberChange
            | Kind::LoseWrites(_)
            | Kind::Corrupt(..)
            | Kind::CorruptBeforeCatchUp(_)
            | Kind::CorruptBeforePowerCut(_) => {}
        }
    }

    /// Cuts or heals the links between a node and its peers.
    fn set_links(&self, kind: Kind, node: NodeId, cut: bool) {
        for other in (1..=4).filter(|other| *other != node) {
            let out = !matches!(kind, Kind::Deafen(_));
            let back = !matches!(kind, Kind::Mute(_));
            let links = [(out, node, other), (back, other, node)];
            for (_, from, to) in links.into_iter().filter(|(affected, ..)| *affected) {
                if cut {
                    self.wire.cut(from, to);
                } else {
                    self.wire.heal(from, to);
                }
            }
        }
    }
}

/// Expands a compound fault into its individual faults.
fn split(kind: Kind, begin_ms: u64, end_ms: u64) -> Vec<Fault> {
    let fault =
        |kind, begin_ms, end_ms| Fault { kind, begin_ms, end_ms, on: Vec::new(), state: State::Ahead };
    let what = match kind {
        Kind::LoseWrites(what) => what,
        Kind::CorruptBeforeCatchUp(corruption) => {
            // Corrupt the state early so that it reaches a snapshot. Corrupt a snapshot late, or a new one
            // would replace it.
            let corrupt_ms = if corruption == Corruption::State { begin_ms + 1 } else { end_ms - 1 };
            return vec![
                fault(Kind::Kill(Target::Follower), begin_ms, end_ms),
                fault(Kind::Corrupt(Target::Leader, corruption), corrupt_ms, end_ms + CATCH_UP_MS),
            ];
        }
        Kind::CorruptBeforePowerCut(corruption) => {
            return vec![
                fault(Kind::Corrupt(Target::Follower, corruption), begin_ms, end_ms + 1),
                fault(Kind::CutPower(Target::Follower), begin_ms, end_ms),
            ];
        }
        _ => return vec![fault(kind, begin_ms, end_ms)],
    };
    let (away_ms, forgotten_ms) = (begin_ms + (end_ms - begin_ms) / 3, begin_ms + (end_ms - begin_ms) / 2);
    let forgets = match what {
        DataLoss::Everything => fault(Kind::EmptyDisk(Target::Follower), away_ms, forgotten_ms),
        DataLoss::TheLatest => fault(Kind::OldDisk(Target::Follower), begin_ms + 1, forgotten_ms),
    };
    // Only the leader can tell that a stale disk lacks acknowledged writes, so it must stay up briefly.
    let (leader_away_ms, other_back_ms) = match what {
        DataLoss::Everything => (away_ms + 1, forgotten_ms),
        DataLoss::TheLatest => (forgotten_ms + HEARD_MS, forgotten_ms + HEARD_MS + 200),
    };
    vec![
        fault(Kind::Kill(Target::Follower), begin_ms, other_back_ms),
        forgets,
        fault(Kind::Kill(Target::Leader), leader_away_ms, end_ms.max(other_back_ms + 1000)),
    ]
}

/// Selects the nodes for a fault, skipping those that are already down or impaired.
fn targets(kind: Kind, hosts: &[Host]) -> Vec<NodeId> {
    let target = match kind {
        // These faults need peers: a single node cannot recover lost data or swap its address.
        Kind::EmptyDisk(_)
        | Kind::OldDisk(_)
        | Kind::Corrupt(..)
        | Kind::SwapMembers(_)
        | Kind::SwapClusters
            if hosts.len() == 1 =>
        {
            return Vec::new();
        }
        Kind::Kill(target)
        | Kind::CutPower(target)
        | Kind::Stop(target)
        | Kind::StopWithRequests(target)
        | Kind::Starve(target)
        | Kind::Restart(target)
        | Kind::Isolate(target)
        | Kind::Mute(target)
        | Kind::Deafen(target)
        | Kind::StallDisk(target)
        | Kind::ShiftWallClock(target, _)
        | Kind::EmptyDisk(target)
        | Kind::OldDisk(target)
        | Kind::SwapMembers(target)
        | Kind::Corrupt(target, _)
        | Kind::PauseAcrossPurge(target) => target,
        Kind::SlowDisks | Kind::SlowNetwork => Target::All,
        Kind::SwapClusters => return vec![3, NEIGHBOURS + 3],
        Kind::AbandonedMemberChange
        | Kind::LoseWrites(_)
        | Kind::CorruptBeforeCatchUp(_)
        | Kind::CorruptBeforePowerCut(_) => return Vec::new(),
    };
    let leads =
        |host: &&Host| host.consensus().is_some_and(|consensus| consensus.status().role == Role::Leader);
    let well = || hosts.iter().filter(|host| host.is_well());
    let followers = || well().filter(|host| !leads(host)).map(|host| host.id);
    let most = if matches!(kind, Kind::SwapMembers(_)) { 2 } else { hosts.len() };
    match target {
        Target::Leader => well().filter(leads).map(|host| host.id).take(1).collect(),
        Target::Follower => followers().take(1).collect(),
        Target::BothFollowers => followers().take(most).collect(),
        Target::All => well().map(|host| host.id).take(most).collect(),
    }
}
