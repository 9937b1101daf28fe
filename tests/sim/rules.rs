//! The invariants that must hold under any faults. Clients report what they did and observed, and node states
//! are checked every few milliseconds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rs_registry::raft::Role;
use rs_registry_core::registry::{AppName, InstanceId, Key, Registry};

use super::client::APP;
use super::host::Host;
use super::last_word::{LastWords, Word};
use super::wire::{NodeId, id_in_cluster};

/// Maximum delay between a lease's expiry and the removal of its instance.
const MOST_LATE_MS: u64 = 1000;
/// How long a request may still commit after its client abandoned it.
const STILL_DECIDED_MS: u64 = 2500;
/// Without faults, log time must advance by `MIN_LOG_TIME_ADVANCE_MS` in each such window. The margin covers
/// slewing and an election.
const LOG_TIME_WINDOW_MS: u64 = 5000;
const MIN_LOG_TIME_ADVANCE_MS: i64 = 2500;

/// ID prefix of clients that renew throughout the run. All are registered by [`STEADY_REGISTERED_BY_MS`].
pub const STEADY: &str = "steady";
const ALL_STAY_FROM_MS: u64 = 5000;
/// ID prefix of clients whose disconnects are detected late, as when a whole machine freezes.
pub const UNNOTICED: &str = "unnoticed";

/// A cloneable handle that records observations and checks the invariants against them.
#[derive(Clone, Default)]
pub struct Rules(Arc<Mutex<Observations>>);

#[derive(Default)]
struct Observations {
    /// Maximum time that self-preservation may hold a dead instance after its lease expires.
    hold_ms: u64,
    deviant: Option<NodeId>,
    now_ms: u64,
    /// When the last fault ended, or `None` while a fault is active.
    calm_since_ms: Option<u64>,
    instances: BTreeMap<String, Instance>,
    counts: BTreeMap<String, Count>,
    last_words: LastWords,
    leaders: BTreeMap<u64, NodeId>,
    /// The highest term, its leader, and when it was elected.
    led: Option<(u64, NodeId, u64)>,
    /// State hashes, keyed by log index and by whether the state has the injected corruption.
    hashes: BTreeMap<(u64, bool), u64>,
    newest: u64,
    /// The start of the current fault-free window, and the log time at that point.
    log_time_window: Option<(u64, i64)>,
    present: BTreeSet<String>,
    /// The commit time of the last command of each kind for each instance.
    decided: BTreeMap<(String, ClientWrite), u64>,
    /// Empty until the cluster has bootstrapped.
    members: BTreeSet<NodeId>,
    left: BTreeSet<NodeId>,
    /// The voter sets of the latest membership: two during joint consensus.
    voters: Vec<BTreeSet<NodeId>>,
    broken: Vec<String>,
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

struct Instance {
    key: Key,
    duration_ms: u64,
    /// When the last acknowledged renewal was sent.
    sent_ms: u64,
    /// When a request last failed indeterminately. It may still commit.
    failed_ms: Option<u64>,
    /// The number of abandoned registrations. Each may commit late and overwrite a newer one.
    given_up: u32,
    lease: LeaseState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseState {
    Registering,
    Live,
    /// The client crashed at this time.
    Dead(u64),
    Cancelled,
}

#[derive(Default)]
struct Count {
    begun: u64,
    acknowledged: Option<u64>,
}

impl Instance {
    /// The time after which no failed request can still commit, or `None` if that is not yet known.
    fn settled_ms(&self, calm_since_ms: Option<u64>) -> Option<u64> {
        match self.failed_ms {
            None => Some(0),
            Some(failed_ms) => Some(failed_ms.max(calm_since_ms?) + STILL_DECIDED_MS),
        }
    }
}

impl Rules {
    /// Creates a checker for a cluster whose self-preservation holds dead instances for at most `hold_ms`.
    /// `diverging_node` is exempt from the state consistency checks.
    pub fn new(hold_ms: u64, deviant: Option<NodeId>) -> Self {
        let rules = Self::default();
        let mut seen = rules.seen();
        (seen.hold_ms, seen.deviant) = (hold_ms, deviant);
        drop(seen);
        rules
    }

    fn seen(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn trace(&self, told: String) {
        let mut seen = self.seen();
        let now_ms = seen.now_ms;
        seen.trace.push(format!("{now_ms:>7} {told}"));
    }

    pub fn broken(&self, what: String) {
        self.trace(format!("BROKEN: {what}"));
        self.seen().broken.push(what);
    }

    pub fn registering(&self, id: &str, duration_ms: u64, word: Word) {
        let key = Key::new(
            AppName::parse(APP).expect("a valid application name"),
            InstanceId::parse(id).expect("a valid instance ID"),
        );
        let lease = LeaseState::Registering;
        let instance = Instance { key, duration_ms, sent_ms: 0, failed_ms: None, given_up: 0, lease };
        let mut seen = self.seen();
        // Clients renew three times per lease duration, so this allows two heartbeats.
        seen.last_words.saying(id, instance.key.clone(), word, duration_ms * 2 / 3 + MOST_LATE_MS);
        seen.instances.entry(id.to_owned()).or_insert(instance).lease = LeaseState::Registering;
    }

    /// Records a committed membership.
    pub fn members(&self, voters: &[BTreeSet<NodeId>], members: BTreeSet<NodeId>) {
        self.trace(format!("members are {members:?}, of target {voters:?} vote"));
        let mut seen = self.seen();
        seen.left = &seen.members - &members;
        (seen.voters, seen.members) = (voters.to_vec(), members);
    }

    /// Whether the last membership change removed `node`.
    pub fn has_left(&self, node: NodeId) -> bool {
        self.seen().left.contains(&node)
    }

    /// Whether `node` is a voter and no membership change is in progress.
    pub fn votes(&self, node: NodeId) -> bool {
        matches!(self.seen().voters.as_slice(), [voters] if voters.contains(&node))
    }

    /// Whether `node` is a voter in the target configuration.
    pub fn is_to_vote(&self, node: NodeId) -> bool {
        self.seen().voters.last().is_some_and(|voters| voters.contains(&node))
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.seen().members.contains(&id_in_cluster(node))
    }

    /// Records a committed write.
    pub fn committed(&self, id: &str, act: ClientWrite, now_ms: u64) {
        self.seen().decided.insert((id.to_owned(), act), now_ms);
    }

    /// Checks that an acknowledged write was committed after it was sent.
    fn answered(&self, id: &str, act: ClientWrite, sent_ms: u64) {
        let decided_ms = self.seen().decided.get(&(id.to_owned(), act)).copied();
        if decided_ms.is_none_or(|decided_ms| decided_ms < sent_ms) {
            self.broken(format!("{act:?} of {id}, sent at {sent_ms}, got a response but never committed"));
        }
    }

    /// Records an acknowledged registration or renewal.
    pub fn acknowledged(&self, id: &str, act: ClientWrite, sent_ms: u64) {
        self.trace(format!("{id} keeps its lease"));
        self.answered(id, act, sent_ms);
        let mut seen = self.seen();
        if act == ClientWrite::Register {
            let now_ms = seen.now_ms;
            seen.last_words.answered(id, now_ms);
        }
        if let Some(instance) = seen.instances.get_mut(id) {
            instance.sent_ms = sent_ms;
            instance.lease = LeaseState::Live;
        }
    }

    /// Checks that the lease had expired when a renewal got a 404.
    pub fn renewal_refused(&self, id: &str, sent_ms: u64) {
        self.answered(id, ClientWrite::Renew, sent_ms);
        let (now_ms, end_ms) = {
            let seen = self.seen();
            (
                seen.now_ms,
                seen.instances.get(id).map_or(0, |instance| instance.sent_ms + instance.duration_ms),
            )
        };
        if now_ms < end_ms {
            self.broken(format!("{id} got a 404 before its lease expired at {end_ms}"))
        } else {
            self.trace(format!("{id} comes too late"))
        }
    }

    pub fn died(&self, id: &str, now_ms: u64) {
        self.trace(format!("{id} dies"));
        self.set_lease(id, LeaseState::Dead(now_ms));
    }

    pub fn cancelling(&self, id: &str) {
        self.set_lease(id, LeaseState::Cancelled);
    }

    pub fn cancelled(&self, id: &str, sent_ms: u64) {
        self.trace(format!("{id} is cancelled"));
        self.answered(id, ClientWrite::Cancel, sent_ms);
    }

    pub fn overridden(&self, id: &str, status: &str, sent_ms: u64) {
        self.trace(format!("{id} is {status}"));
        self.answered(id, ClientWrite::Override, sent_ms);
    }

    /// Records a request whose outcome is indeterminate.
    pub fn request_failed(&self, id: &str, now_ms: u64) {
        if let Some(instance) = self.seen().instances.get_mut(id) {
            instance.failed_ms = Some(now_ms);
        }
    }

    /// Checks that an abandoned registration does not commit after a newer one was acknowledged.
    pub fn registered(&self, id: &str, since_ms: i64) {
        if !id.starts_with(UNNOTICED) && self.seen().last_words.is_outdated(id, since_ms) {
            self.broken(format!("{id} was registered by an abandoned request"));
        }
    }

    pub fn registration_given_up(&self, id: &str) {
        if let Some(instance) = self.seen().instances.get_mut(id) {
            instance.given_up += 1;
        }
    }

    /// Whether an abandoned registration can explain a 404 to a heartbeat. Each one explains at most one 404.
    pub fn may_be_replaced(&self, id: &str) -> bool {
        let mut seen = self.seen();
        let Some(instance) = seen.instances.get_mut(id).filter(|instance| instance.given_up > 0) else {
            return false;
        };
        instance.given_up -= 1;
        true
    }

    /// Whether none of a client's failed requests can still commit.
    pub fn is_settled(&self, id: &str) -> bool {
        let seen = self.seen();
        let settled_ms = seen.instances.get(id).map(|instance| instance.settled_ms(seen.calm_since_ms));
        settled_ms.is_none_or(|settled_ms| settled_ms.is_some_and(|settled_ms| settled_ms <= seen.now_ms))
    }

    fn set_lease(&self, id: &str, lease: LeaseState) {
        if let Some(instance) = self.seen().instances.get_mut(id) {
            instance.lease = lease;
        }
    }

    pub fn counting(&self, id: &str, number: u64) {
        self.seen().counts.entry(id.to_owned()).or_default().begun = number;
    }

    pub fn counted(&self, id: &str, number: u64, sent_ms: u64) {
        self.trace(format!("{id} counts {number}"));
        self.answered(id, ClientWrite::PutMetadata, sent_ms);
        self.seen().counts.entry(id.to_owned()).or_default().acknowledged = Some(number);
    }

    /// The last acknowledged counter value.
    pub fn least_count(&self, id: &str) -> Option<u64> {
        self.seen().counts.get(id)?.acknowledged
    }

    /// Checks a linearizable read of a counter. `min_count` was acknowledged before the read started.
    pub fn check_count(&self, id: &str, node: NodeId, least: Option<u64>, number: u64) {
        let begun = self.seen().counts.get(id).map_or(0, |count| count.begun);
        if !(least.unwrap_or(0)..=begun).contains(&number) {
            self.broken(format!("node {node} read {number} for {id}, expected {least:?} to {begun}"));
        }
    }

    /// Checks that an instance listing includes every steadily renewing client.
    pub fn check_list(&self, node: NodeId, status: u16, body: &str) {
        let seen = self.seen();
        let stay = |(id, instance): &(&String, &Instance)| {
            id.starts_with(STEADY) && instance.lease == LeaseState::Live && seen.now_ms > ALL_STAY_FROM_MS
        };
        let missing = seen.instances.iter().filter(stay).find(|(id, _)| !body.contains(id.as_str()));
        let missing = missing.map(|(id, _)| id.clone());
        drop(seen);
        if let Some(id) = missing {
            self.broken(format!("node {node} returned {status} without live instance {id}"));
        }
    }

    pub fn are_broken(&self) -> bool {
        !self.seen().broken.is_empty()
    }

    /// Returns the violations and the full trace.
    pub fn report(&self) -> (Vec<String>, Vec<String>) {
        let seen = self.seen();
        (seen.broken.clone(), seen.trace.clone())
    }

    /// Whether all members, except the diverging node, have the same state.
    pub fn have_one_state(&self, hosts: &[Host]) -> bool {
        let state = |host: &Host| {
            let state = host.machine()?.applied_state();
            Some((state.index, state.state_hash))
        };
        let deviant = self.seen().deviant;
        let counts = |host: &&Host| Some(host.id) != deviant && self.is_member(host.id);
        let states: Vec<_> = hosts.iter().filter(counts).map(state).collect();
        states.iter().all(|state| state.is_some() && *state == states[0])
    }

    /// Runs the final checks, long after the last fault: every client can renew and all nodes have converged.
    pub fn check_at_the_end(&self, hosts: &[Host]) {
        if !self.have_one_state(hosts) {
            self.broken(format!("nodes did not converge: {}", describe_states(hosts)));
        }
        let voters = self.seen().voters.clone();
        if voters.len() != 1 {
            self.broken(format!("membership change is stuck in joint configuration {voters:?}"));
        }
        let seen = self.seen();
        let kept = |instance: &&Instance| instance.lease == LeaseState::Live;
        let idle = seen.instances.iter().filter(|(_, instance)| {
            kept(instance) && instance.sent_ms + 2 * instance.duration_ms < seen.now_ms
        });
        let idle: Vec<String> = idle.map(|(id, _)| id.clone()).collect();
        drop(seen);
        for id in idle {
            self.broken(format!("{id} cannot renew although all faults have healed"));
        }
    }

    /// Checks all nodes.
    pub fn check(&self, now_ms: u64, hosts: &[Host]) {
        for host in hosts {
            self.check_process(host);
            self.check_leader(now_ms, host);
            self.check_state(host);
            self.check_removals(now_ms, host);
        }
        let calm_since_ms = self.seen().calm_since_ms;
        if let Some(calm_since_ms) = calm_since_ms {
            self.check_overdue(now_ms, hosts, calm_since_ms);
            self.check_last_words(now_ms, hosts, calm_since_ms);
            self.check_log_time(now_ms, hosts, calm_since_ms);
        }
    }

    /// Sets the current time and when the last fault ended (`None` while a fault is active).
    pub fn set_time(&self, now_ms: u64, calm_since_ms: Option<u64>) {
        let mut seen = self.seen();
        seen.now_ms = now_ms;
        seen.calm_since_ms = calm_since_ms;
    }

    /// Checks that neither the node nor its Raft instance has stopped. No injected fault justifies that.
    fn check_process(&self, host: &Host) {
        let deviation = host.deviation().filter(|_| Some(host.id) != self.seen().deviant);
        if let Some(end) = deviation.map(ToString::to_string).or_else(|| host.failure()) {
            self.broken(format!("node {} ends: {end}", host.id));
        }
    }

    fn check_leader(&self, now_ms: u64, host: &Host) {
        let Some(status) = host.consensus().map(|consensus| consensus.status()) else {
            return;
        };
        if status.role != Role::Leader {
            return;
        }
        let mut seen = self.seen();
        let leader = *seen.leaders.entry(status.term).or_insert(host.id);
        let newer = seen.led.is_none_or(|(term, ..)| term < status.term);
        if newer {
            seen.led = Some((status.term, host.id, now_ms));
        }
        drop(seen);
        if newer {
            self.trace(format!("node {} leads in term {}", host.id, status.term));
        }
        if leader != host.id {
            self.broken(format!("nodes {leader} and {} are both leaders in term {}", host.id, status.term));
        }
    }

    fn check_state(&self, host: &Host) {
        let Some(state) = host.machine().map(|machine| machine.applied_state()) else {
            return;
        };
        if Some(host.id) == self.seen().deviant {
            return;
        }
        let key = (state.index, host.has_corrupt_state());
        let hash = *self.seen().hashes.entry(key).or_insert(state.state_hash);
        if hash != state.state_hash {
            self.broken(format!("node {} has a different state at index {}", host.id, state.index));
        }
    }

    /// Checks that every instance removed from the newest state was canceled or had expired.
    fn check_removals(&self, now_ms: u64, host: &Host) {
        let Some(machine) = host.machine() else {
            return;
        };
        let index = machine.last_applied();
        let mut told = Vec::new();
        let mut seen = self.seen();
        if index <= seen.newest {
            return;
        }
        seen.newest = index;
        let present: BTreeSet<String> = machine.with_registry(|registry| {
            let instances = seen.instances.iter();
            let held = instances.filter(|(_, instance)| registry.get(&instance.key).is_some());
            held.map(|(id, _)| id.clone()).collect()
        });
        for id in seen.present.difference(&present) {
            let Instance { duration_ms, sent_ms, lease, .. } = seen.instances[id];
            let end_ms = sent_ms + duration_ms;
            told.push((id.clone(), lease != LeaseState::Cancelled && now_ms < end_ms, end_ms));
        }
        seen.present = present;
        drop(seen);
        for (id, early, end_ms) in told {
            if early {
                self.broken(format!("{id} was removed before its lease expired at {end_ms}"))
            } else {
                self.trace(format!("{id} is gone"))
            }
        }
    }

    /// Checks that log time keeps advancing, regardless of earlier wall clock jumps.
    fn check_log_time(&self, now_ms: u64, hosts: &[Host], calm_since_ms: u64) {
        let mut seen = self.seen();
        let machines = hosts.iter().filter(|host| Some(host.id) != seen.deviant).filter_map(Host::machine);
        let Some(log_ms) = machines.map(|machine| machine.with_registry(Registry::now_ms)).max() else {
            return;
        };
        let window = seen.log_time_window.filter(|(start_ms, _)| *start_ms >= calm_since_ms);
        if window.is_some_and(|(start_ms, _)| now_ms < start_ms + LOG_TIME_WINDOW_MS) {
            return;
        }
        seen.log_time_window = Some((now_ms, log_ms));
        drop(seen);
        if let Some((start_ms, before_ms)) = window
            && log_ms - before_ms < MIN_LOG_TIME_ADVANCE_MS
        {
            self.broken(format!("log time advanced by {} ms since {start_ms}", log_ms - before_ms));
        }
    }

    /// Checks that every node has the details that each client last reported.
    fn check_last_words(&self, now_ms: u64, hosts: &[Host], calm_since_ms: u64) {
        let seen = self.seen();
        let is_live = |id: &str| seen.instances[id].lease == LeaseState::Live;
        let hosts = hosts.iter().filter(|host| Some(host.id) != seen.deviant);
        let unheard: Vec<String> =
            hosts.flat_map(|host| seen.last_words.unheard(now_ms, calm_since_ms, host, is_live)).collect();
        drop(seen);
        for what in unheard {
            self.broken(what);
        }
    }

    /// Checks that every node removes dead instances on time, measured from the last fault or election.
    fn check_overdue(&self, now_ms: u64, hosts: &[Host], calm_since_ms: u64) {
        let mut late = Vec::new();
        let seen = self.seen();
        let led_since_ms = seen.led.map_or(now_ms, |(.., since_ms)| since_ms);
        for (id, instance) in &seen.instances {
            let LeaseState::Dead(died_ms) = instance.lease else {
                continue;
            };
            let Some(settled_ms) = instance.settled_ms(Some(calm_since_ms)) else {
                continue;
            };
            let from_ms = died_ms.max(settled_ms).max(led_since_ms).max(calm_since_ms);
            if now_ms <= from_ms + instance.duration_ms + seen.hold_ms + MOST_LATE_MS {
                continue;
            }
            let held = hosts.iter().filter(|host| {
                host.machine().is_some_and(|machine| {
                    machine.with_registry(|registry| registry.get(&instance.key).is_some())
                })
            });
            late.extend(held.map(|host| format!("{id} died at {died_ms} but is still on node {}", host.id)));
        }
        drop(seen);
        for what in late {
            self.broken(what);
        }
    }
}

fn describe_states(hosts: &[Host]) -> String {
    let told = |host: &Host| match host.consensus().map(|consensus| consensus.status()) {
        Some(status) => format!(
            "node {} is {} in term {} at index {}",
            host.id,
            status.role.as_str(),
            status.term,
            status.applied_index
        ),
        None => format!("node {} is not running", host.id),
    };
    hosts.iter().map(told).collect::<Vec<_>>().join(", ")
}
