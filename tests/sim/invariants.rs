//! The invariants that must hold under any faults. Clients report what they did and observed, and node states
//! are checked every few milliseconds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rs_registry::raft::Role;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, Registry};

use super::client::APP;
use super::host::SimHost;
use super::latest_reports::{LatestReports, ReportedDetails};
use super::lease_model::{ClusterCondition, HoldLimits, LeaseModel};
use super::network::{NodeId, id_in_cluster};

/// Maximum delay between a lease's expiry and the removal of its instance.
const MAX_EXPIRY_LAG_MS: u64 = 1000;
/// How long a request may still commit after its client abandoned it.
const MAX_LATE_COMMIT_MS: u64 = 2500;
/// Without faults, log time must advance by `MIN_LOG_TIME_ADVANCE_MS` in each such window. The margin covers
/// slewing and an election.
const LOG_TIME_WINDOW_MS: u64 = 5000;
/// A node that lists only itself waits this long before its first bootstrap, as `docs/reference/bootstrap.md` states.
const FIRST_BOOTSTRAP_WAIT_MS: u64 = 7000;
const MIN_LOG_TIME_ADVANCE_MS: i64 = 2500;

/// ID prefix of clients that renew throughout the run. All are registered by [`STEADY_REGISTERED_BY_MS`].
pub const STEADY_PREFIX: &str = "steady";
const STEADY_REGISTERED_BY_MS: u64 = 5000;
/// ID prefix of clients whose disconnects are detected late, as when a whole machine freezes.
pub const LATE_DISCONNECT_PREFIX: &str = "unnoticed";

/// A cloneable handle that records observations and checks the invariants against them.
#[derive(Clone, Default)]
pub struct InvariantChecker(Arc<Mutex<Observations>>);

#[derive(Default)]
struct Observations {
    /// Maximum time that a dead instance may be held after its lease expires.
    hold_ms: u64,
    diverging_node: Option<NodeId>,
    now_ms: u64,
    /// When the last fault ended, or `None` while a fault is active.
    fault_free_since_ms: Option<u64>,
    instances: BTreeMap<String, TrackedInstance>,
    counts: BTreeMap<String, CounterState>,
    latest_reports: LatestReports,
    lease_model: LeaseModel,
    leaders: BTreeMap<u64, NodeId>,
    /// The highest term, its leader, and when it was elected.
    latest_election: Option<(u64, NodeId, u64)>,
    /// State hashes, keyed by log index and by whether the state has the injected corruption.
    hashes: BTreeMap<(u64, bool), u64>,
    newest_index: u64,
    committed_index: u64,
    /// The start of the current fault-free window, and the log time at that point.
    log_time_window: Option<(u64, i64)>,
    present: BTreeSet<String>,
    /// The commit time of the last command of each kind for each instance.
    commit_times: BTreeMap<(String, ClientWrite), u64>,
    /// Empty until the cluster has bootstrapped.
    members: BTreeSet<NodeId>,
    removed_members: BTreeSet<NodeId>,
    /// The voter sets of the latest membership: two during joint consensus.
    voters: Vec<BTreeSet<NodeId>>,
    /// When each node's disk was last rolled back.
    rollback_times: BTreeMap<NodeId, u64>,
    /// When followers may last have been unable to forward writes, in a run without lease holds.
    unheld_fault_ms: Option<u64>,
    /// The live instances whose leases ran out during such a fault.
    unheld_expirations: BTreeSet<String>,
    violations: Vec<String>,
    trace: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientWrite {
    Register,
    Renew,
    Cancel,
    PutMetadata,
    Override,
}

struct TrackedInstance {
    key: InstanceKey,
    duration_ms: u64,
    /// When the last acknowledged renewal was sent.
    sent_ms: u64,
    /// When a request last failed indeterminately. It may still commit.
    failed_ms: Option<u64>,
    /// The number of abandoned registrations. Each may commit late and overwrite a newer one.
    abandoned_registrations: u32,
    lease: LeaseState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseState {
    Registering,
    Live,
    /// The client crashed at this time.
    Dead(u64),
    /// The client is alive, but failed to renew for a whole lease during a fault that only a hold covers.
    RanOut,
    Cancelled,
}

#[derive(Default)]
struct CounterState {
    last_sent: u64,
    acknowledged: Option<u64>,
}

impl TrackedInstance {
    /// The time after which no failed request can still commit, or `None` if that is not yet known.
    fn settled_ms(&self, fault_free_since_ms: Option<u64>) -> Option<u64> {
        match self.failed_ms {
            None => Some(0),
            Some(failed_ms) => Some(failed_ms.max(fault_free_since_ms?) + MAX_LATE_COMMIT_MS),
        }
    }
}

impl Observations {
    fn excuse_unheld_expiry(&mut self, id: &str) {
        let instance = self.instances.get_mut(id).expect("a tracked instance");
        let last_renewal_ms = Some(instance.sent_ms);
        if instance.lease == LeaseState::Live
            && instance.failed_ms > last_renewal_ms
            && self.unheld_fault_ms > last_renewal_ms
        {
            instance.lease = LeaseState::RanOut;
            self.unheld_expirations.insert(id.to_owned());
        }
    }
}

impl InvariantChecker {
    /// `diverging_node` is exempt from the state consistency checks.
    pub fn new(limits: HoldLimits, diverging_node: Option<NodeId>) -> Self {
        let checker = Self::default();
        let mut observations = checker.observations();
        observations.hold_ms = limits.self_preservation_ms.max(limits.path_ms) + limits.distance_lag_ms;
        observations.diverging_node = diverging_node;
        observations.lease_model = LeaseModel::new(limits);
        drop(observations);
        checker
    }

    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn trace(&self, message: String) {
        let mut observations = self.observations();
        let now_ms = observations.now_ms;
        observations.trace.push(format!("{now_ms:>7} {message}"));
    }

    pub fn record_violation(&self, message: String) {
        self.trace(format!("BROKEN: {message}"));
        self.observations().violations.push(message);
    }

    pub fn record_registration_sent(&self, id: &str, duration_ms: u64, details: ReportedDetails) {
        let key = InstanceKey::new(
            AppName::parse(APP).expect("a valid application name"),
            InstanceId::parse(id).expect("a valid instance ID"),
        );
        let lease = LeaseState::Registering;
        let instance = TrackedInstance {
            key,
            duration_ms,
            sent_ms: 0,
            failed_ms: None,
            abandoned_registrations: 0,
            lease,
        };
        let mut observations = self.observations();
        // Clients renew three times per lease duration, so this allows two heartbeats.
        observations.latest_reports.record_sent(
            id,
            instance.key.clone(),
            details,
            duration_ms * 2 / 3 + MAX_EXPIRY_LAG_MS,
        );
        observations.instances.entry(id.to_owned()).or_insert(instance).lease = LeaseState::Registering;
    }

    /// Records a committed membership.
    pub fn record_membership(&self, voters: &[BTreeSet<NodeId>], members: BTreeSet<NodeId>) {
        self.trace(format!("members are {members:?}, of target {voters:?} vote"));
        let mut observations = self.observations();
        observations.removed_members = &observations.members - &members;
        (observations.voters, observations.members) = (voters.to_vec(), members);
    }

    /// The voter sets of the last committed membership.
    pub fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        self.observations().voters.clone()
    }

    /// Whether the last membership change removed `node`.
    pub fn was_removed(&self, node: NodeId) -> bool {
        self.observations().removed_members.contains(&node)
    }

    /// Whether `node` is a voter and no membership change is in progress.
    pub fn is_stable_voter(&self, node: NodeId) -> bool {
        matches!(self.observations().voters.as_slice(), [voters] if voters.contains(&node))
    }

    /// Whether `node` is a voter in the target configuration.
    pub fn is_target_voter(&self, node: NodeId) -> bool {
        self.observations().voters.last().is_some_and(|voters| voters.contains(&node))
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.observations().members.contains(&id_in_cluster(node))
    }

    /// The leader of the highest term, even if it has stopped.
    pub fn latest_leader(&self) -> Option<NodeId> {
        self.observations().latest_election.map(|(_, leader, _)| leader)
    }

    pub fn elected_ms(&self) -> Option<u64> {
        self.observations().latest_election.map(|(.., since_ms)| since_ms)
    }

    /// The highest log index that any node had applied at a check.
    pub fn newest_index(&self) -> u64 {
        self.observations().newest_index
    }

    /// Unlike [`Self::newest_index`], this includes what a node applied just before it stopped.
    pub fn committed_index(&self) -> u64 {
        self.observations().committed_index
    }

    pub fn record_committed_index(&self, index: u64) {
        self.observations().committed_index = index;
    }

    pub fn record_rollback(&self, node: NodeId) {
        self.trace(format!("the disk of node {node} is rolled back"));
        let mut observations = self.observations();
        let now_ms = observations.now_ms;
        observations.rollback_times.insert(node, now_ms);
    }

    pub fn record_clock_jump_during_fault(&self, now_ms: u64) {
        self.observations().lease_model.faults.record_clock_jump(now_ms);
    }

    pub fn was_rolled_back_since(&self, node: NodeId, since_ms: u64) -> bool {
        self.observations().rollback_times.get(&node).is_some_and(|at_ms| *at_ms >= since_ms)
    }

    /// Records a committed write.
    pub fn record_commit(&self, id: &str, write: ClientWrite, now_ms: u64) {
        self.observations().commit_times.insert((id.to_owned(), write), now_ms);
    }

    pub fn record_command(&self, command: &Command) {
        self.observations().lease_model.record_command(command);
    }

    /// Checks that an acknowledged write was committed after it was sent.
    fn check_committed(&self, id: &str, write: ClientWrite, sent_ms: u64) {
        let committed_ms = self.observations().commit_times.get(&(id.to_owned(), write)).copied();
        if committed_ms.is_none_or(|committed_ms| committed_ms < sent_ms) {
            self.record_violation(format!(
                "{write:?} of {id}, sent at {sent_ms}, got a response but never committed"
            ));
        }
    }

    /// Records an acknowledged registration or renewal.
    pub fn record_acknowledged(&self, id: &str, write: ClientWrite, sent_ms: u64) {
        self.trace(format!("{id} keeps its lease"));
        self.check_committed(id, write, sent_ms);
        let mut observations = self.observations();
        if write == ClientWrite::Register {
            let now_ms = observations.now_ms;
            observations.latest_reports.record_acknowledged(id, now_ms);
        }
        if let Some(instance) = observations.instances.get_mut(id) {
            instance.sent_ms = sent_ms;
            instance.lease = LeaseState::Live;
        }
    }

    /// Checks that the lease had expired when a renewal got a 404.
    pub fn check_rejected_renewal(&self, id: &str, sent_ms: u64) {
        self.check_committed(id, ClientWrite::Renew, sent_ms);
        let (now_ms, expires_ms) = {
            let observations = self.observations();
            (
                observations.now_ms,
                observations.instances.get(id).map_or(0, |instance| instance.sent_ms + instance.duration_ms),
            )
        };
        if now_ms < expires_ms {
            self.record_violation(format!("{id} got a 404 before its lease expired at {expires_ms}"))
        } else {
            self.trace(format!("{id} comes too late"))
        }
    }

    pub fn record_crash(&self, id: &str, now_ms: u64) {
        self.trace(format!("{id} dies"));
        self.set_lease(id, LeaseState::Dead(now_ms));
    }

    pub fn record_cancel_sent(&self, id: &str) {
        self.set_lease(id, LeaseState::Cancelled);
    }

    pub fn record_cancel(&self, id: &str, sent_ms: u64) {
        self.trace(format!("{id} is cancelled"));
        self.check_committed(id, ClientWrite::Cancel, sent_ms);
    }

    pub fn record_override(&self, id: &str, status: &str, sent_ms: u64) {
        self.trace(format!("{id} is {status}"));
        self.check_committed(id, ClientWrite::Override, sent_ms);
    }

    /// Records a request whose outcome is indeterminate.
    pub fn record_failed_request(&self, id: &str, now_ms: u64) {
        if let Some(instance) = self.observations().instances.get_mut(id) {
            instance.failed_ms = Some(now_ms);
        }
    }

    /// Checks that an abandoned registration does not commit after a newer one was acknowledged.
    pub fn check_committed_registration(&self, id: &str, since_ms: i64) {
        if !id.starts_with(LATE_DISCONNECT_PREFIX)
            && self.observations().latest_reports.is_stale(id, since_ms)
        {
            self.record_violation(format!("{id} was registered by an abandoned request"));
        }
    }

    pub fn record_abandoned_registration(&self, id: &str) {
        if let Some(instance) = self.observations().instances.get_mut(id) {
            instance.abandoned_registrations += 1;
        }
    }

    /// Whether an abandoned registration can explain a 404 to a heartbeat. Each one explains at most one 404.
    pub fn may_be_replaced(&self, id: &str) -> bool {
        let mut observations = self.observations();
        let Some(instance) =
            observations.instances.get_mut(id).filter(|instance| instance.abandoned_registrations > 0)
        else {
            return false;
        };
        instance.abandoned_registrations -= 1;
        true
    }

    /// While the leader's address leads elsewhere, only its own clients can renew. With the holds disabled, a client
    /// that tries the other nodes first can therefore lose its lease.
    pub fn record_unheld_fault(&self, now_ms: u64) {
        self.observations().unheld_fault_ms = Some(now_ms);
    }

    pub fn has_run_out(&self, id: &str) -> bool {
        self.observations().instances.get(id).is_some_and(|instance| instance.lease == LeaseState::RanOut)
    }

    /// Whether none of a client's failed requests can still commit.
    pub fn is_settled(&self, id: &str) -> bool {
        let observations = self.observations();
        let settled_ms = observations
            .instances
            .get(id)
            .map(|instance| instance.settled_ms(observations.fault_free_since_ms));
        settled_ms
            .is_none_or(|settled_ms| settled_ms.is_some_and(|settled_ms| settled_ms <= observations.now_ms))
    }

    fn set_lease(&self, id: &str, lease: LeaseState) {
        if let Some(instance) = self.observations().instances.get_mut(id) {
            instance.lease = lease;
        }
    }

    pub fn record_count_sent(&self, id: &str, number: u64) {
        self.observations().counts.entry(id.to_owned()).or_default().last_sent = number;
    }

    pub fn record_count(&self, id: &str, number: u64, sent_ms: u64) {
        self.trace(format!("{id} counts {number}"));
        self.check_committed(id, ClientWrite::PutMetadata, sent_ms);
        self.observations().counts.entry(id.to_owned()).or_default().acknowledged = Some(number);
    }

    /// The last acknowledged counter value.
    pub fn last_acknowledged_count(&self, id: &str) -> Option<u64> {
        self.observations().counts.get(id)?.acknowledged
    }

    /// Checks a linearizable read of a counter. `min_count` was acknowledged before the read started.
    pub fn check_count(&self, id: &str, node: NodeId, min_count: Option<u64>, number: u64) {
        let last_sent = self.observations().counts.get(id).map_or(0, |count| count.last_sent);
        if !(min_count.unwrap_or(0)..=last_sent).contains(&number) {
            self.record_violation(format!(
                "node {node} read {number} for {id}, expected {min_count:?} to {last_sent}"
            ));
        }
    }

    /// Checks that an instance listing includes every steadily renewing client.
    pub fn check_list(&self, node: NodeId, status: u16, body: &str) {
        let observations = self.observations();
        let is_steady = |(id, instance): &(&String, &TrackedInstance)| {
            id.starts_with(STEADY_PREFIX)
                && instance.lease == LeaseState::Live
                && !observations.unheld_expirations.contains(*id)
                && observations.now_ms > STEADY_REGISTERED_BY_MS
        };
        let missing =
            observations.instances.iter().filter(is_steady).find(|(id, _)| !body.contains(id.as_str()));
        let missing = missing.map(|(id, _)| id.clone());
        drop(observations);
        if let Some(id) = missing {
            self.record_violation(format!("node {node} returned {status} without live instance {id}"));
        }
    }

    pub fn has_violations(&self) -> bool {
        !self.observations().violations.is_empty()
    }

    /// Returns the violations and the full trace.
    pub fn report(&self) -> (Vec<String>, Vec<String>) {
        let observations = self.observations();
        (observations.violations.clone(), observations.trace.clone())
    }

    /// Whether all members, except the diverging node, have the same state.
    pub fn have_converged(&self, hosts: &[SimHost]) -> bool {
        let state = |host: &SimHost| {
            let state = host.machine()?.applied_state();
            Some((state.index, state.state_hash))
        };
        let diverging_node = self.observations().diverging_node;
        let is_checked = |host: &&SimHost| Some(host.id) != diverging_node && self.is_member(host.id);
        let states: Vec<_> = hosts.iter().filter(is_checked).map(state).collect();
        states.iter().all(|state| state.is_some() && *state == states[0])
    }

    /// Runs the final checks, long after the last fault: every client can renew and all nodes have converged.
    pub fn check_final(&self, hosts: &[SimHost]) {
        if !self.have_converged(hosts) {
            self.record_violation(format!("nodes did not converge: {}", describe_states(hosts)));
        }
        let voters = self.observations().voters.clone();
        if voters.len() != 1 {
            self.record_violation(format!("membership change is stuck in joint configuration {voters:?}"));
        }
        let observations = self.observations();
        let is_live = |instance: &&TrackedInstance| instance.lease == LeaseState::Live;
        let idle = observations.instances.iter().filter(|(_, instance)| {
            is_live(instance) && instance.sent_ms + 2 * instance.duration_ms < observations.now_ms
        });
        let idle: Vec<String> = idle.map(|(id, _)| id.clone()).collect();
        drop(observations);
        for id in idle {
            self.record_violation(format!("{id} cannot renew although all faults have healed"));
        }
    }

    /// Checks all nodes.
    pub fn check(&self, now_ms: u64, hosts: &[SimHost]) {
        for host in hosts {
            self.check_process(host);
            self.check_leader(now_ms, host);
            self.check_state(host);
            self.check_removals(now_ms, host);
        }
        self.check_lease_model(now_ms, hosts);
        let fault_free_since_ms = self.observations().fault_free_since_ms;
        if let Some(fault_free_since_ms) = fault_free_since_ms {
            self.check_overdue(now_ms, hosts, fault_free_since_ms);
            self.check_latest_reports(now_ms, hosts, fault_free_since_ms);
            self.check_log_time(now_ms, hosts, fault_free_since_ms);
        }
    }

    /// Sets the current time and when the last fault ended (`None` while a fault is active).
    pub fn set_time(&self, now_ms: u64, fault_free_since_ms: Option<u64>) {
        let mut observations = self.observations();
        observations.now_ms = now_ms;
        observations.fault_free_since_ms = fault_free_since_ms;
    }

    /// Checks that neither the node nor its Raft instance has stopped. No injected fault justifies that.
    fn check_process(&self, host: &SimHost) {
        let divergence = host.divergence().filter(|_| Some(host.id) != self.observations().diverging_node);
        if let Some(reason) = divergence.map(ToString::to_string).or_else(|| host.failure()) {
            self.record_violation(format!("node {} ends: {reason}", host.id));
        }
    }

    fn check_leader(&self, now_ms: u64, host: &SimHost) {
        let Some(status) = host.status() else {
            return;
        };
        if status.role != Role::Leader {
            return;
        }
        let mut observations = self.observations();
        let leader = *observations.leaders.entry(status.term).or_insert(host.id);
        let newer = observations.latest_election.is_none_or(|(term, ..)| term < status.term);
        if newer {
            observations.latest_election = Some((status.term, host.id, now_ms));
        }
        drop(observations);
        if newer {
            self.trace(format!("node {} leads in term {}", host.id, status.term));
        }
        if leader != host.id {
            self.record_violation(format!(
                "nodes {leader} and {} are both leaders in term {}",
                host.id, status.term
            ));
        }
    }

    fn check_state(&self, host: &SimHost) {
        let Some(state) = host.machine().map(|machine| machine.applied_state()) else {
            return;
        };
        if Some(host.id) == self.observations().diverging_node {
            return;
        }
        let key = (state.index, host.has_corrupt_state());
        let hash = *self.observations().hashes.entry(key).or_insert(state.state_hash);
        if hash != state.state_hash {
            self.record_violation(format!("node {} has a different state at index {}", host.id, state.index));
        }
    }

    /// Checks that every instance removed from the newest state was canceled or had expired, and was not
    /// protected by self-preservation.
    fn check_removals(&self, now_ms: u64, host: &SimHost) {
        let Some(machine) = host.machine() else {
            return;
        };
        let index = machine.last_applied();
        let mut removals = Vec::new();
        let mut observations = self.observations();
        if index <= observations.newest_index {
            return;
        }
        observations.newest_index = index;
        let present: BTreeSet<String> = machine.with_registry(|registry| {
            let instances = observations.instances.iter();
            let retained = instances.filter(|(_, instance)| registry.get(&instance.key).is_some());
            retained.map(|(id, _)| id.clone()).collect()
        });
        for id in observations.present.difference(&present) {
            let TrackedInstance { duration_ms, sent_ms, lease, .. } = observations.instances[id];
            let expires_ms = sent_ms + duration_ms;
            removals.push((id.clone(), lease != LeaseState::Cancelled && now_ms < expires_ms, expires_ms));
        }
        observations.present = present;
        for (id, ..) in removals.iter().filter(|(_, is_early, _)| !is_early) {
            observations.excuse_unheld_expiry(id);
        }
        let unheld = machine.with_registry(|registry| observations.lease_model.observe(now_ms, registry));
        drop(observations);
        unheld.into_iter().for_each(|message| self.record_violation(message));
        for (id, early, expires_ms) in removals {
            if early {
                self.record_violation(format!("{id} was removed before its lease expired at {expires_ms}"))
            } else {
                self.trace(format!("{id} is gone"))
            }
        }
    }

    /// Checks that no lease is held for longer than the rules allow.
    fn check_lease_model(&self, now_ms: u64, hosts: &[SimHost]) {
        let mut observations = self.observations();
        let consensus_of = |id: &NodeId| hosts.iter().find(|host| id_in_cluster(host.id) == *id)?.consensus();
        let is_restarting = |id: &NodeId| consensus_of(id).is_none_or(|consensus| !consensus.caught_up());
        let is_majority_down =
            |voters: &BTreeSet<NodeId>| voters.iter().filter_map(consensus_of).count() <= voters.len() / 2;
        let elected_ms = observations.latest_election.map_or(now_ms, |(.., since_ms)| since_ms);
        let condition = ClusterCondition {
            now_ms,
            stable_since_ms: observations.fault_free_since_ms.map(|since_ms| since_ms.max(elected_ms)),
            is_majority_down: observations.voters.iter().any(is_majority_down),
            is_voter_restarting: observations.voters.iter().flatten().any(is_restarting),
            had_clock_jump: hosts.iter().any(|host| host.had_clock_jump),
        };
        let late = observations.lease_model.check(condition);
        drop(observations);
        late.into_iter().for_each(|message| self.record_violation(message));
    }

    /// Checks that log time keeps advancing, regardless of earlier wall clock jumps.
    fn check_log_time(&self, now_ms: u64, hosts: &[SimHost], fault_free_since_ms: u64) {
        let mut observations = self.observations();
        let machines = hosts
            .iter()
            .filter(|host| Some(host.id) != observations.diverging_node)
            .filter_map(SimHost::machine);
        let Some(log_ms) = machines.map(|machine| machine.with_registry(Registry::now_ms)).max() else {
            return;
        };
        let window = observations.log_time_window.filter(|(start_ms, _)| *start_ms >= fault_free_since_ms);
        let awaits_bootstrap = window.is_some_and(|(_, before_ms)| before_ms == 0);
        let length_ms = LOG_TIME_WINDOW_MS + if awaits_bootstrap { FIRST_BOOTSTRAP_WAIT_MS } else { 0 };
        if window.is_some_and(|(start_ms, _)| now_ms < start_ms + length_ms) {
            return;
        }
        observations.log_time_window = Some((now_ms, log_ms));
        drop(observations);
        if let Some((start_ms, before_ms)) = window
            && log_ms - before_ms < MIN_LOG_TIME_ADVANCE_MS
        {
            self.record_violation(format!("log time advanced by {} ms since {start_ms}", log_ms - before_ms));
        }
    }

    /// Checks that every node has the details that each client last reported.
    fn check_latest_reports(&self, now_ms: u64, hosts: &[SimHost], fault_free_since_ms: u64) {
        let observations = self.observations();
        let is_live = |id: &str| observations.instances[id].lease == LeaseState::Live;
        let hosts = hosts.iter().filter(|host| Some(host.id) != observations.diverging_node);
        let mismatches: Vec<String> = hosts
            .flat_map(|host| {
                observations.latest_reports.mismatches(now_ms, fault_free_since_ms, host, is_live)
            })
            .collect();
        drop(observations);
        for message in mismatches {
            self.record_violation(message);
        }
    }

    /// Checks that every node removes dead instances on time, measured from the last fault or election.
    fn check_overdue(&self, now_ms: u64, hosts: &[SimHost], fault_free_since_ms: u64) {
        let mut late = Vec::new();
        let observations = self.observations();
        let elected_ms = observations.latest_election.map_or(now_ms, |(.., since_ms)| since_ms);
        for (id, instance) in &observations.instances {
            let LeaseState::Dead(died_ms) = instance.lease else {
                continue;
            };
            let Some(settled_ms) = instance.settled_ms(Some(fault_free_since_ms)) else {
                continue;
            };
            let from_ms = died_ms.max(settled_ms).max(elected_ms).max(fault_free_since_ms);
            if now_ms <= from_ms + instance.duration_ms + observations.hold_ms + MAX_EXPIRY_LAG_MS {
                continue;
            }
            let retained = hosts.iter().filter(|host| {
                host.machine().is_some_and(|machine| {
                    machine.with_registry(|registry| registry.get(&instance.key).is_some())
                })
            });
            late.extend(
                retained.map(|host| format!("{id} died at {died_ms} but is still on node {}", host.id)),
            );
        }
        drop(observations);
        for message in late {
            self.record_violation(message);
        }
    }
}

fn describe_states(hosts: &[SimHost]) -> String {
    let describe = |host: &SimHost| match host.status() {
        Some(status) => format!(
            "node {} is {} in term {} at index {}",
            host.id,
            status.role.as_str(),
            status.term,
            status.applied_index
        ),
        None => format!("node {} is not running", host.id),
    };
    hosts.iter().map(describe).collect::<Vec<_>>().join(", ")
}
