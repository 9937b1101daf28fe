//! Decides which request reconciles the registry with the desired lease state. It has no I/O and no clock:
//! all times are offsets from the start.

use std::net::IpAddr;
use std::time::Duration;

use super::check::CommandStatus;

pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// Long enough to tolerate two missed renewals.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(30);
/// Delay before retrying a request that failed on all nodes.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Minimum interval between log lines about failed requests.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The desired state of this instance in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DesiredLease {
    /// No lease.
    Absent,
    /// A lease with this status.
    Lease(CommandStatus),
    /// Keep renewing, but do not register again, which would undo the drain.
    NoChange,
}

/// A request that changes the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseWrite {
    Register(CommandStatus),
    Renew,
    Cancel,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    Done,
    /// The lease was renewed, but the service's host name now resolves to this address.
    Moved(IpAddr),
    /// The registry has no lease for this process.
    NoLease,
    /// Another process at this address has since registered the same instance ID.
    Replaced(String),
    Failed(String),
}

/// The last known state of this instance in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ObservedLease {
    /// A lease may exist, but cannot be relied on: a write got no response, or its address is stale.
    Unknown,
    NoLease,
    Lease(CommandStatus),
    /// Another process holds the lease.
    Replaced,
}

#[derive(Debug)]
pub(crate) struct LeaseReconciler {
    observed: ObservedLease,
    is_writing: bool,
    renew_at: Duration,
    retry_at: Duration,
    /// Whether the last request failed on all nodes.
    is_unreachable: bool,
    /// The earliest time at which to log another failure.
    next_failure_log_at: Duration,
}

impl LeaseReconciler {
    pub(crate) fn new() -> Self {
        Self {
            observed: ObservedLease::NoLease,
            is_writing: false,
            renew_at: Duration::ZERO,
            retry_at: Duration::ZERO,
            is_unreachable: false,
            next_failure_log_at: Duration::ZERO,
        }
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.is_writing
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.is_unreachable
    }

    /// Whether the registry has acknowledged a lease that is still believed to be active.
    pub(crate) fn has_lease(&self) -> bool {
        matches!(self.observed, ObservedLease::Lease(_))
    }

    pub(crate) fn is_deregistered(&self) -> bool {
        matches!(self.observed, ObservedLease::NoLease | ObservedLease::Replaced) && !self.is_writing
    }

    /// Skips the remaining retry delay.
    pub(crate) fn reset_backoff(&mut self) {
        self.retry_at = Duration::ZERO;
    }

    /// Returns the request that is due, if any. No other is returned until its outcome is recorded.
    pub(crate) fn start_write(&mut self, desired: DesiredLease, now: Duration) -> Option<LeaseWrite> {
        let (write, due) = self.next_planned_write(desired)?;
        if now < due {
            return None;
        }
        self.is_writing = true;
        Some(write)
    }

    /// When the next request is due.
    pub(crate) fn wake_at(&self, desired: DesiredLease) -> Option<Duration> {
        self.next_planned_write(desired).map(|(_, due)| due)
    }

    fn next_planned_write(&self, desired: DesiredLease) -> Option<(LeaseWrite, Duration)> {
        if self.is_writing {
            return None;
        }
        match (desired, self.observed) {
            (
                DesiredLease::Absent | DesiredLease::NoChange,
                ObservedLease::NoLease | ObservedLease::Replaced,
            ) => None,
            (DesiredLease::Absent, _) => Some((LeaseWrite::Cancel, self.retry_at)),
            // This is rejected until the other process's lease expires.
            (DesiredLease::Lease(status), ObservedLease::Replaced) => {
                Some((LeaseWrite::Register(status), self.renew_at))
            }
            (DesiredLease::Lease(status), observed) if observed != ObservedLease::Lease(status) => {
                Some((LeaseWrite::Register(status), self.retry_at))
            }
            (DesiredLease::Lease(_) | DesiredLease::NoChange, _) => Some((LeaseWrite::Renew, self.renew_at)),
        }
    }

    /// Records a request's outcome. Returns a log line if the state changed.
    pub(crate) fn record_outcome(
        &mut self,
        write: LeaseWrite,
        outcome: WriteOutcome,
        now: Duration,
    ) -> Option<String> {
        self.is_writing = false;
        if let WriteOutcome::Failed(reason) = outcome {
            return self.record_failure(write, &reason, now);
        }
        let was_unreachable = std::mem::take(&mut self.is_unreachable);
        self.next_failure_log_at = now;
        self.renew_at = now + RENEWAL_INTERVAL;
        self.retry_at = now;
        match (write, outcome) {
            (_, WriteOutcome::Replaced(address)) => {
                let observed = std::mem::replace(&mut self.observed, ObservedLease::Replaced);
                (observed != ObservedLease::Replaced).then(|| {
                    format!(
                        "{address} has registered with the same id; not replacing it (use --id to set a \
                         different id)"
                    )
                })
            }
            (LeaseWrite::Register(status), _) => {
                self.observed = ObservedLease::Lease(status);
                Some(format!("registered as {}", status.name()))
            }
            (LeaseWrite::Renew, WriteOutcome::NoLease) => {
                self.observed = ObservedLease::NoLease;
                Some("the lease no longer exists in the registry".to_owned())
            }
            (LeaseWrite::Renew, WriteOutcome::Moved(ip)) => {
                self.observed = ObservedLease::Unknown;
                Some(format!("the service has moved to {ip}"))
            }
            (LeaseWrite::Renew, _) => was_unreachable.then(|| "the registry is reachable again".to_owned()),
            (LeaseWrite::Cancel, outcome) => {
                self.observed = ObservedLease::NoLease;
                (outcome == WriteOutcome::Done).then(|| "deregistered".to_owned())
            }
        }
    }

    fn record_failure(&mut self, write: LeaseWrite, reason: &str, now: Duration) -> Option<String> {
        if write == LeaseWrite::Renew {
            self.renew_at = now + RETRY_DELAY;
        } else {
            self.retry_at = now + RETRY_DELAY;
            self.observed = ObservedLease::Unknown;
        }
        self.is_unreachable = true;
        if now < self.next_failure_log_at {
            return None;
        }
        self.next_failure_log_at = now + FAILURE_LOG_INTERVAL;
        Some(format!("cannot update the registry: {reason}; retrying every second"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UP: DesiredLease = DesiredLease::Lease(CommandStatus::Up);

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    /// A registration that was acknowledged at time zero.
    fn registered() -> LeaseReconciler {
        let mut registration = LeaseReconciler::new();
        assert_eq!(registration.start_write(UP, secs(0)), Some(LeaseWrite::Register(CommandStatus::Up)));
        let line =
            registration.record_outcome(LeaseWrite::Register(CommandStatus::Up), WriteOutcome::Done, secs(0));
        assert_eq!(line.as_deref(), Some("registered as UP"));
        registration
    }

    #[test]
    fn lease_is_renewed_and_reregistered_when_lost() {
        let mut registration = registered();
        assert_eq!(registration.start_write(UP, secs(9)), None);
        assert_eq!(registration.wake_at(UP), Some(secs(10)));
        assert_eq!(registration.start_write(UP, secs(10)), Some(LeaseWrite::Renew));
        assert_eq!((registration.start_write(UP, secs(99)), registration.wake_at(UP)), (None, None));
        assert_eq!(registration.record_outcome(LeaseWrite::Renew, WriteOutcome::Done, secs(10)), None);
        assert_eq!(registration.start_write(UP, secs(20)), Some(LeaseWrite::Renew));
        assert!(registration.record_outcome(LeaseWrite::Renew, WriteOutcome::NoLease, secs(20)).is_some());
        assert_eq!(registration.start_write(DesiredLease::NoChange, secs(20)), None);
        assert_eq!(registration.start_write(UP, secs(20)), Some(LeaseWrite::Register(CommandStatus::Up)));
    }

    #[test]
    fn new_address_is_registered_unless_that_would_undo_a_drain() {
        for (desired, expected) in [
            (UP, Some(LeaseWrite::Register(CommandStatus::Up))),
            (DesiredLease::NoChange, None),
            (DesiredLease::Absent, Some(LeaseWrite::Cancel)),
        ] {
            let mut registration = registered();
            let moved = WriteOutcome::Moved(IpAddr::from([127, 0, 0, 2]));
            assert!(registration.record_outcome(LeaseWrite::Renew, moved, secs(10)).is_some());
            assert_eq!(registration.start_write(desired, secs(10)), expected);
        }
    }

    #[test]
    fn status_change_is_registered_immediately() {
        let mut registration = registered();
        let down = DesiredLease::Lease(CommandStatus::Down);
        assert_eq!(registration.start_write(DesiredLease::NoChange, secs(1)), None);
        assert_eq!(registration.start_write(down, secs(1)), Some(LeaseWrite::Register(CommandStatus::Down)));
    }

    #[test]
    fn failures_are_retried_every_second_and_logged_every_minute() {
        let mut registration = registered();
        let mut lines = 0;
        for second in 10..130 {
            assert_eq!(registration.start_write(UP, secs(second)), Some(LeaseWrite::Renew), "{second}");
            let outcome = WriteOutcome::Failed("no response".to_owned());
            lines +=
                usize::from(registration.record_outcome(LeaseWrite::Renew, outcome, secs(second)).is_some());
        }
        assert_eq!((lines, registration.has_lease()), (2, true));
        assert_eq!(registration.start_write(UP, secs(130)), Some(LeaseWrite::Renew));
        let line = registration.record_outcome(LeaseWrite::Renew, WriteOutcome::Done, secs(130));
        assert_eq!(line.as_deref(), Some("the registry is reachable again"));
    }

    #[test]
    fn unacknowledged_registration_is_deregistered() {
        let mut registration = LeaseReconciler::new();
        assert_eq!(registration.start_write(DesiredLease::Absent, secs(0)), None);
        assert!(registration.is_deregistered());

        // A registration that got no response may still have been applied.
        assert_eq!(registration.start_write(UP, secs(9)), Some(LeaseWrite::Register(CommandStatus::Up)));
        let outcome = WriteOutcome::Failed("no response".to_owned());
        assert!(
            registration.record_outcome(LeaseWrite::Register(CommandStatus::Up), outcome, secs(9)).is_some()
        );
        assert_eq!(registration.start_write(DesiredLease::Absent, secs(9)), None);
        registration.reset_backoff();
        assert_eq!(registration.start_write(DesiredLease::Absent, secs(9)), Some(LeaseWrite::Cancel));
    }

    #[test]
    fn foreign_lease_is_not_touched_until_it_expires() {
        let replaced = || WriteOutcome::Replaced("10.0.0.8:8000".to_owned());
        let mut registration = registered();
        assert_eq!(registration.start_write(UP, secs(10)), Some(LeaseWrite::Renew));
        let line = registration.record_outcome(LeaseWrite::Renew, replaced(), secs(10)).expect("a line");
        assert!(line.contains("10.0.0.8:8000"), "{line}");
        assert!(registration.is_deregistered() && !registration.has_lease());
        assert_eq!(registration.start_write(DesiredLease::Absent, secs(11)), None);

        let up = LeaseWrite::Register(CommandStatus::Up);
        assert_eq!(
            (registration.start_write(UP, secs(19)), registration.start_write(UP, secs(20))),
            (None, Some(up))
        );
        assert_eq!(registration.record_outcome(up, replaced(), secs(20)), None, "already logged");
        assert_eq!(registration.start_write(UP, secs(30)), Some(up));
        let line = registration.record_outcome(up, WriteOutcome::Done, secs(30));
        assert_eq!(line.as_deref(), Some("registered as UP"));
    }
}
