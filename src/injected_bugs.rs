//! Injected bugs that the simulation must detect, to prove that it would catch real ones. They are compiled
//! only with the `injected-bugs` feature and have no effect unless enabled on the current thread. Each takes
//! one statement, with the `inject!` or `injected!` macro of `lib.rs`.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::encoding::message::StateHeader;
use rs_registry_core::registry::{
    ApplicationHealth, InstanceKey, IssuerId, LeaseFacts, PathFaultCause, PortStatus, Registry,
    RegistryLoadError, RegistrySnapshot, Silence, TimedFault, WitnessCount,
};

use crate::state_machine::StateMachine;

#[cfg(not(any(tokio_unstable, clippy)))]
compile_error!("the injected-bugs feature is only for the simulation; build it with tests/sim/run.sh");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedBug {
    /// A lease expires even if it was renewed after the leader decided to expire it.
    ExpiresRenewedLeases,
    /// Snapshots omit status overrides.
    SnapshotOmitsOverrides,
    /// Snapshots reset every lease's renewal sequence number to 1.
    SnapshotOmitsRenewals,
    /// Batches are applied with the local clock instead of log time.
    AppliesWithLocalClock,
    /// A node responds 404 to a renewal based on its local state, which may be stale.
    RejectsFromLocalState,
    /// Linearizable reads skip the read index request to the leader.
    SkipsReadIndex,
    /// A write is proposed even though its client has disconnected.
    ProposesAbandonedWrites,
    /// The leader stamps batches with its wall clock alone, so log time freezes after a forward jump.
    FreezesLogTime,
    /// A state copied from another node's snapshot counts as independent.
    TrustsCopies,
    /// A gap is not recorded.
    IgnoresGaps,
    /// A leader change counts as a gap that has outlasted every lease.
    MistakesElectionForGap,
    /// Self-preservation holds leases although too few are overdue.
    HoldsBelowThreshold,
    /// Self-preservation holds the leases of an application although half of it is healthy.
    PreservesAboveFloor,
    /// A leader without a quorum keeps sending heartbeats.
    HeartbeatsWithoutQuorum,
    /// A leader withholds heartbeats as soon as one acknowledgment is late.
    WithholdsHeartbeatsEarly,
    /// A heartbeat times out after one default interval.
    AbandonsSlowHeartbeats,
    /// A vote request times out within one election timeout.
    AbandonsSlowVotes,
    /// A follower forwards a batch without checking its clients again after a wait for the connection.
    ForwardsAfterSlowConnection,
    /// An empty node that reaches no peer votes as a founder.
    BootstrapsOnSilence,
    /// A path fault holds no lease.
    IgnoresPathFaults,
    /// A path fault holds every lease, whatever its path.
    HoldsEveryPath,
    /// A node's fault holds leases that had lapsed before it began.
    HoldsLapsedLeases,
    /// A follower that cannot forward writes has no fault.
    IgnoresForwardingFailures,
    /// An unreachable node holds only the leases that were last renewed there.
    IgnoresFloor,
    /// Replaced instances count as unhealthy ones of their application.
    CountsReplacedInstances,
    /// Failed probes mark an instance although the application's other instances fail them too.
    ProbesWithoutWitnesses,
    /// Fewer than half of an application's instances are no witnesses, even of a refusal.
    IgnoresFewWitnesses,
    /// One witness is enough where half of the application must accept.
    OverratesOneWitness,
    /// Timeouts need half of the application although the lease has expired.
    HoldsFailedPorts,
    /// An accepting port holds no lease.
    IgnoresAcceptingPorts,
    /// Timeouts mark an expired instance although no instance of the application accepts.
    OverrulesWithoutWitness,
    /// The leader probes no silent instance.
    IgnoresSuspects,
    /// A refusal counts only if heartbeats are missing too.
    IgnoresClosedPorts,
    /// No probe clears a mark.
    KeepsMarks,
    /// A client that has missed deltas is not made to fetch the full registry.
    IgnoresDeltaGaps,
    /// Provisional changes have no limit after the quorum returns.
    IgnoresProvisionalLimit,
    /// A follower counts every heartbeat as fresh, even from a leader without a quorum.
    IgnoresQuorumContactAge,
    /// A follower counts as fresh while heartbeats arrive, even if entries do not.
    IgnoresApplyLag,
}

thread_local! {
    static ACTIVE_BUG: Cell<Option<InjectedBug>> = const { Cell::new(None) };
    static CLOCK_MS: Cell<i64> = const { Cell::new(0) };
}

/// Sets the active bug and the local clock for the node running on this thread.
pub fn inject(bug: Option<InjectedBug>, clock_ms: i64) {
    ACTIVE_BUG.set(bug);
    CLOCK_MS.set(clock_ms);
}

pub fn is_injected(bug: InjectedBug) -> bool {
    ACTIVE_BUG.get() == Some(bug)
}

/// The timestamp to apply a batch with.
pub fn apply_time(stamped_ms: i64) -> i64 {
    if is_injected(InjectedBug::AppliesWithLocalClock) { CLOCK_MS.get() } else { stamped_ms }
}

/// The command to apply instead of `command`.
pub fn mutate_command(command: Command, registry: &Registry) -> Command {
    match command {
        Command::Expire { leases } if is_injected(InjectedBug::ExpiresRenewedLeases) => {
            let current =
                |key: &InstanceKey| registry.get(key).map_or(0, |registration| registration.lease.renew_seq);
            Command::Expire {
                leases: leases.into_iter().map(|(key, _)| (key.clone(), current(&key))).collect(),
            }
        }
        command => command,
    }
}

/// The result of a heartbeat, or the error of `abandoned` if a bug abandons it.
pub async fn mutate_heartbeat<T, E>(
    heartbeat: impl Future<Output = Result<T, E>>,
    abandoned: fn(&str) -> E,
) -> Result<T, E> {
    if is_injected(InjectedBug::AbandonsSlowHeartbeats) {
        let response = tokio::time::timeout(Duration::from_millis(100), heartbeat).await;
        return response.unwrap_or_else(|_| Err(abandoned("abandoned")));
    }
    heartbeat.await
}

pub fn mutate_health(mut health: ApplicationHealth, replaced: u32) -> ApplicationHealth {
    if is_injected(InjectedBug::CountsReplacedInstances) {
        health.up += replaced;
    }
    health
}

/// Whether self-preservation counts an application as below its floor.
pub fn mutate_floor(is_below_floor: bool) -> bool {
    is_below_floor || is_injected(InjectedBug::PreservesAboveFloor)
}

/// How long a leader without a quorum keeps sending every heartbeat.
pub fn mutate_quorum_loss_delay(delay: Duration, leader_lease: Duration) -> Duration {
    match ACTIVE_BUG.get() {
        Some(InjectedBug::HeartbeatsWithoutQuorum) => Duration::MAX,
        Some(InjectedBug::WithholdsHeartbeatsEarly) => leader_lease,
        _ => delay,
    }
}

/// The lease with the path that a bug attributes to it.
pub fn mutate_path<T>(mut lease: LeaseFacts<T>, faults: &[TimedFault<T>]) -> LeaseFacts<T> {
    let (Some(heartbeat), Some(latest)) = (&mut lease.heartbeat, faults.last()) else { return lease };
    if is_injected(InjectedBug::IgnoresPathFaults) {
        heartbeat.node_id = u64::MAX;
        heartbeat.issuer = None;
    } else if is_injected(InjectedBug::HoldsEveryPath) {
        match &latest.fault.cause {
            PathFaultCause::NodeUnreachable(id) | PathFaultCause::NodeOverloaded(id) => {
                heartbeat.node_id = *id
            }
            PathFaultCause::IssuerUnreachable(url) => heartbeat.issuer = Some(IssuerId::of(url)),
            PathFaultCause::Gap => {}
        }
    }
    lease
}

pub fn mutate_witnesses(count: WitnessCount) -> WitnessCount {
    match ACTIVE_BUG.get() {
        Some(InjectedBug::ProbesWithoutWitnesses) => WitnessCount { accepted: count.total, ..count },
        Some(InjectedBug::IgnoresFewWitnesses) if !count.is_half() => WitnessCount { accepted: 0, ..count },
        Some(InjectedBug::OverratesOneWitness) => WitnessCount { total: count.accepted, ..count },
        Some(InjectedBug::OverrulesWithoutWitness) => {
            WitnessCount { accepted: count.accepted.max(1), ..count }
        }
        _ => count,
    }
}

pub fn mutate_silence(silence: Silence) -> Silence {
    if silence == Silence::Expired && is_injected(InjectedBug::HoldsFailedPorts) {
        Silence::Late
    } else {
        silence
    }
}

pub fn mutate_port(port: PortStatus) -> PortStatus {
    match (ACTIVE_BUG.get(), port) {
        (Some(InjectedBug::IgnoresAcceptingPorts), PortStatus::Accepting) => PortStatus::Unresponsive,
        _ => port,
    }
}

/// The state to write to a snapshot instead of the real one.
pub fn mutate_snapshot(
    (mut header, mut snapshot): (StateHeader, RegistrySnapshot),
) -> (StateHeader, RegistrySnapshot) {
    if !is_injected(InjectedBug::SnapshotOmitsOverrides) && !is_injected(InjectedBug::SnapshotOmitsRenewals) {
        return (header, snapshot);
    }
    for (_, registration) in &mut snapshot.registrations {
        if is_injected(InjectedBug::SnapshotOmitsOverrides) {
            Arc::make_mut(registration).overridden = None;
        }
        if is_injected(InjectedBug::SnapshotOmitsRenewals) {
            Arc::make_mut(registration).lease.renew_seq = 1;
        }
    }
    // A version that omitted the field would not hash it either.
    if let Err(RegistryLoadError::HashMismatch { found, .. }) = Registry::from_snapshot(snapshot.clone()) {
        header.state_hash = found;
        snapshot.state_hash = found;
    }
    (header, snapshot)
}

/// Key that marks a state as corrupt. It is hashed, stored and included in snapshots like any other record,
/// but is invisible to clients.
const CORRUPTION_KEY: &str = "corruption";

/// Changes the state without a log entry, as bad memory would.
pub fn corrupt(machine: &StateMachine) {
    machine.with_registry_mut(|registry| registry.set_peer_progress([(CORRUPTION_KEY.into(), 1)].into()));
}

pub fn is_corrupt(machine: &StateMachine) -> bool {
    machine.with_registry(|registry| registry.peer_progress().contains_key(CORRUPTION_KEY))
}

pub(crate) fn mutate_provisional_limit(limit: Duration) -> Duration {
    if is_injected(InjectedBug::IgnoresProvisionalLimit) { limit * 1000 } else { limit }
}
