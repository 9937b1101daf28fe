//! Faults that keep clients from renewing, and the rule for which leases they hold.
//!
//! The leader observes the faults and replicates them, so that its successor and every other node apply the same
//! rule. [`super::ExpiryPolicy::deadline`] determines the length of a hold.

use std::fmt;
use std::ops::Range;

use super::{
    CommandOutcome, Heartbeat, IssuerId, LeaseFacts, LeaseProfile, LeaseTerms, LogTime, Registry, Timestamp,
};

/// The leader drops the oldest ended faults beyond this number.
pub const MAX_PATH_FAULTS: usize = 64;
/// After a timeout, Netflix's client doubles its delay up to this many intervals.
pub const MAX_BACKOFF_INTERVALS: u32 = 10;
/// A node that resumes commits the heartbeats that queued in its sockets. Their clients may have timed out.
const QUEUED_HEARTBEAT_MS: u64 = 3000;
/// TCP doubles the delay between retransmissions up to this limit.
const MAX_RETRANSMISSION_DELAY_MS: u64 = 120_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathFaultCause {
    /// The cluster had no quorum, or all of its nodes were stopped. Instances may have died unobserved meanwhile, so a
    /// gap is on no lease's path.
    Gap,
    /// The node neither responds to the leader nor refuses connections.
    NodeUnreachable(u64),
    /// The node rejects connections or renewals.
    NodeOverloaded(u64),
    /// A client needed a token from this URL, and no client has shown one that was issued since.
    IssuerUnreachable(Box<str>),
}

impl PathFaultCause {
    /// A gap is stored as an outage of this node, which cannot exist. Older versions then apply only the floor.
    pub(crate) const GAP_NODE_ID: u64 = 0;

    /// Whether a client that arrives during the fault hangs instead of failing over.
    pub fn traps_clients(&self) -> bool {
        matches!(self, Self::Gap | Self::NodeUnreachable(_))
    }

    pub(super) fn affects(&self, heartbeat: Option<Heartbeat>) -> bool {
        // A lease from an older format, or from the initial registry, may use any node.
        let Some(heartbeat) = heartbeat.filter(|heartbeat| heartbeat.node_id != 0) else {
            return matches!(self, Self::NodeOverloaded(_));
        };
        match self {
            Self::Gap => false,
            Self::NodeUnreachable(node_id) | Self::NodeOverloaded(node_id) => heartbeat.node_id == *node_id,
            Self::IssuerUnreachable(url) => heartbeat.issuer == Some(IssuerId::of(url)),
        }
    }
}

impl fmt::Display for PathFaultCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gap => f.write_str("outage of the cluster"),
            Self::NodeUnreachable(node_id) => write!(f, "outage of node {node_id}"),
            Self::NodeOverloaded(node_id) => write!(f, "overload of node {node_id}"),
            Self::IssuerUnreachable(url) => write!(f, "possible outage of issuer {url}"),
        }
    }
}

/// All times are log time in epoch milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathFault {
    pub cause: PathFaultCause,
    /// The fault does not hold a lease that had already [lapsed](LeaseTerms::lapsed_after_ms) within this period. It
    /// starts at 0 unless an earlier version recorded it.
    pub worked_ms: Range<i64>,
    pub since_ms: i64,
    pub ended_ms: Option<i64>,
    /// How long a lease may be held past its expiry; 0 if holds are disabled.
    pub max_hold_ms: u64,
}

impl LeaseTerms {
    /// The silence after which a lease has **lapsed**, so that a later fault cannot explain it: it is overdue by one
    /// more interval. That margin covers a heartbeat that an election or a slow write has delayed.
    pub fn lapsed_after_ms(self) -> u64 {
        self.overdue_after_ms().saturating_add(self.interval_ms)
    }
}

impl PathFault {
    /// Whether the timing allows this fault to be the reason why a lease has not been renewed. Its client was free to
    /// renew from `unblocked` on.
    pub(super) fn coincides_with_silence<T>(&self, lease: &LeaseFacts<T>, unblocked: LogTime) -> bool {
        let LogTime(heartbeat_ms) = lease.silent_since();
        let max_silence_ms = match self.cause {
            // This period ends exactly before the first lease that lacked a token became overdue.
            PathFaultCause::IssuerUnreachable(_) => lease.terms.overdue_after_ms(),
            _ => lease.terms.lapsed_after_ms(),
        };
        let lapsed_ms = unblocked.0.max(self.worked_ms.start).saturating_add_unsigned(max_silence_ms);
        let had_lapsed = lapsed_ms <= self.worked_ms.end;
        let has_returned = self.ended_ms.is_some_and(|ended_ms| {
            heartbeat_ms > ended_ms.saturating_add_unsigned(self.late_heartbeat_ms())
        });
        !had_lapsed && !has_returned
    }

    /// Whether this is a gap that has lasted for longer than the lease since its last renewal.
    pub(super) fn is_gap_that_outlasted<T>(&self, lease: &LeaseFacts<T>) -> bool {
        let expiry = lease.renewed.max(LogTime(self.since_ms)).plus_ms(lease.terms.effective_ms());
        self.cause == PathFaultCause::Gap && self.ended_ms > Some(expiry.0)
    }

    /// How long after the fault a heartbeat can arrive although its client has given up on it and is backing off.
    fn late_heartbeat_ms(&self) -> u64 {
        if !self.cause.traps_clients() {
            return QUEUED_HEARTBEAT_MS;
        }
        self.duration_ms().unwrap_or(0).clamp(QUEUED_HEARTBEAT_MS, MAX_RETRANSMISSION_DELAY_MS)
    }

    /// `None` while the fault lasts.
    pub fn duration_ms(&self) -> Option<u64> {
        Some(u64::try_from(self.ended_ms? - self.since_ms).unwrap_or(0))
    }

    /// How long a client may wait after the fault. Its backoff doubles with each failure, so it grows with the length
    /// of the fault.
    pub(super) fn backoff_ms(&self, terms: LeaseTerms) -> u64 {
        let max_backoff_ms = terms.interval_ms.saturating_mul(MAX_BACKOFF_INTERVALS.into());
        self.duration_ms().map_or(max_backoff_ms, |duration_ms| duration_ms.min(max_backoff_ms))
    }

    /// From when a client's silence counts after this fault, if it counted from `unblocked` before.
    pub(super) fn postpone(&self, unblocked: LogTime, terms: LeaseTerms) -> LogTime {
        let backoff_end = LogTime(self.ended_ms.unwrap_or(i64::MAX)).plus_ms(self.backoff_ms(terms));
        let postponed = match (&self.cause, self.duration_ms()) {
            // A client waits one interval for a response, so a shorter pause only delays its heartbeat.
            (PathFaultCause::NodeUnreachable(_), Some(pause_ms)) if pause_ms < terms.interval_ms => {
                unblocked.plus_ms(pause_ms).min(backoff_end)
            }
            _ => backoff_end,
        };
        unblocked.max(postponed)
    }
}

impl Registry {
    /// The current and the recently ended faults, oldest first.
    pub fn path_faults(&self) -> &[PathFault] {
        &self.path_faults
    }

    /// The end of [`PathFault::worked_ms`] for a path that last worked at `worked_until_ms`. Log time also passes while
    /// clients cannot renew, and can jump, so a lease has lapsed only if the log has marked it as overdue.
    pub fn fault_cutoff_ms(&self, worked_until_ms: i64) -> i64 {
        let mut cutoff_ms = worked_until_ms;
        for (key, registration) in self.registrations() {
            let lease = &registration.lease;
            // A lower bound that needs no decoding.
            let may_have_lapsed =
                lease.heartbeat_ms().saturating_add_unsigned(lease.duration_ms / 2) <= cutoff_ms;
            if may_have_lapsed && !lease.has_timed_out() {
                let facts = LeaseFacts::new(lease, LeaseProfile::of(&key.app, registration), ());
                let lapsed = facts.silent_since().plus_ms(facts.terms.lapsed_after_ms());
                cutoff_ms = cutoff_ms.min(lapsed.0 - 1);
            }
        }
        cutoff_ms
    }

    pub fn set_path_faults(&mut self, faults: Vec<PathFault>) -> CommandOutcome {
        self.path_faults = faults;
        self.path_faults.truncate(MAX_PATH_FAULTS);
        CommandOutcome::Done
    }
}
