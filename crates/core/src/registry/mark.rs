//! What the log records for probes: which instances have failed them, and which may be probed without a setting.
//!
//! A mark hides an instance from callers, and changes nothing else. The status rules and Eureka peers therefore use
//! [`Registration::status`], and only readers get [`Registration::served_status`].

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::mutation::{LeaseEffect, UpdateOptions};
use super::{
    Change, ChangeCause, CommandOutcome, InstanceKey, OverrideLifetime, Registration, Registry, Status,
    TIMED_OUT_AFTER_FAILURES,
};

/// The discriminants are stored and hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeMark {
    /// Its heartbeats have stopped, and its port refuses connections.
    Refused = 1,
    /// Its heartbeats have stopped, and its probes time out.
    TimedOut = 2,
    /// Its port refuses connections although its heartbeats are on time.
    NotServing = 3,
    /// It fails the HTTP health check that it asked for.
    CheckFailed = 4,
    /// The same, but too few of its application pass. This hides nothing; it lets every node raise the warning.
    CheckFailedWidely = 5,
}

impl ProbeMark {
    /// Whether the mark rests on missing heartbeats, so that the next one clears it.
    pub fn is_crash(self) -> bool {
        matches!(self, Self::Refused | Self::TimedOut)
    }

    /// Whether only health checks set and clear the mark.
    pub fn is_from_health_check(self) -> bool {
        matches!(self, Self::CheckFailed | Self::CheckFailedWidely)
    }

    pub fn hides(self) -> bool {
        self != Self::CheckFailedWidely
    }

    pub fn probe_result(self) -> String {
        match self {
            Self::Refused | Self::NotServing => "probe: connection refused".to_owned(),
            Self::TimedOut => format!("probe: {TIMED_OUT_AFTER_FAILURES} connection attempts timed out"),
            Self::CheckFailed | Self::CheckFailedWidely => "probe: health check failed".to_owned(),
        }
    }
}

impl fmt::Display for ProbeMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self {
            Self::Refused | Self::TimedOut => "crashed",
            Self::NotServing | Self::CheckFailed => "not serving",
            Self::CheckFailedWidely => "not hidden",
        };
        write!(f, "{state}; {}", self.probe_result())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkUpdate {
    pub key: InstanceKey,
    /// The last renewal that the leader saw. A later one voids a crash.
    pub renew_seq: u64,
    /// `None` clears the mark.
    pub mark: Option<ProbeMark>,
}

impl Registration {
    /// The status that readers see. A marked instance is not `DOWN`, because a Spring service that fetches that status
    /// for itself fails its own health check.
    pub fn served_status(&self) -> Status {
        if self.effective_mark().is_some() { Status::Unknown } else { self.status }
    }

    /// The mark, if it changes the status.
    pub fn effective_mark(&self) -> Option<ProbeMark> {
        let mark = self.lease.mark?;
        (mark.hides() && self.is_markable()).then_some(mark)
    }

    /// Whether the instance is `UP` by any source but an operator.
    pub fn is_markable(&self) -> bool {
        self.status == Status::Up && !self.has_override_lifetime(OverrideLifetime::UntilRemoved)
    }

    /// The registration to send to a Eureka server. That would respond to the heartbeats of an `UNKNOWN` one with 404.
    pub fn without_mark(mut self: Arc<Self>) -> Arc<Self> {
        if self.lease.mark.is_some() {
            Arc::make_mut(&mut self).lease.mark = None;
        }
        self
    }
}

impl Registry {
    pub fn set_marks(&mut self, updates: &[MarkUpdate], changes: &mut Vec<Change>) -> CommandOutcome {
        let now_ms = self.now_ms;
        for MarkUpdate { key, renew_seq, mark } in updates {
            let Some(Registration { lease, .. }) = self.get(key).map(Arc::as_ref) else { continue };
            let applies = match mark {
                Some(ProbeMark::Refused | ProbeMark::TimedOut) => lease.renew_seq == *renew_seq,
                Some(ProbeMark::NotServing) => !lease.mark.is_some_and(ProbeMark::hides),
                Some(ProbeMark::CheckFailed | ProbeMark::CheckFailedWidely) => {
                    lease.mark.is_none_or(ProbeMark::is_from_health_check)
                }
                None => true,
            };
            if applies && lease.mark != *mark {
                self.update(key, probe_update(true), changes, |registration| {
                    registration.lease.mark = *mark;
                    registration.last_updated_ms = now_ms;
                });
            }
        }
        CommandOutcome::Done
    }

    /// Each entry has the address that the instance's heartbeats come from, if it had registered that address. It is
    /// compared again here, because the instance may have registered another one since.
    pub fn set_direct(
        &mut self,
        leases: &[(InstanceKey, Option<IpAddr>)],
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        for (key, ip_addr) in leases {
            let Some(existing) = self.get(key) else { continue };
            let is_direct = ip_addr.is_some() && existing.instance.probe_ip() == *ip_addr;
            if is_direct != existing.lease.is_direct {
                self.update(key, probe_update(false), changes, |registration| {
                    registration.lease.is_direct = is_direct;
                });
            }
        }
        CommandOutcome::Done
    }
}

fn probe_update(visible: bool) -> UpdateOptions {
    UpdateOptions { cause: ChangeCause::Probed, lease: LeaseEffect::None, owner: None, visible }
}
