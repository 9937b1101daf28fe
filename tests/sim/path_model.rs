//! A model of the leases that a broken path must and must not hold, for the [sticky clients](super::sticky_client).
//!
//! The model knows when each process died and which faults are injected, and checks both directions:
//!
//! - A live client that stays with its node keeps its lease, within the hold limit.
//! - A dead process leaves one lease after its last heartbeat, or after the last time that the lease clock may have
//!   paused or restarted. It may stay for up to the limit only if a fault began before it had lapsed, and either
//!   affected its path or found fewer than half of its application healthy.
//!
//! [`super::fault_effects`] lists what each kind of fault can justify. A stopped node and an election justify no hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, Registry};
use rs_registry_support::runtime::lock;

use super::fault_effects::FaultEffect;
use super::fault_kinds::{FaultKind, TargetNodes};
use super::faults::{FaultInjector, REPLACEMENT_NODE};
use super::fleet::LAPTOP_LANE;
use super::host::SimHost;
use super::invariants::InvariantChecker;
use super::lease_model::HoldLimits;
use super::network::NodeId;

/// Maximum delay between a lease's expiry and its removal.
const EXPIRY_LAG_MS: u64 = 1000;
/// A path that breaks this long after a lease lapsed was seen to work in between.
const VERIFICATION_LAG_MS: u64 = 1500;
/// The same if the leader changes, because its successor cannot know what it was about to record.
const HANDOVER_LAG_MS: u64 = 2500;
/// The short leases of a run last up to 10 s, and are overdue within this time.
const SHORT_OVERDUE_MS: u64 = 6700;
/// A node is unreachable after a second without a response, and the last one can be 300 ms older than the fault.
const MIN_UNRESPONSIVE_MS: u64 = 700;
/// A time of 5 s without a quorum is a gap. The nodes sample their contact, so they can overestimate it.
const MIN_GAP_MS: u64 = 4400;
/// How long after its end a fault may still explain a missing heartbeat: the leader polls its peers every 5 s, and
/// does not trust the heartbeats of the next 3 s.
const MIN_AFTERMATH_MS: u64 = 9000;
/// How much longer a fault can seem to the leader, and the longest gap between two that can seem like one.
const DETECTION_LAG_MS: u64 = 3000;
/// Maximum difference between the leader's and the model's time for the same event.
const TOLERANCE_MS: u64 = 100;
/// Maximum delay between the end of the floor and the removal of a lease that it held.
const FLOOR_LAG_MS: u64 = 1000 + EXPIRY_LAG_MS;
/// The longest that a heartbeat can be retransmitted. No fault of a run lasts as long.
const MAX_AFTERMATH_MS: u64 = 120_000;
/// An instance that starts this much later than another can replace it: 30 s of log time, which may run slow.
pub const REPLACEMENT_GAP_MS: u64 = 35_000;

/// Tracks which missing heartbeats a series of faults may explain. After a long fault, a heartbeat can be a late
/// retransmission for as long again.
#[derive(Clone, Copy, Default)]
pub struct FaultAftermath {
    since_ms: u64,
    last_ms: u64,
    until_ms: u64,
}

impl FaultAftermath {
    pub fn record_fault(&mut self, at_ms: u64) {
        self.record_period(at_ms.max(self.since_ms), at_ms);
    }

    fn record_period(&mut self, since_ms: u64, at_ms: u64) {
        if since_ms > self.last_ms + DETECTION_LAG_MS {
            self.since_ms = since_ms;
        }
        self.since_ms = self.since_ms.min(since_ms);
        self.last_ms = self.last_ms.max(at_ms);
        let aftermath_ms = MIN_AFTERMATH_MS.max(self.last_ms - self.since_ms + DETECTION_LAG_MS);
        self.until_ms = self.until_ms.max(self.last_ms + aftermath_ms);
    }

    /// A jump of log time during a fault cannot be told from a suspended machine, so it counts toward the fault's length.
    pub fn record_clock_jump(&mut self, at_ms: u64) {
        self.until_ms = self.until_ms.max(at_ms + MAX_AFTERMATH_MS);
    }

    pub fn may_explain_silence_after(&self, heartbeat_ms: u64) -> bool {
        heartbeat_ms < self.until_ms
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dependency {
    Node(NodeId),
    Issuer,
}

/// A client's last acknowledged heartbeat.
pub struct SentHeartbeat {
    pub path: Vec<Dependency>,
    pub lease_ms: u64,
    pub sent_ms: u64,
    pub acknowledged_ms: u64,
    /// From the first attempt of the process's latest registration to its acknowledgment.
    pub registered_ms: (u64, u64),
}

struct PathLease {
    heartbeat: SentHeartbeat,
    /// The log index that the client's node had applied by then, at most.
    index: Option<u64>,
    is_alive: bool,
    /// The client has tried another node since, which the cluster cannot know.
    has_failed_over: bool,
    /// Before the lease lapsed, a fault may have broken its path.
    may_be_held: bool,
    /// Before the lease lapsed, some node may have been unreachable. Or there was a gap.
    may_hang: bool,
    /// The last election or slow write before the lease was overdue.
    interrupted_ms: Option<u64>,
    /// A fault has one cutoff for all leases. Until this time, it also holds this one, because an interruption before
    /// its lapse has kept a shorter lease from becoming overdue.
    shares_cutoff_until_ms: u64,
}

impl PathLease {
    fn overdue_after_ms(&self) -> u64 {
        self.heartbeat.lease_ms * 2 / 3
    }

    /// Only time in which the cluster accepts renewals counts, so an interruption can restart the period.
    fn latest_overdue_ms(&self) -> u64 {
        self.heartbeat.acknowledged_ms.max(self.interrupted_ms.unwrap_or(0)) + self.overdue_after_ms()
    }

    /// When the lease is overdue, and has been silent for one interval more than that takes.
    fn lapsed_ms(&self) -> u64 {
        let own_ms = self.latest_overdue_ms().max(self.heartbeat.acknowledged_ms + self.heartbeat.lease_ms);
        own_ms.max(self.shares_cutoff_until_ms)
    }

    fn is_healthy(&self, now_ms: u64) -> bool {
        now_ms + TOLERANCE_MS < self.heartbeat.sent_ms + self.overdue_after_ms()
    }
}

#[derive(Default)]
struct ApplicationState {
    /// When fewer than half of the instances may last have been healthy.
    below_floor_ms: u64,
    /// When a client may last have returned while the application was below the floor.
    returned_ms: u64,
    /// Includes removed ones.
    instances: BTreeSet<InstanceId>,
    /// The leases that were removed since the last deployment, or `None` if there was none. Each may have used up a
    /// replacement.
    removals: Option<usize>,
}

#[derive(Default)]
struct PathState {
    leases: BTreeMap<InstanceKey, PathLease>,
    applications: BTreeMap<AppName, ApplicationState>,
    /// The overloaded nodes and the issuer, while they turn clients away.
    rejecting: Vec<Dependency>,
    paused_followers: Vec<NodeId>,
    /// The node whose address leads to its replacement. Clients use it until it leaves the membership.
    retired: Option<NodeId>,
    broken: BTreeMap<Dependency, FaultAftermath>,
    /// The faults in which a node neither responded nor refused connections.
    unreachable: FaultAftermath,
    /// The times without a quorum, which justify only the floor.
    gaps: FaultAftermath,
    /// The nodes that were unreachable when they were last members.
    unreachable_members: BTreeSet<NodeId>,
    /// The faults in which the leader's lease clock may have paused or restarted. That alone justifies no hold.
    disturbed: FaultAftermath,
    /// Since when each member has been running without having caught up.
    starting_ms: BTreeMap<NodeId, u64>,
    /// Since when the latest leader has been unreachable.
    leader_unreachable_ms: Option<u64>,
    /// The newest log index, and when it was first applied.
    committed_index: u64,
    committed_ms: u64,
    /// When a fault other than a clock shift last affected a node.
    node_fault_ms: Option<u64>,
    log_time_ms: i64,
}

#[derive(Clone)]
pub struct PathModel {
    max_hold_ms: u64,
    distance_lag_ms: u64,
    state: Arc<Mutex<PathState>>,
}

impl PathModel {
    pub fn new(limits: HoldLimits) -> Self {
        Self { max_hold_ms: limits.path_ms, distance_lag_ms: limits.distance_lag_ms, state: Arc::default() }
    }

    pub fn record_heartbeat(&self, key: &InstanceKey, mut heartbeat: SentHeartbeat) {
        let mut state = lock(&self.state);
        if state.retired.is_some_and(|retired| heartbeat.path.contains(&Dependency::Node(retired))) {
            heartbeat.path.push(Dependency::Node(REPLACEMENT_NODE));
        }
        let lease = PathLease {
            // Until it sees a newer token, the leader cannot distinguish a crash from an outage of the issuer.
            may_be_held: heartbeat.path.contains(&Dependency::Issuer),
            heartbeat,
            index: None,
            is_alive: true,
            has_failed_over: false,
            may_hang: false,
            interrupted_ms: None,
            shares_cutoff_until_ms: 0,
        };
        let now_ms = lease.heartbeat.acknowledged_ms;
        let previous = state.leases.insert(key.clone(), lease);
        let application = state.applications.entry(key.app.clone()).or_default();
        let has_renewed_before = !application.instances.insert(key.id.clone());
        let has_returned = has_renewed_before && previous.is_none_or(|previous| !previous.is_healthy(now_ms));
        if has_returned && now_ms <= application.below_floor_ms + TOLERANCE_MS {
            application.returned_ms = now_ms;
        }
    }

    pub fn record_failover(&self, key: &InstanceKey) {
        lock(&self.state).leases.entry(key.clone()).and_modify(|lease| lease.has_failed_over = true);
    }

    pub fn record_death(&self, key: &InstanceKey) {
        lock(&self.state).leases.entry(key.clone()).and_modify(|lease| lease.is_alive = false);
    }

    pub fn record_deployment(&self, app: &str) {
        lock(&self.state).applications.entry(app_name(app)).or_default().removals = Some(0);
    }

    pub fn is_rejecting(&self, dependency: Dependency) -> bool {
        lock(&self.state).rejecting.contains(&dependency)
    }

    /// When the lease clock may last have paused or restarted.
    pub fn disturbed_ms(&self) -> u64 {
        lock(&self.state).disturbed.last_ms
    }

    pub fn paused_followers(&self) -> Vec<NodeId> {
        lock(&self.state).paused_followers.clone()
    }

    pub fn check(&self, now_ms: u64, hosts: &[SimHost], faults: &FaultInjector, checker: &InvariantChecker) {
        let mut state = lock(&self.state);
        state.observe_faults(now_ms, hosts, faults, checker);
        state.attribute_silence(now_ms);
        let Some(newest) = hosts.iter().filter_map(SimHost::machine).max_by_key(|state| state.last_applied())
        else {
            return;
        };
        state.observe_log_time(now_ms, newest.with_registry(Registry::now_ms), hosts, checker);
        newest.with_registry(|registry| state.observe_floors(now_ms, registry));

        let PathState { leases, applications, disturbed, .. } = &mut *state;
        leases.retain(|key, lease| {
            // After a restart, no running node may have the heartbeat yet.
            if newest.last_applied() < *lease.index.get_or_insert(checker.committed_index()) {
                return true;
            }
            let application = applications.get_mut(&key.app).expect("a known application");
            let is_listed = newest.with_registry(|registry| registry.get(key).is_some());
            let violation = if is_listed {
                self.check_listed(lease, application, disturbed, now_ms.saturating_sub(self.distance_lag_ms))
            } else {
                application.removals = application.removals.map(|removals| removals + 1);
                self.check_removed(lease, now_ms)
            };
            if let Some(violation) = violation {
                checker.record_violation(format!("{} {violation} {:?}", key.id, lease.heartbeat.path));
            }
            is_listed
        });
    }

    fn check_removed(&self, lease: &PathLease, now_ms: u64) -> Option<&'static str> {
        let limit_ms = lease.heartbeat.sent_ms + lease.heartbeat.lease_ms + self.max_hold_ms;
        let must_be_listed = lease.is_alive && !lease.has_failed_over && now_ms < limit_ms;
        must_be_listed.then_some("expired on the broken path")
    }

    fn check_listed(
        &self,
        lease: &PathLease,
        application: &ApplicationState,
        disturbed: &FaultAftermath,
        now_ms: u64,
    ) -> Option<&'static str> {
        let expiry_ms = lease.heartbeat.acknowledged_ms.max(disturbed.last_ms) + lease.heartbeat.lease_ms;
        if lease.is_alive || now_ms <= expiry_ms + EXPIRY_LAG_MS {
            return None;
        }
        if now_ms > expiry_ms + self.max_hold_ms + DETECTION_LAG_MS {
            return Some("is held beyond the limit on the path");
        }
        if lease.may_be_held {
            return None;
        }
        if lease.may_hang {
            let interval_ms = lease.heartbeat.lease_ms / 3;
            let floor_end_ms = application.below_floor_ms.max(application.returned_ms + interval_ms);
            return (now_ms >= floor_end_ms + FLOOR_LAG_MS)
                .then_some("is held above the floor on the healthy path");
        }
        Some("is held although it had lapsed before any fault on the healthy path")
    }
}

impl PathState {
    /// Records the faults that may explain why a lease is not renewed. One that begins after the lease has lapsed
    /// explains nothing.
    fn attribute_silence(&mut self, now_ms: u64) {
        for lease in self.leases.values_mut() {
            let may_explain =
                |faults: &FaultAftermath| faults.may_explain_silence_after(lease.heartbeat.sent_ms);
            let was_disturbed = may_explain(&self.disturbed);
            // The faults of a disturbed cluster are recorded late.
            let lag_ms = if was_disturbed { HANDOVER_LAG_MS } else { VERIFICATION_LAG_MS };
            // Any client backs off after a gap, and its next attempt may run into a later fault.
            let may_back_off = may_explain(&self.gaps);
            lease.may_hang |= may_back_off;
            if now_ms >= lease.lapsed_ms() + lag_ms && !may_back_off {
                continue;
            }
            if self.disturbed.last_ms >= lease.heartbeat.sent_ms && now_ms < lease.lapsed_ms() + lag_ms {
                if now_ms < lease.latest_overdue_ms() + lag_ms {
                    lease.interrupted_ms = Some(self.disturbed.last_ms);
                } else if lease.overdue_after_ms() > SHORT_OVERDUE_MS {
                    lease.shares_cutoff_until_ms = self.disturbed.last_ms + SHORT_OVERDUE_MS;
                }
            }
            let mut path_faults = lease.heartbeat.path.iter().filter_map(|part| self.broken.get(part));
            lease.may_be_held |= path_faults.any(may_explain);
            lease.may_hang |= may_explain(&self.unreachable);
        }
    }

    fn observe_floors(&mut self, now_ms: u64, registry: &Registry) {
        for (app, application) in &mut self.applications {
            let leases = self.leases.iter().filter(|(key, _)| key.app == *app).map(|(_, lease)| lease);
            let (healthy, unhealthy): (Vec<_>, Vec<_>) = leases.partition(|lease| lease.is_healthy(now_ms));
            let replaced =
                application.removals.map_or(0, |removals| certainly_replaced(&healthy, &unhealthy, removals));
            if healthy.len() * 2 + replaced < registry.instances_of(app).count() {
                application.below_floor_ms = now_ms;
            }
        }
    }

    fn record_unreachable(&mut self, node: NodeId, since_ms: u64, now_ms: u64) {
        let faults = self.broken.entry(Dependency::Node(node)).or_default();
        faults.record_period(since_ms, now_ms);
        // An overload that turns into an outage is one fault, and clients back off for all of it.
        self.unreachable.record_period(faults.since_ms, now_ms);
    }

    fn record_all_unreachable(&mut self, hosts: &[SimHost], since_ms: u64, now_ms: u64) {
        self.disturbed.record_fault(now_ms);
        for host in hosts {
            self.record_unreachable(host.id, since_ms, now_ms);
        }
    }

    fn observe_log_time(
        &mut self,
        now_ms: u64,
        log_time_ms: i64,
        hosts: &[SimHost],
        checker: &InvariantChecker,
    ) {
        let has_jumped = log_time_ms > self.log_time_ms.saturating_add_unsigned(MAX_AFTERMATH_MS);
        if has_jumped && self.node_fault_ms.is_some_and(|fault_ms| now_ms <= fault_ms + DETECTION_LAG_MS) {
            self.disturbed.record_clock_jump(now_ms);
            for host in hosts {
                self.broken.entry(Dependency::Node(host.id)).or_default().record_clock_jump(now_ms);
            }
            checker.record_clock_jump_during_fault(now_ms);
        }
        self.log_time_ms = self.log_time_ms.max(log_time_ms);
    }

    fn observe_faults(
        &mut self,
        now_ms: u64,
        hosts: &[SimHost],
        faults: &FaultInjector,
        checker: &InvariantChecker,
    ) {
        self.rejecting.clear();
        self.paused_followers.clear();
        self.retired = hosts.iter().find(|host| host.is_retired()).map(|host| host.id);
        let leader = checker.latest_leader();
        let mut unreachable = BTreeSet::new();
        for (kind, nodes) in faults.active() {
            if !nodes.is_empty() && !matches!(kind, FaultKind::ShiftWallClock(..)) {
                self.node_fault_ms = Some(now_ms);
            }
            if kind == FaultKind::Pause(TargetNodes::Follower) {
                self.paused_followers.extend(nodes);
            }
            let affects_leader = leader.is_some_and(|leader| nodes.contains(&leader));
            match FaultEffect::of(kind, affects_leader) {
                FaultEffect::None => {}
                FaultEffect::IssuerDown => self.rejecting.push(Dependency::Issuer),
                _ if nodes.is_empty() => {}
                FaultEffect::DelaysWrites => self.disturbed.record_fault(now_ms),
                FaultEffect::Overloaded => self.rejecting.extend(nodes.iter().copied().map(Dependency::Node)),
                FaultEffect::Unreachable => unreachable.extend(nodes),
                FaultEffect::AllUnreachable => self.record_all_unreachable(hosts, now_ms, now_ms),
            }
        }
        for part in &self.rejecting {
            self.broken.entry(*part).or_default().record_fault(now_ms);
        }
        for node in &unreachable {
            self.record_unreachable(*node, now_ms, now_ms);
        }
        for host in hosts {
            host.set_overloaded(self.rejecting.contains(&Dependency::Node(host.id)));
        }
        self.observe_removals(now_ms, &unreachable, checker);
        self.observe_starts(now_ms, hosts, checker);
        self.observe_leadership(now_ms, hosts, &unreachable, checker);
        self.observe_commits(now_ms, checker);
    }

    /// Clients may still hang on a node that was removed while it was unreachable, so the floor applies for 30 minutes.
    fn observe_removals(&mut self, now_ms: u64, unreachable: &BTreeSet<NodeId>, checker: &InvariantChecker) {
        self.unreachable_members.retain(|node| !checker.is_member(*node));
        if !self.unreachable_members.is_empty() {
            self.unreachable.record_fault(now_ms);
        }
        self.unreachable_members.extend(unreachable.iter().filter(|node| checker.is_member(**node)));
    }

    /// A starting node accepts connections, but may not respond before it has caught up.
    fn observe_starts(&mut self, now_ms: u64, hosts: &[SimHost], checker: &InvariantChecker) {
        for host in hosts {
            if !host.is_running() || has_caught_up(host) || !checker.is_member(host.id) {
                self.starting_ms.remove(&host.id);
                continue;
            }
            let since_ms = *self.starting_ms.entry(host.id).or_insert(now_ms);
            if now_ms >= since_ms + MIN_UNRESPONSIVE_MS {
                self.record_unreachable(host.id, since_ms, now_ms);
            }
        }
    }

    /// The lease clock restarts with each election, and runs only while a leader and a quorum work.
    fn observe_leadership(
        &mut self,
        now_ms: u64,
        hosts: &[SimHost],
        unreachable: &BTreeSet<NodeId>,
        checker: &InvariantChecker,
    ) {
        let is_working = |id: &NodeId| {
            !unreachable.contains(id)
                && hosts.iter().any(|host| host.id == *id && host.is_healthy() && has_caught_up(host))
        };
        let has_majority =
            |voters: &BTreeSet<NodeId>| voters.iter().filter(|id| is_working(id)).count() > voters.len() / 2;
        let leader = checker.latest_leader();
        let accepts_writes =
            leader.as_ref().is_some_and(is_working) && checker.voters().iter().all(has_majority);
        let elected_ms = checker.elected_ms().unwrap_or(now_ms);
        self.disturbed.record_fault(if accepts_writes { elected_ms } else { now_ms });

        if leader.is_none_or(|leader| !unreachable.contains(&leader)) {
            self.leader_unreachable_ms = None;
            return;
        }
        // Unless it is replaced in time, an unreachable leader attributes the silence to the other nodes.
        let since_ms = *self.leader_unreachable_ms.get_or_insert(now_ms);
        if now_ms >= since_ms + MIN_UNRESPONSIVE_MS {
            self.record_all_unreachable(hosts, since_ms, now_ms);
        }
    }

    /// Clients write throughout a run, so a time without commits is a time without a quorum.
    fn observe_commits(&mut self, now_ms: u64, checker: &InvariantChecker) {
        if checker.newest_index() > self.committed_index {
            self.committed_index = checker.newest_index();
            self.committed_ms = now_ms;
        }
        if now_ms >= self.committed_ms + MIN_UNRESPONSIVE_MS {
            self.disturbed.record_fault(now_ms);
        }
        if now_ms >= self.committed_ms + MIN_GAP_MS {
            self.gaps.record_period(self.committed_ms, now_ms);
            // Nothing can record the end of a fault during a gap.
            for faults in self.broken.values_mut() {
                if faults.last_ms + DETECTION_LAG_MS >= self.committed_ms {
                    faults.record_period(self.committed_ms, now_ms);
                }
            }
        }
    }
}

fn has_caught_up(host: &SimHost) -> bool {
    host.consensus().is_some_and(|consensus| consensus.was_caught_up())
}

/// The dead instances that a healthy one has replaced. A lease that its own path may hold is not replaced.
fn certainly_replaced(healthy: &[&PathLease], unhealthy: &[&PathLease], removals: usize) -> usize {
    let dead = || unhealthy.iter().filter(|lease| !lease.is_alive && !lease.may_be_held);
    let Some(latest_start_ms) = dead().map(|lease| lease.heartbeat.registered_ms.1).max() else { return 0 };
    let replacements = healthy
        .iter()
        .filter(|lease| lease.heartbeat.registered_ms.0 >= latest_start_ms + REPLACEMENT_GAP_MS)
        .count();
    dead().count().min(replacements.saturating_sub(removals))
}

fn app_name(app: &str) -> AppName {
    AppName::parse(&format!("{app}-LANE-{LAPTOP_LANE}")).expect("a valid application name")
}

pub fn key(app: &str, id: &str) -> InstanceKey {
    InstanceKey::new(app_name(app), InstanceId::parse(id).expect("a valid instance ID"))
}
