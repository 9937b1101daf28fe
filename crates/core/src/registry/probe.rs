//! Decides when probes show that a silent instance is dead, so that its lease may end before its deadline.
//!
//! A probe is a bare TCP connection. A failed one proves little on its own, because the prober may be the one that is
//! cut off. A failure is therefore **evidence** only if the instance had failed before, the other instances of its
//! application then accepted the same node's probes, and it failed again. An accepted probe never extends a lease.
//!
//! Like [`super::ExpiryPolicy::deadline`], this is pure, and applying the log never calls it.

use std::fmt;

use super::LeaseTerms;

/// How late a heartbeat must be before its instance is probed.
const SUSPICION_DELAY_MS: u64 = 3000;
/// The first refusal precedes the witnesses' probes, and the second follows them.
const REFUSED_AFTER_FAILURES: u32 = 2;
const TIMED_OUT_AFTER_FAILURES: u32 = 3;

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

/// Why a probe ends a lease.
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

/// How many instances of an application have just accepted a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WitnessCount {
    pub accepted: usize,
    /// See [`super::Registry::expected_instances`].
    pub total: usize,
}

impl WitnessCount {
    pub fn is_sufficient(self) -> bool {
        self.accepted > 0 && self.accepted * 2 >= self.total
    }
}

/// The latest probes of an instance since its last heartbeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProbeStreak {
    failures: u32,
    last: Option<ProbeResult>,
}

impl ProbeStreak {
    pub fn record(&mut self, result: ProbeResult) {
        self.failures = match result {
            ProbeResult::Refused | ProbeResult::TimedOut => self.failures.saturating_add(1),
            ProbeResult::Accepted | ProbeResult::LocalError => 0,
        };
        self.last = Some(result);
    }

    /// The failed probes in a row.
    pub fn failures(self) -> u32 {
        self.failures
    }

    /// The only decision that a probe ends a lease. `witnesses` were probed between the last two probes of the streak.
    pub fn evidence(self, witnesses: Option<WitnessCount>) -> Option<ProbeEvidence> {
        if !witnesses?.is_sufficient() {
            return None;
        }
        match self.last? {
            ProbeResult::Refused if self.failures >= REFUSED_AFTER_FAILURES => Some(ProbeEvidence::Refused),
            ProbeResult::TimedOut if self.failures >= TIMED_OUT_AFTER_FAILURES => {
                Some(ProbeEvidence::TimedOut)
            }
            _ => None,
        }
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

    fn evidence(results: &[ProbeResult], witnesses: Option<(usize, usize)>) -> Option<ProbeEvidence> {
        let mut streak = ProbeStreak::default();
        results.iter().for_each(|result| streak.record(*result));
        streak.evidence(witnesses.map(|(accepted, total)| WitnessCount { accepted, total }))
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
            assert_eq!(evidence(results, Some((1, 2))), expected, "{results:?}");
        }
    }

    #[test]
    fn evidence_needs_half_of_the_application_to_accept() {
        for (witnesses, expected) in [
            (None, false),
            (Some((0, 0)), false),
            (Some((0, 1)), false),
            (Some((1, 2)), true),
            (Some((1, 3)), false),
            (Some((3, 6)), true),
            (Some((3, 7)), false),
        ] {
            assert_eq!(evidence(&[Refused, Refused], witnesses).is_some(), expected, "{witnesses:?}");
        }
    }
}
