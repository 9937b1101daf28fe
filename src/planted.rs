//! Injected faults that the simulation must detect, to show that it would detect real ones. They are compiled only with
//! the `planted-bugs` feature, and have no effect unless the current thread enables one.

use std::cell::Cell;
use std::sync::Arc;

use crate::command::Command;
use crate::encoding::message::StateHeader;
use crate::registry::{Key, LoadError, Registry, Snapshot};
use crate::state_machine::StateMachine;

#[cfg(not(tokio_unstable))]
compile_error!("the feature planted-bugs is for the simulation alone, which tests/sim/run.sh builds");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A lease expires even if it was renewed after the decision.
    ExpiresRenewedLeases,
    /// A snapshot lacks status overrides.
    SnapshotForgetsOverrides,
    /// In a snapshot every lease has been renewed once.
    SnapshotForgetsRenewals,
    /// A batch is applied with the time of the node's clock instead of the time in the log.
    AppliesByOwnClock,
    /// A node answers 404 to a renewal if its own state lacks the instance.
    DeniesByOwnState,
    /// A linearizable read does not ask the leader.
    ReadsOwnStateAtOnce,
    /// A write is proposed though its client has gone.
    WritesForNobody,
    /// The leader stamps batches with its wall clock alone, so log time freezes after a forward jump.
    FreezesLogTime,
    /// A copy of another node's snapshot counts as an independent witness.
    TrustsCopies,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    static CLOCK_MS: Cell<i64> = const { Cell::new(0) };
}

/// Gives the node that runs on this thread a bug, or none, and sets its clock.
pub fn plant(bug: Option<Bug>, clock_ms: i64) {
    PLANTED.set(bug);
    CLOCK_MS.set(clock_ms);
}

pub fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// The time with which a batch is applied.
pub fn time_of(stamped_ms: i64) -> i64 {
    if is_planted(Bug::AppliesByOwnClock) { CLOCK_MS.get() } else { stamped_ms }
}

/// The command that is applied in place of `command`.
pub fn applied(command: Command, registry: &Registry) -> Command {
    match command {
        Command::Expire { leases } if is_planted(Bug::ExpiresRenewedLeases) => {
            let current = |key: &Key| registry.get(key).map_or(0, |held| held.lease.renew_seq);
            Command::Expire {
                leases: leases.into_iter().map(|(key, _)| (key.clone(), current(&key))).collect(),
            }
        }
        command => command,
    }
}

/// The state that is written to a snapshot in place of the real one.
pub fn written((mut header, mut snapshot): (StateHeader, Snapshot)) -> (StateHeader, Snapshot) {
    if !is_planted(Bug::SnapshotForgetsOverrides) && !is_planted(Bug::SnapshotForgetsRenewals) {
        return (header, snapshot);
    }
    for (_, registration) in &mut snapshot.registrations {
        if is_planted(Bug::SnapshotForgetsOverrides) {
            Arc::make_mut(registration).overridden = None;
        }
        if is_planted(Bug::SnapshotForgetsRenewals) {
            Arc::make_mut(registration).lease.renew_seq = 1;
        }
    }
    // A program that forgot the field would not hash it either.
    if let Err(LoadError::HashMismatch { found, .. }) = Registry::from_snapshot(snapshot.clone()) {
        header.state_hash = found;
        snapshot.state_hash = found;
    }
    (header, snapshot)
}

/// Marks a corrupt state. It is hashed, stored and sent in snapshots like any record, but clients never see it.
const CORRUPTION: &str = "corruption";

/// Changes the state without a log entry, as bad memory would.
pub fn corrupt(machine: &StateMachine) {
    machine.with_registry_mut(|registry| registry.set_peer_progress([(CORRUPTION.into(), 1)].into()));
}

pub fn is_corrupt(machine: &StateMachine) -> bool {
    machine.with_registry(|registry| registry.peer_progress().contains_key(CORRUPTION))
}

/// Whether the node answers 404 to a renewal from its own state.
pub fn denies(command: &Command, machine: &StateMachine) -> bool {
    let Command::Renew { key, .. } = command else {
        return false;
    };
    is_planted(Bug::DeniesByOwnState) && machine.with_registry(|registry| registry.get(key).is_none())
}
