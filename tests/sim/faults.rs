//! Schedules a run's faults from its script and its seed, and injects them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rs_registry::raft::{Consensus, Role};

use super::corruption::Corrupter;
use super::fault_kinds::{CLIENT_FAULTS, Corruption, DataLoss, FaultKind, OPERATOR_ROUTINES, TargetNodes};
use super::host::{CpuAllocation, SimHost};
use super::invariants::InvariantChecker;
use super::network::{NEIGHBOR_ID_OFFSET, NodeId, SimNetwork};
use super::scenario::{Scenario, end_of};

/// Fault-free periods at the start and end of a run.
pub const QUIET_START_MS: u64 = 5000;
pub const QUIET_END_MS: u64 = 30_000;
/// Maximum fault duration; longer than any lease.
pub const MAX_FAULT_MS: u64 = 15_000;
/// Time for a node with a stale disk to learn from the leader that it lacks acknowledged writes.
const STALE_DISK_DETECTION_MS: u64 = 1000;
/// The time a follower gets to reject a corrupt snapshot and install the rebuilt one.
const CATCH_UP_MS: u64 = 3000;
/// How long each node is down during a rolling restart, and the time from one node's restart to the next's.
const RESTART_MS: u64 = 1200;
const RESTART_INTERVAL_MS: u64 = 2500;
/// From the loss of a leader to the first commit, if the last of five candidates wins over new connections.
pub const ROUND_TRIPS_PER_FAILOVER: u64 = 20;
/// The spare node that replaces a member.
pub const REPLACEMENT_NODE: NodeId = 7;
/// Delays on both sides of a starting node's timeouts: 0.5 s for a probe, 1.5 s for the first founder, 3 s for a
/// longer log, and 5 s for a bootstrap.
const RETURN_DELAYS_MS: [u64; 8] = [10, 300, 800, 2000, 4000, 5500, 7000, 9000];

/// One fault and the nodes that it affects.
struct ScheduledFault {
    kind: FaultKind,
    begin_ms: u64,
    end_ms: u64,
    nodes: Vec<NodeId>,
    /// The links that the fault has cut, as (from, to).
    links: Vec<(NodeId, NodeId)>,
    state: FaultState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FaultState {
    Pending,
    Active,
    Finished,
}

/// The fault schedule of a run. Faults may overlap.
pub struct FaultInjector {
    faults: Vec<ScheduledFault>,
    rng: StdRng,
    network: SimNetwork,
    checker: InvariantChecker,
    /// The paused node that clients should send their updates to, or 0 for none.
    paused_node: Arc<AtomicU64>,
    fault_free_since_ms: Option<u64>,
    /// A sync that began on a slow disk takes its full time, even if the fault ends first. Distant nodes also need
    /// longer to reconnect and to elect a leader.
    recovered_ms: u64,
    /// The node that most recently lost its disk, and the cluster's last applied index at that time.
    lost_disk: Option<(NodeId, u64)>,
    /// The nodes that can detect a stale disk, and the time until which they are exempt from new faults.
    detectors: (Vec<NodeId>, u64),
    pub corrupter: Corrupter,
}

impl FaultInjector {
    pub fn new(
        seed: u64,
        scenario: &Scenario,
        network: SimNetwork,
        checker: InvariantChecker,
        paused_node: Arc<AtomicU64>,
    ) -> Self {
        let run_ms = scenario.run_ms;
        let mut rng = StdRng::seed_from_u64(seed);
        let (routines, kinds): (Vec<FaultKind>, Vec<FaultKind>) = scenario
            .random_faults
            .iter()
            .filter(|kind| !CLIENT_FAULTS.contains(kind))
            .partition(|kind| OPERATOR_ROUTINES.contains(kind));
        let mut faults = schedule_routines(&routines, run_ms, &mut StdRng::seed_from_u64(!seed));
        for (kind, period) in scenario.script.iter().filter(|(kind, _)| kind.cut_off_group().is_none()) {
            faults.extend(expand(*kind, period.start, period.end));
        }
        let mut begin_ms = end_of(&scenario.script);
        if !scenario.script.is_empty() {
            begin_ms += rng.random_range(500..5000);
        }
        while !scenario.random_faults.is_empty() && begin_ms + QUIET_END_MS < run_ms {
            let kind = *kinds.choose(&mut rng).unwrap_or(&FaultKind::SlowDisks);
            let latest_ms = run_ms - QUIET_END_MS;
            let mut end_ms = (begin_ms + rng.random_range(300..MAX_FAULT_MS)).min(latest_ms);
            if kind == FaultKind::StaggeredReturn {
                let stops = staggered_return(scenario.topology.voters(), begin_ms, latest_ms, &mut rng);
                end_ms = stops.iter().map(|stop| stop.end_ms).fold(begin_ms, u64::max);
                faults.extend(stops);
            } else {
                faults.extend(expand(kind, begin_ms, end_ms));
            }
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
            network,
            checker,
            paused_node,
            fault_free_since_ms: Some(0),
            recovered_ms: 0,
            lost_disk: None,
            detectors: (Vec::new(), 0),
            corrupter: Corrupter::default(),
        }
    }

    /// Whether any scheduled fault matches `predicate`.
    pub fn includes(&self, predicate: impl Fn(FaultKind) -> bool) -> bool {
        self.faults.iter().any(|fault| predicate(fault.kind))
    }

    /// The member that [`REPLACEMENT_NODE`] is scheduled to replace.
    pub fn replaced_member(&self) -> Option<NodeId> {
        self.faults.iter().find(|fault| fault.kind == FaultKind::ReplaceMember).map(|fault| fault.nodes[0])
    }

    /// When the last fault ended, or `None` while a fault is active.
    pub fn fault_free_since_ms(&self) -> Option<u64> {
        self.fault_free_since_ms
    }

    /// The active faults, and the nodes that each affects.
    pub fn active(&self) -> impl Iterator<Item = (FaultKind, &[NodeId])> {
        let active = self.faults.iter().filter(|fault| fault.state == FaultState::Active);
        active.map(|fault| (fault.kind, fault.nodes.as_slice()))
    }

    /// Whether every active fault only cuts links, kills the leader or slows down disks.
    pub fn allows_progress(&self) -> bool {
        let mut active = self.faults.iter().filter(|fault| fault.state == FaultState::Active);
        active.all(|fault| match fault.kind {
            FaultKind::SlowDisks | FaultKind::SlowSharedStorage(_) | FaultKind::Kill(TargetNodes::Leader) => {
                true
            }
            _ => !fault.links.is_empty(),
        })
    }

    pub fn step(&mut self, now_ms: u64, hosts: &mut [SimHost]) {
        for index in 0..self.faults.len() {
            let ScheduledFault { kind, begin_ms, end_ms, state, ref nodes, .. } = self.faults[index];
            let is_corruption = matches!(kind, FaultKind::Corrupt(..)) && !nodes.is_empty();
            let is_replacing = kind == FaultKind::ReplaceMember && !nodes.is_empty();
            match state {
                FaultState::Pending if begin_ms <= now_ms => self.inject(now_ms, index, hosts),
                FaultState::Active if end_ms <= now_ms => {
                    // A corruption lasts until it is repaired.
                    if is_corruption && !self.corrupter.resolve(hosts, &self.checker) {
                        continue;
                    }
                    if is_replacing && !self.checker.is_stable_voter(REPLACEMENT_NODE) {
                        continue;
                    }
                    let sync_ms = hosts.iter().map(|host| host.disk.sync_latency_ms()).max().unwrap_or(0);
                    let recovery_ms = sync_ms + ROUND_TRIPS_PER_FAILOVER * self.network.round_trip_ms();
                    self.recovered_ms = self.recovered_ms.max(now_ms + recovery_ms);
                    self.heal(now_ms, index, hosts);
                }
                _ => continue,
            }
            self.fault_free_since_ms = None;
        }
        if self.active().next().is_none() && now_ms >= self.recovered_ms {
            self.fault_free_since_ms.get_or_insert(now_ms);
        }
    }

    fn inject(&mut self, now_ms: u64, index: usize, hosts: &mut [SimHost]) {
        // A node that has recovered from its loss may be stopped during the next one.
        if self.may_lose_disk(hosts) {
            self.lost_disk = None;
        }
        let kind = self.faults[index].kind;
        let mut nodes = match kind {
            FaultKind::ReplaceMember if hosts.iter().any(|host| host.id == REPLACEMENT_NODE) => {
                self.faults[index].nodes.clone()
            }
            _ => targets(kind, hosts, &self.checker),
        };
        let (detectors, until_ms) = &self.detectors;
        nodes.retain(|id| now_ms >= *until_ms || !detectors.contains(id));
        let loses_data = matches!(
            kind,
            FaultKind::Corrupt(..) | FaultKind::ReplaceMember | FaultKind::FailBarrierWrites(_)
        );
        if loses_data && !self.may_lose_disk(hosts) {
            nodes.clear();
        }
        let links = self.links_to_cut(kind, &nodes, hosts);
        for (from, to) in &links {
            self.network.cut(*from, *to);
            self.checker.trace(format!("the link from {from} to {to} is cut"));
        }
        self.faults[index].links = links;
        self.checker.trace(format!("{kind:?} at {nodes:?} begins"));
        if let (FaultKind::SwapMembers(_) | FaultKind::SwapClusters, [one, other]) = (kind, nodes.as_slice())
        {
            self.network.swap(*one, *other);
        }
        for host in hosts.iter_mut().filter(|host| nodes.contains(&host.id)) {
            self.inject_on_host(kind, host);
        }
        if kind == FaultKind::ReplaceMember && !nodes.is_empty() {
            hosts.iter_mut().filter(|host| host.id == REPLACEMENT_NODE).for_each(SimHost::commission);
        }
        let fault = &mut self.faults[index];
        (fault.nodes, fault.state) = (nodes, FaultState::Active);
    }

    fn inject_on_host(&mut self, kind: FaultKind, host: &mut SimHost) {
        match kind {
            FaultKind::Kill(_) | FaultKind::EmptyDisk(_) => host.kill(),
            FaultKind::CutPower(_) => {
                let rng = &mut self.rng;
                host.cut_power(|writes| rng.random_range(0..=writes));
            }
            FaultKind::Pause(_) | FaultKind::PauseAcrossPurge(_) => host.set_cpu(CpuAllocation::Paused),
            FaultKind::PauseWithRequests(_) => {
                host.set_cpu(CpuAllocation::Paused);
                self.paused_node.store(host.id, Ordering::Relaxed);
            }
            FaultKind::SlowReconnect => {
                self.network.begin_reconnect(host.id);
                self.paused_node.store(host.id, Ordering::Relaxed);
            }
            FaultKind::Starve(_) => host.set_cpu(CpuAllocation::Starved(self.rng.random_range(5..100))),
            FaultKind::Restart(_) => host.terminate(),
            FaultKind::FailLogWrites(_) => host.fail_log_writes(),
            FaultKind::FailBarrierWrites(_) => {
                self.lost_disk = Some((host.id, host.last_applied()));
                host.restart_with_unwritable_barrier();
            }
            FaultKind::StallDisk(_) => host.disk.set_stalled(true),
            FaultKind::SlowDisks => host.disk.set_sync_latency(self.rng.random_range(20..400)),
            FaultKind::SlowSharedStorage(sync_ms) => host.disk.set_sync_latency(sync_ms),
            FaultKind::SlowNetwork => self.network.slow_down(self.rng.random_range(5..40)),
            FaultKind::LimitRate(_, bytes_per_ms) => self.network.limit_inbound_rate(host.id, bytes_per_ms),
            FaultKind::ShiftWallClock(_, by_ms) => host.shift_wall_clock(by_ms),
            // A copy of the only voter's disk would be a complete cluster of its own.
            FaultKind::StaleDisk(_) if self.checker.voters().iter().any(|voters| voters.len() == 1) => {}
            FaultKind::StaleDisk(_) => host.back_up_disk(),
            FaultKind::Corrupt(_, corruption) => self.corrupter.inject(corruption, host, &mut self.rng),
            FaultKind::TransferLeadership => host.transfer_leadership(),
            FaultKind::ReplaceMember => host.retire(),
            FaultKind::SwapMembers(_)
            | FaultKind::SwapClusters
            | FaultKind::Isolate(_)
            | FaultKind::DropOutbound(_)
            | FaultKind::DropInbound(_)
            | FaultKind::CutLinks(_)
            | FaultKind::StrandLeader
            | FaultKind::Overload(_)
            | FaultKind::IssuerOutage
            | FaultKind::StaggeredReturn
            | FaultKind::AbandonedMemberChange
            | FaultKind::RollingRestart
            | FaultKind::PauseAfterElection
            | FaultKind::PauseAfterStall
            | FaultKind::CutOff(_)
            | FaultKind::Proxy
            | FaultKind::FailoverOnSlowStorage { .. }
            | FaultKind::LoseWrites(_)
            | FaultKind::CorruptBeforeCatchUp(_)
            | FaultKind::CorruptBeforePowerCut(_) => {}
        }
    }

    fn heal(&mut self, now_ms: u64, index: usize, hosts: &mut [SimHost]) {
        let ScheduledFault { kind, ref nodes, ref links, .. } = self.faults[index];
        links.iter().for_each(|(from, to)| self.network.heal(*from, *to));
        self.checker.trace(format!("{kind:?} at {nodes:?} is over"));
        if let (FaultKind::SwapMembers(_) | FaultKind::SwapClusters, [one, other]) = (kind, nodes.as_slice())
        {
            self.network.swap_back(*one, *other);
        }
        let mut may_lose_disk = self.may_lose_disk(hosts);
        let applied = hosts.iter().map(SimHost::last_applied).max().unwrap_or(0);
        // A stale disk is undetectable while the nodes that hold the missing writes are down.
        if let FaultKind::StaleDisk(_) = kind {
            let can_detect = |host: &&SimHost| {
                host.is_healthy() && host.last_applied() == applied && !nodes.contains(&host.id)
            };
            let detectors: Vec<NodeId> = hosts.iter().filter(can_detect).map(|host| host.id).collect();
            // A node that another fault has stopped stays down until that fault ends.
            let is_stopped =
                |host: &SimHost| nodes.contains(&host.id) && (!host.is_running() || host.has_storage_fault);
            may_lose_disk &= !detectors.is_empty() && !hosts.iter().any(is_stopped);
            self.detectors = (detectors, now_ms + STALE_DISK_DETECTION_MS);
        }
        for host in hosts.iter_mut().filter(|host| nodes.contains(&host.id)) {
            let loses_data = matches!(kind, FaultKind::EmptyDisk(_) | FaultKind::StaleDisk(_));
            if loses_data && may_lose_disk {
                self.lost_disk = Some((host.id, applied));
            }
            self.heal_on_host(kind, host, may_lose_disk);
        }
        self.faults[index].state = FaultState::Finished;
    }

    /// Whether the last node to lose data, through disk loss, corruption or replacement, has recovered. A
    /// cluster cannot survive two concurrent losses, or the loss of its only voter.
    fn may_lose_disk(&self, hosts: &[SimHost]) -> bool {
        let has_caught_up = |id, index| {
            let mut caught_up =
                hosts.iter().filter(|host| host.consensus().is_some_and(Consensus::caught_up));
            caught_up.any(|host| host.id == id && host.last_applied() >= index)
        };
        let is_active_loss = |fault: &ScheduledFault| {
            matches!(fault.kind, FaultKind::Corrupt(..) | FaultKind::ReplaceMember)
                && fault.state == FaultState::Active
                && !fault.nodes.is_empty()
        };
        self.lost_disk.is_none_or(|(id, index)| has_caught_up(id, index))
            && !self.faults.iter().any(is_active_loss)
            && self.checker.voters().iter().all(|voters| voters.len() >= 3)
    }

    fn heal_on_host(&self, kind: FaultKind, host: &mut SimHost, may_lose_disk: bool) {
        match kind {
            FaultKind::Kill(_) => host.start(),
            FaultKind::EmptyDisk(_) => {
                if may_lose_disk {
                    host.wipe_disk();
                }
                host.start();
            }
            FaultKind::StaleDisk(_) if may_lose_disk => {
                host.kill();
                host.restore_disk();
                self.checker.record_rollback(host.id);
                host.start();
            }
            FaultKind::CutPower(_) => host.restore_power(),
            FaultKind::Pause(_) | FaultKind::Starve(_) | FaultKind::PauseAcrossPurge(_) => {
                host.set_cpu(CpuAllocation::Unlimited)
            }
            FaultKind::PauseWithRequests(_) => {
                host.set_cpu(CpuAllocation::Unlimited);
                self.paused_node.store(0, Ordering::Relaxed);
            }
            FaultKind::SlowReconnect => {
                self.network.finish_reconnect(host.id);
                self.paused_node.store(0, Ordering::Relaxed);
            }
            FaultKind::Restart(_) => {
                if host.is_running() {
                    host.kill();
                }
                host.start();
            }
            FaultKind::FailLogWrites(_) => host.repair_storage(),
            FaultKind::FailBarrierWrites(_) => {
                if host.last_applied() > 0 {
                    self.checker
                        .record_violation(format!("node {} joined without storing its barrier", host.id));
                }
                host.repair_storage();
            }
            FaultKind::StallDisk(_) => host.disk.set_stalled(false),
            FaultKind::SlowDisks | FaultKind::SlowSharedStorage(_) => host.disk.set_sync_latency(0),
            FaultKind::SlowNetwork => self.network.slow_down(0),
            FaultKind::LimitRate(..) => self.network.restore_inbound_rate(host.id),
            FaultKind::ShiftWallClock(_, by_ms) => host.shift_wall_clock(-by_ms),
            FaultKind::StaleDisk(_)
            | FaultKind::SwapMembers(_)
            | FaultKind::SwapClusters
            | FaultKind::Isolate(_)
            | FaultKind::DropOutbound(_)
            | FaultKind::DropInbound(_)
            | FaultKind::CutLinks(_)
            | FaultKind::StrandLeader
            | FaultKind::Overload(_)
            | FaultKind::IssuerOutage
            | FaultKind::StaggeredReturn
            | FaultKind::AbandonedMemberChange
            | FaultKind::RollingRestart
            | FaultKind::PauseAfterElection
            | FaultKind::PauseAfterStall
            | FaultKind::TransferLeadership
            | FaultKind::ReplaceMember
            | FaultKind::CutOff(_)
            | FaultKind::Proxy
            | FaultKind::FailoverOnSlowStorage { .. }
            | FaultKind::LoseWrites(_)
            | FaultKind::Corrupt(..)
            | FaultKind::CorruptBeforeCatchUp(_)
            | FaultKind::CorruptBeforePowerCut(_) => {}
        }
    }

    /// The links that a fault on `nodes` cuts, as (from, to).
    fn links_to_cut(
        &mut self,
        kind: FaultKind,
        nodes: &[NodeId],
        hosts: &[SimHost],
    ) -> Vec<(NodeId, NodeId)> {
        let ids = || hosts.iter().map(|host| host.id);
        let others: Vec<NodeId> = ids().filter(|id| !nodes.contains(id)).collect();
        let is_cut = |(from, to): &(NodeId, NodeId)| {
            let touches = |id: &NodeId| id == from || id == to;
            match (kind, others.as_slice()) {
                (FaultKind::Isolate(_), _) => nodes.iter().any(touches),
                (FaultKind::DropOutbound(_), _) => nodes.contains(from),
                (FaultKind::DropInbound(_), _) => nodes.contains(to),
                (FaultKind::CutLinks(percent), _) => {
                    nodes.contains(from) && nodes.contains(to) && self.rng.random_ratio(percent, 100)
                }
                (FaultKind::StrandLeader, [reached, isolated, ..]) if !nodes.is_empty() => {
                    touches(isolated) || (nodes.iter().any(touches) && !touches(reached))
                }
                _ => false,
            }
        };
        let links = ids().flat_map(|from| ids().map(move |to| (from, to)));
        links.filter(|(from, to)| from != to).filter(is_cut).collect()
    }
}

fn fault(kind: FaultKind, begin_ms: u64, end_ms: u64) -> ScheduledFault {
    ScheduledFault {
        kind,
        begin_ms,
        end_ms,
        nodes: Vec::new(),
        links: Vec::new(),
        state: FaultState::Pending,
    }
}

/// Expands [`FaultKind::StaggeredReturn`] into one fault per node. Each delay counts from the previous return.
fn staggered_return(size: usize, begin_ms: u64, latest_ms: u64, rng: &mut StdRng) -> Vec<ScheduledFault> {
    let outage_ms = begin_ms + 1000;
    let kill_follower = FaultKind::Kill(TargetNodes::Follower);
    let mut stops = vec![(kill_follower, begin_ms); size / 2];
    stops.push((FaultKind::Kill(TargetNodes::Leader), outage_ms));
    stops.push((FaultKind::EmptyDisk(TargetNodes::Follower), outage_ms));
    stops.resize(size, (kill_follower, outage_ms));
    let mut returns_ms = Vec::new();
    let mut return_ms = outage_ms;
    for _ in 0..size {
        return_ms = return_ms.min(latest_ms) + RETURN_DELAYS_MS.choose(rng).expect("a delay");
        returns_ms.push(return_ms);
    }
    returns_ms.shuffle(rng);
    stops
        .into_iter()
        .zip(returns_ms)
        .map(|((kind, stop_ms), return_ms)| fault(kind, stop_ms, return_ms))
        .collect()
}

/// Schedules an operator's routines, one at a time and regardless of the node faults.
fn schedule_routines(routines: &[FaultKind], run_ms: u64, rng: &mut StdRng) -> Vec<ScheduledFault> {
    const MAX_ROUTINE_MS: u64 = 3 * RESTART_INTERVAL_MS;
    let (mut routines, mut faults) = (routines.to_vec(), Vec::new());
    let mut begin_ms = QUIET_START_MS + rng.random_range(0..30_000);
    while begin_ms + MAX_ROUTINE_MS + QUIET_END_MS < run_ms
        && let Some(kind) = routines.choose(rng).copied()
    {
        let mut steps = expand(kind, begin_ms, begin_ms + RESTART_MS);
        if kind == FaultKind::ReplaceMember {
            steps[0].nodes = vec![rng.random_range(1..=3)];
            routines.retain(|other| *other != kind);
        }
        faults.extend(steps);
        begin_ms += MAX_ROUTINE_MS + rng.random_range(0..30_000);
    }
    faults
}

/// A brief `interruption`, and then the pause of a follower if the fault lasts long enough.
fn pause_after(interruption: FaultKind, begin_ms: u64, end_ms: u64) -> Vec<ScheduledFault> {
    const INTERRUPTION_MS: u64 = 2000;
    const PAUSE_DELAY_MS: u64 = 2500;
    let mut faults = vec![fault(interruption, begin_ms, end_ms.min(begin_ms + INTERRUPTION_MS))];
    if begin_ms + PAUSE_DELAY_MS < end_ms {
        faults.push(fault(FaultKind::Pause(TargetNodes::Follower), begin_ms + PAUSE_DELAY_MS, end_ms));
    }
    faults
}

/// Expands a compound fault into its individual faults.
fn expand(kind: FaultKind, begin_ms: u64, end_ms: u64) -> Vec<ScheduledFault> {
    let loss = match kind {
        FaultKind::LoseWrites(loss) => loss,
        FaultKind::CorruptBeforeCatchUp(corruption) => {
            // Corrupt the state early so that it reaches a snapshot. Corrupt a snapshot late, or a new one
            // would replace it.
            let corrupt_ms = if corruption == Corruption::State { begin_ms + 1 } else { end_ms - 1 };
            return vec![
                fault(FaultKind::Kill(TargetNodes::Follower), begin_ms, end_ms),
                fault(FaultKind::Corrupt(TargetNodes::Leader, corruption), corrupt_ms, end_ms + CATCH_UP_MS),
            ];
        }
        FaultKind::FailoverOnSlowStorage { sync_ms, is_crash } => {
            let failure = if is_crash { FaultKind::Kill } else { FaultKind::Isolate };
            return vec![
                fault(FaultKind::SlowSharedStorage(sync_ms), begin_ms, end_ms),
                fault(failure(TargetNodes::Leader), begin_ms + (end_ms - begin_ms) / 10, end_ms),
            ];
        }
        FaultKind::PauseAfterElection => return pause_after(FaultKind::TransferLeadership, begin_ms, end_ms),
        FaultKind::PauseAfterStall => {
            return pause_after(FaultKind::StallDisk(TargetNodes::All), begin_ms, end_ms);
        }
        FaultKind::ReplaceMember => {
            return vec![ScheduledFault { nodes: vec![3], ..fault(kind, begin_ms, end_ms) }];
        }
        FaultKind::RollingRestart => {
            let restart = |(step, node): (u64, NodeId)| {
                let delay_ms = step * RESTART_INTERVAL_MS;
                fault(FaultKind::Restart(TargetNodes::Node(node)), begin_ms + delay_ms, end_ms + delay_ms)
            };
            return (0..).zip([3, 2, 1]).map(restart).collect();
        }
        FaultKind::CorruptBeforePowerCut(corruption) => {
            return vec![
                fault(FaultKind::Corrupt(TargetNodes::Follower, corruption), begin_ms, end_ms + 1),
                fault(FaultKind::CutPower(TargetNodes::Follower), begin_ms, end_ms),
            ];
        }
        _ => return vec![fault(kind, begin_ms, end_ms)],
    };
    let (follower_down_ms, data_loss_ms) =
        (begin_ms + (end_ms - begin_ms) / 3, begin_ms + (end_ms - begin_ms) / 2);
    let data_loss = match loss {
        DataLoss::Everything => {
            fault(FaultKind::EmptyDisk(TargetNodes::Follower), follower_down_ms, data_loss_ms)
        }
        DataLoss::RecentWrites => {
            fault(FaultKind::StaleDisk(TargetNodes::Follower), begin_ms + 1, data_loss_ms)
        }
    };
    // Only the leader can tell that a stale disk lacks acknowledged writes, so it must stay up briefly.
    let (leader_down_ms, other_up_ms) = match loss {
        DataLoss::Everything => (follower_down_ms + 1, data_loss_ms),
        DataLoss::RecentWrites => {
            (data_loss_ms + STALE_DISK_DETECTION_MS, data_loss_ms + STALE_DISK_DETECTION_MS + 200)
        }
    };
    vec![
        fault(FaultKind::Kill(TargetNodes::Follower), begin_ms, other_up_ms),
        data_loss,
        fault(FaultKind::Kill(TargetNodes::Leader), leader_down_ms, end_ms.max(other_up_ms + 1000)),
    ]
}

/// Selects the nodes for a fault, skipping those that are already down or impaired.
fn targets(kind: FaultKind, hosts: &[SimHost], checker: &InvariantChecker) -> Vec<NodeId> {
    let target = match kind {
        // These faults need peers: a single node cannot recover lost data or swap its address.
        FaultKind::EmptyDisk(_)
        | FaultKind::StaleDisk(_)
        | FaultKind::Corrupt(..)
        | FaultKind::SwapMembers(_)
        | FaultKind::SwapClusters
            if hosts.len() == 1 =>
        {
            return Vec::new();
        }
        FaultKind::Kill(target)
        | FaultKind::CutPower(target)
        | FaultKind::Pause(target)
        | FaultKind::PauseWithRequests(target)
        | FaultKind::Starve(target)
        | FaultKind::Restart(target)
        | FaultKind::Isolate(target)
        | FaultKind::DropOutbound(target)
        | FaultKind::DropInbound(target)
        | FaultKind::StallDisk(target)
        | FaultKind::Overload(target)
        | FaultKind::FailLogWrites(target)
        | FaultKind::FailBarrierWrites(target)
        | FaultKind::ShiftWallClock(target, _)
        | FaultKind::LimitRate(target, _)
        | FaultKind::EmptyDisk(target)
        | FaultKind::StaleDisk(target)
        | FaultKind::SwapMembers(target)
        | FaultKind::Corrupt(target, _)
        | FaultKind::PauseAcrossPurge(target) => target,
        FaultKind::SlowDisks
        | FaultKind::SlowSharedStorage(_)
        | FaultKind::SlowNetwork
        | FaultKind::CutLinks(_) => TargetNodes::All,
        FaultKind::TransferLeadership | FaultKind::StrandLeader => TargetNodes::Leader,
        FaultKind::SlowReconnect => TargetNodes::Follower,
        FaultKind::SwapClusters => return vec![3, NEIGHBOR_ID_OFFSET + 3],
        FaultKind::AbandonedMemberChange
        | FaultKind::IssuerOutage
        | FaultKind::StaggeredReturn
        | FaultKind::RollingRestart
        | FaultKind::PauseAfterElection
        | FaultKind::PauseAfterStall
        | FaultKind::ReplaceMember
        | FaultKind::CutOff(_)
        | FaultKind::Proxy
        | FaultKind::FailoverOnSlowStorage { .. }
        | FaultKind::LoseWrites(_)
        | FaultKind::CorruptBeforeCatchUp(_)
        | FaultKind::CorruptBeforePowerCut(_) => return Vec::new(),
    };
    let is_leader = |host: &&SimHost| host.status().is_some_and(|status| status.role == Role::Leader);
    let healthy = || hosts.iter().filter(|host| host.is_healthy());
    let followers = || healthy().filter(|host| !is_leader(host)).map(|host| host.id);
    let max_targets = if matches!(kind, FaultKind::SwapMembers(_)) { 2 } else { hosts.len() };
    let voting_followers = || followers().filter(|id| checker.is_target_voter(*id));
    let majority = healthy().filter(|host| checker.is_target_voter(host.id)).count() / 2 + 1;
    match target {
        TargetNodes::Leader => healthy().filter(is_leader).map(|host| host.id).take(1).collect(),
        TargetNodes::Follower => followers().take(1).collect(),
        TargetNodes::LastFollower => followers().rfind(|id| checker.is_member(*id)).into_iter().collect(),
        TargetNodes::BothFollowers => followers().take(max_targets).collect(),
        TargetNodes::Majority => {
            let leader = healthy().filter(is_leader).map(|host| host.id);
            leader.chain(voting_followers()).take(majority).collect()
        }
        TargetNodes::MajorityWithoutLeader => voting_followers().take(majority).collect(),
        TargetNodes::Node(node) => healthy().map(|host| host.id).filter(|id| *id == node).collect(),
        TargetNodes::All => healthy().map(|host| host.id).take(max_targets).collect(),
    }
}
