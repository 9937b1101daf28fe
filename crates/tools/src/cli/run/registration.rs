//! Decides which request reconciles the registry with the desired lease state. It has no I/O and no clock:
//! all times are offsets from the start.

use std::time::Duration;

use super::health::Status;

pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// Long enough to tolerate two missed renewals.
pub const LEASE: Duration = Duration::from_secs(30);
/// Delay before retrying a request that failed on all nodes.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Minimum interval between log lines about failed requests.
const TROUBLE_PAUSE: Duration = Duration::from_secs(60);

/// The desired state of this instance in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// No lease.
    Nothing,
    /// A lease with this status.
    Lease(Status),
    /// Keep renewing, but do not register again, which would undo the drain.
    NoChange,
}

/// A request that changes the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Write {
    Register(Status),
    Renew,
    Cancel,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    Done,
    /// The registry has no lease for this process.
    NoLease,
    /// Another process at this address has since registered the same instance ID.
    Replaced(String),
    Failed(String),
}

/// The last known state of this instance in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Known {
    /// A write got no response, so a lease may exist.
    Unsure,
    NoLease,
    Lease(Status),
    /// Another process holds the lease.
    Replaced,
}

#[derive(Debug)]
pub struct Registration {
    known: Known,
    is_writing: bool,
    renew_at: Duration,
    retry_at: Duration,
    /// Whether the last request failed on all nodes.
    is_away: bool,
    /// The earliest time at which to log another failure.
    trouble_at: Duration,
}

impl Registration {
    pub fn new() -> Self {
        Self {
            known: Known::NoLease,
            is_writing: false,
            renew_at: Duration::ZERO,
            retry_at: Duration::ZERO,
            is_away: false,
            trouble_at: Duration::ZERO,
        }
    }

    pub fn is_writing(&self) -> bool {
        self.is_writing
    }

    pub fn is_away(&self) -> bool {
        self.is_away
    }

    /// Whether the registry acknowledged a lease that it has not lost since.
    pub fn has_lease(&self) -> bool {
        matches!(self.known, Known::Lease(_))
    }

    pub fn is_gone(&self) -> bool {
        matches!(self.known, Known::NoLease | Known::Replaced) && !self.is_writing
    }

    /// Skips the remaining retry delay.
    pub fn hurry(&mut self) {
        self.retry_at = Duration::ZERO;
    }

    /// Returns the request that is due, if any. No other is returned until its outcome is recorded.
    pub fn next(&mut self, wanted: Wanted, now: Duration) -> Option<Write> {
        let (write, due) = self.planned(wanted)?;
        if now < due {
            return None;
        }
        self.is_writing = true;
        Some(write)
    }

    /// When the next request is due.
    pub fn wake_at(&self, wanted: Wanted) -> Option<Duration> {
        self.planned(wanted).map(|(_, due)| due)
    }

    fn planned(&self, wanted: Wanted) -> Option<(Write, Duration)> {
        if self.is_writing {
            return None;
        }
        match (wanted, self.known) {
            (Wanted::Nothing | Wanted::NoChange, Known::NoLease | Known::Replaced) => None,
            (Wanted::Nothing, _) => Some((Write::Cancel, self.retry_at)),
            // This is rejected until the other process's lease expires.
            (Wanted::Lease(status), Known::Replaced) => Some((Write::Register(status), self.renew_at)),
            (Wanted::Lease(status), known) if known != Known::Lease(status) => {
                Some((Write::Register(status), self.retry_at))
            }
            (Wanted::Lease(_) | Wanted::NoChange, _) => Some((Write::Renew, self.renew_at)),
        }
    }

    /// Records a request's outcome. Returns a log line if the state changed.
    pub fn written(&mut self, write: Write, outcome: WriteOutcome, now: Duration) -> Option<String> {
        self.is_writing = false;
        if let WriteOutcome::Failed(reason) = outcome {
            return self.failed(write, &reason, now);
        }
        let was_away = std::mem::take(&mut self.is_away);
        self.trouble_at = now;
        self.renew_at = now + RENEWAL_INTERVAL;
        self.retry_at = now;
        match (write, outcome) {
            (_, WriteOutcome::Replaced(address)) => {
                let known = std::mem::replace(&mut self.known, Known::Replaced);
                (known != Known::Replaced).then(|| {
                    format!(
                        "{address} has registered with the same id; not replacing it (use --id to set a different id)"
                    )
                })
            }
            (Write::Register(status), _) => {
                self.known = Known::Lease(status);
                Some(format!("registered as {}", status.name()))
            }
            (Write::Renew, WriteOutcome::NoLease) => {
                self.known = Known::NoLease;
                Some("the lease no longer exists in the registry".to_owned())
            }
            (Write::Renew, _) => was_away.then(|| "the registry is reachable again".to_owned()),
            (Write::Cancel, outcome) => {
                self.known = Known::NoLease;
                (outcome == WriteOutcome::Done).then(|| "the lease is cancelled".to_owned())
            }
        }
    }

    fn failed(&mut self, write: Write, reason: &str, now: Duration) -> Option<String> {
        if write == Write::Renew {
            self.renew_at = now + RETRY_PAUSE;
        } else {
            self.retry_at = now + RETRY_PAUSE;
            self.known = Known::Unsure;
        }
        self.is_away = true;
        if now < self.trouble_at {
            return None;
        }
        self.trouble_at = now + TROUBLE_PAUSE;
        Some(format!("cannot update the registry: {reason}; retrying every second"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UP: Wanted = Wanted::Lease(Status::Up);

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    /// A registration that was acknowledged at time zero.
    fn registered() -> Registration {
        let mut registration = Registration::new();
        assert_eq!(registration.next(UP, secs(0)), Some(Write::Register(Status::Up)));
        let line = registration.written(Write::Register(Status::Up), WriteOutcome::Done, secs(0));
        assert_eq!(line.as_deref(), Some("registered as UP"));
        registration
    }

    #[test]
    fn a_lease_is_renewed_and_registered_again_when_it_is_lost() {
        let mut registration = registered();
        assert_eq!(registration.next(UP, secs(9)), None);
        assert_eq!(registration.wake_at(UP), Some(secs(10)));
        assert_eq!(registration.next(UP, secs(10)), Some(Write::Renew));
        assert_eq!((registration.next(UP, secs(99)), registration.wake_at(UP)), (None, None));
        assert_eq!(registration.written(Write::Renew, WriteOutcome::Done, secs(10)), None);
        assert_eq!(registration.next(UP, secs(20)), Some(Write::Renew));
        assert!(registration.written(Write::Renew, WriteOutcome::NoLease, secs(20)).is_some());
        assert_eq!(registration.next(Wanted::NoChange, secs(20)), None);
        assert_eq!(registration.next(UP, secs(20)), Some(Write::Register(Status::Up)));
    }

    #[test]
    fn another_status_is_registered_at_once() {
        let mut registration = registered();
        let down = Wanted::Lease(Status::Down);
        assert_eq!(registration.next(Wanted::NoChange, secs(1)), None);
        assert_eq!(registration.next(down, secs(1)), Some(Write::Register(Status::Down)));
    }

    #[test]
    fn a_failed_request_is_repeated_each_second_and_reported_each_minute() {
        let mut registration = registered();
        let mut lines = 0;
        for second in 10..130 {
            assert_eq!(registration.next(UP, secs(second)), Some(Write::Renew), "{second}");
            let outcome = WriteOutcome::Failed("no response".to_owned());
            lines += usize::from(registration.written(Write::Renew, outcome, secs(second)).is_some());
        }
        assert_eq!((lines, registration.has_lease()), (2, true));
        assert_eq!(registration.next(UP, secs(130)), Some(Write::Renew));
        let line = registration.written(Write::Renew, WriteOutcome::Done, secs(130));
        assert_eq!(line.as_deref(), Some("the registry is reachable again"));
    }

    #[test]
    fn what_the_registry_may_have_is_cancelled() {
        let mut registration = Registration::new();
        assert_eq!(registration.next(Wanted::Nothing, secs(0)), None);
        assert!(registration.is_gone());

        // A registration that got no response may still have been applied.
        assert_eq!(registration.next(UP, secs(9)), Some(Write::Register(Status::Up)));
        let outcome = WriteOutcome::Failed("no response".to_owned());
        assert!(registration.written(Write::Register(Status::Up), outcome, secs(9)).is_some());
        assert_eq!(registration.next(Wanted::Nothing, secs(9)), None);
        registration.hurry();
        assert_eq!(registration.next(Wanted::Nothing, secs(9)), Some(Write::Cancel));
    }

    #[test]
    fn the_lease_of_another_process_is_left_alone_until_it_ends() {
        let replaced = || WriteOutcome::Replaced("10.0.0.8:8000".to_owned());
        let mut registration = registered();
        assert_eq!(registration.next(UP, secs(10)), Some(Write::Renew));
        let line = registration.written(Write::Renew, replaced(), secs(10)).expect("a line");
        assert!(line.contains("10.0.0.8:8000"), "{line}");
        assert!(registration.is_gone() && !registration.has_lease());
        assert_eq!(registration.next(Wanted::Nothing, secs(11)), None);

        let up = Write::Register(Status::Up);
        assert_eq!((registration.next(UP, secs(19)), registration.next(UP, secs(20))), (None, Some(up)));
        assert_eq!(registration.written(up, replaced(), secs(20)), None, "already logged");
        assert_eq!(registration.next(UP, secs(30)), Some(up));
        let line = registration.written(up, WriteOutcome::Done, secs(30));
        assert_eq!(line.as_deref(), Some("registered as UP"));
    }
}
