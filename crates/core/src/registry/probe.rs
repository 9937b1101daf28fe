//! Decides what probes show about a silent instance.
//!
//! A probe is a bare TCP connection. A failed one proves little on its own, because the prober may be the one that is
//! cut off. A failure is therefore **evidence** only if the instance had failed before, another instance of its
//! application, a **witness**, then accepted the same node's probe, and it failed again. Evidence overrules holds, and
//! can end a lease before its expiry.
//!
//! Like [`super::ExpiryPolicy::deadline`], this is pure, and applying the log never calls it.

use std::fmt;

use super::{InstanceKey, LeaseTerms, LogTime};

/// How late a heartbeat must be before its instance is probed.
const SUSPICION_DELAY_MS: u64 = 3000;
/// The first refusal precedes the witnesses' probes, and the second follows them.
const REFUSED_AFTER_FAILURES: u32 = 2;
pub const TIMED_OUT_AFTER_FAILURES: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeResult {
    Accepted,
    Refused,
    /// The host did not respond, or there is no route to it.
    TimedOut,
    /// The connection could not be attempted, as without a free file descriptor.
    LocalError,
}

impl ProbeResult {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Refused => "refused",
            Self::TimedOut => "timed_out",
            Self::LocalError => "local_error",
        }
    }
}

/// How an instance fails probes that a witness accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeEvidence {
    Refused,
    TimedOut,
}

impl fmt::Display for ProbeEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused => f.write_str("probe: connection refused"),
            Self::TimedOut => write!(f, "probe: {TIMED_OUT_AFTER_FAILURES} connection attempts timed out"),
        }
    }
}

/// What a node's probes show about an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PortStatus {
    /// It is not probed, its failures prove nothing, or its address now belongs to another instance.
    #[default]
    Unknown,
    /// This is assumed until a probe shows otherwise.
    Accepting,
    /// It has accepted a probe, and now times out without a witness.
    Unresponsive,
    Failed(ProbeEvidence),
}

/// A node's probe results. They are queried with the registry or the lessor locked.
pub trait ProbeResults: fmt::Debug + Send + Sync {
    /// `renewed` is the lease's last renewal, which voids earlier evidence.
    fn port(&self, key: &InstanceKey, renewed: LogTime) -> PortStatus;

    /// The instances whose status has become [`PortStatus::Failed`] since the last call.
    fn take_newly_failed(&self) -> Vec<InstanceKey>;
}

/// How many instances of an application have just accepted a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WitnessCount {
    pub accepted: usize,
    /// See [`super::Registry::expected_instances`].
    pub total: usize,
}

impl WitnessCount {
    pub fn is_half(self) -> bool {
        self.accepted > 0 && self.accepted * 2 >= self.total
    }
}

/// The latest probes of an instance since its last heartbeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProbeStreak {
    failures: u32,
    /// Those since fewer than half of the application last accepted.
    failures_with_half: u32,
    has_witness: bool,
    last: Option<ProbeResult>,
}

impl ProbeStreak {
    /// `witnesses` were probed just before. A first probe needs none.
    pub fn record(&mut self, result: ProbeResult, witnesses: Option<WitnessCount>) {
        let has_failed = matches!(result, ProbeResult::Refused | ProbeResult::TimedOut);
        let has_failed_with_half = has_failed && witnesses.is_none_or(WitnessCount::is_half);
        self.failures = if has_failed { self.failures.saturating_add(1) } else { 0 };
        self.failures_with_half =
            if has_failed_with_half { self.failures_with_half.saturating_add(1) } else { 0 };
        self.has_witness = witnesses.is_some_and(|witnesses| witnesses.accepted > 0);
        self.last = Some(result);
    }

    /// The failed probes in a row.
    pub fn failures(self) -> u32 {
        self.failures
    }

    pub fn is_refusing(self) -> bool {
        self.last == Some(ProbeResult::Refused)
    }

    pub fn evidence(self) -> Option<ProbeEvidence> {
        if !self.has_witness {
            return None;
        }
        if self.is_refusing() {
            return (self.failures >= REFUSED_AFTER_FAILURES).then_some(ProbeEvidence::Refused);
        }
        (self.failures >= TIMED_OUT_AFTER_FAILURES).then_some(ProbeEvidence::TimedOut)
    }

    /// The only decision that a probe ends a lease early. A refusal is a response from the instance's host, but a
    /// timeout may be a partition, so it needs half of the application to accept.
    pub fn conclusive_evidence(self) -> Option<ProbeEvidence> {
        let is_conclusive = self.is_refusing() || self.failures_with_half >= TIMED_OUT_AFTER_FAILURES;
        if is_conclusive { self.evidence() } else { None }
    }
}

impl LeaseTerms {
    /// The time from a renewal until the instance is probed.
    pub fn suspect_after_ms(self) -> u64 {
        self.interval_ms.saturating_add(SUSPICION_DELAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use ProbeResult::{Accepted, LocalError, Refused, TimedOut};

    use super::*;

    fn streak(results: &[ProbeResult], witnesses: Option<(usize, usize)>) -> ProbeStreak {
        let mut streak = ProbeStreak::default();
        for result in results {
            streak.record(*result, witnesses.map(|(accepted, total)| WitnessCount { accepted, total }));
        }
        streak
    }

    #[test]
    fn evidence_is_a_repeated_refusal_or_three_timeouts() {
        for (results, expected) in [
            (&[][..], None),
            (&[Refused], None),
            (&[Refused, Refused], Some(ProbeEvidence::Refused)),
            (&[TimedOut, Refused], Some(ProbeEvidence::Refused)),
            (&[TimedOut, TimedOut], None),
            (&[TimedOut, TimedOut, TimedOut], Some(ProbeEvidence::TimedOut)),
            (&[TimedOut, TimedOut, Accepted, TimedOut], None),
            (&[Refused, Refused, Accepted], None),
            (&[TimedOut, LocalError, TimedOut, TimedOut], None),
            (&[LocalError, LocalError, LocalError], None),
        ] {
            assert_eq!(streak(results, Some((1, 2))).conclusive_evidence(), expected, "{results:?}");
        }
    }

    #[test]
    fn evidence_needs_one_witness_and_a_conclusive_timeout_needs_half() {
        for (witnesses, has_witness, has_half) in [
            (None, false, false),
            (Some((0, 0)), false, false),
            (Some((0, 1)), false, false),
            (Some((1, 2)), true, true),
            (Some((1, 3)), true, false),
            (Some((3, 6)), true, true),
            (Some((3, 7)), true, false),
        ] {
            let refusing = streak(&[Refused; 2], witnesses);
            assert_eq!(refusing.conclusive_evidence().is_some(), has_witness, "{witnesses:?}");
            let timing_out = streak(&[TimedOut; 3], witnesses);
            assert_eq!(timing_out.evidence().is_some(), has_witness, "{witnesses:?}");
            assert_eq!(timing_out.conclusive_evidence().is_some(), has_half, "{witnesses:?}");
        }
    }

    #[test]
    fn timeouts_during_a_partition_do_not_count_when_half_has_healed() {
        let mut streak = streak(&[TimedOut; 5], Some((1, 6)));
        for expected in [None, None, Some(ProbeEvidence::TimedOut)] {
            streak.record(TimedOut, Some(WitnessCount { accepted: 3, total: 6 }));
            assert_eq!(streak.conclusive_evidence(), expected);
        }
    }
}
