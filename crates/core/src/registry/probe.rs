//! Decides whether probes mark an instance.
//!
//! A probe is a bare TCP connection. A failed one proves little on its own, because the prober may be the one that is
//! cut off. A failure therefore counts only if the instance had failed before, other instances of its application, the
//! **witnesses**, then accepted the same node's probes, and it failed again.
//!
//! Like [`super::ExpiryPolicy::deadline`], this is pure, and applying the log never calls it.

use std::fmt;

use super::{InstanceKey, LeaseTerms, LogTime, ProbeMark};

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

/// What an instance's heartbeats show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Silence {
    OnTime,
    /// No heartbeat is late yet, but their connection has closed.
    Disconnected,
    Late,
    /// A hold other than self-preservation keeps its expired lease.
    Expired,
}

/// Whether a node's probes are a reason to hold an instance's lease. They never shorten one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PortStatus {
    /// It has no baseline, its port refuses, or its address now belongs to another instance.
    #[default]
    Unknown,
    Accepting,
    /// It has accepted a probe, and now times out.
    Unresponsive,
}

/// A node's probe results. They are queried with the registry or the lessor locked.
pub trait ProbeResults: fmt::Debug + Send + Sync {
    /// `renewed` is the lease's last renewal.
    fn port(&self, key: &InstanceKey, renewed: LogTime) -> PortStatus;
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

    /// The only decision that marks an instance. A refusal is a response from the instance's host, but a timeout may be
    /// a partition, so it needs more witnesses or a longer silence.
    pub fn mark(self, silence: Silence) -> Option<ProbeMark> {
        if !self.has_witness {
            return None;
        }
        let has_refused = self.is_refusing() && self.failures >= REFUSED_AFTER_FAILURES;
        let has_half = self.failures_with_half > 0;
        match silence {
            Silence::OnTime if has_refused && has_half => Some(ProbeMark::NotServing),
            Silence::Disconnected if has_refused && has_half => Some(ProbeMark::Refused),
            Silence::Late | Silence::Expired if has_refused => Some(ProbeMark::Refused),
            Silence::Disconnected | Silence::Late if self.failures_with_half >= TIMED_OUT_AFTER_FAILURES => {
                Some(ProbeMark::TimedOut)
            }
            Silence::Expired if self.failures >= TIMED_OUT_AFTER_FAILURES => Some(ProbeMark::TimedOut),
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

    #[test]
    fn mark_depends_on_silence_results_and_witnesses() {
        let [refused, timed_out, not_serving] =
            [ProbeMark::Refused, ProbeMark::TimedOut, ProbeMark::NotServing].map(Some);
        // Each result after the first follows that many accepting witnesses, of six instances.
        for (results, witnesses, expected) in [
            (&[Refused][..], &[][..], [None; 4]),
            (&[Refused; 2], &[0], [None; 4]),
            (&[Refused; 2], &[1], [None, None, refused, refused]),
            (&[Refused; 2], &[3], [not_serving, refused, refused, refused]),
            (&[TimedOut; 2], &[3], [None; 4]),
            (&[TimedOut; 3], &[3, 3], [None, timed_out, timed_out, timed_out]),
            (&[TimedOut; 3], &[2, 3], [None, None, None, timed_out]),
            (&[TimedOut; 3], &[3, 0], [None; 4]),
            (&[Refused, Accepted, Refused], &[3, 3], [None; 4]),
            (&[TimedOut, TimedOut, LocalError, TimedOut], &[3, 3, 3], [None; 4]),
        ] {
            let mut streak = ProbeStreak::default();
            streak.record(results[0], None);
            for (result, accepted) in results[1..].iter().zip(witnesses) {
                streak.record(*result, Some(WitnessCount { accepted: *accepted, total: 6 }));
            }
            let marks = [Silence::OnTime, Silence::Disconnected, Silence::Late, Silence::Expired]
                .map(|silence| streak.mark(silence));
            assert_eq!(marks, expected, "{results:?} after {witnesses:?}");
        }
    }
}
