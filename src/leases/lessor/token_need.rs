//! Describes the token that a silent client may be waiting for.

use std::time::Duration;

use rs_registry_core::registry::{IssuerId, LeaseFacts, LeaseTime, LogTime, Timestamp};

/// An overdue lease whose token was running out at its last heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenNeed {
    pub issuer: IssuerId,
    /// The time since its next heartbeat was due. An older token proves nothing: the issuer may have failed between
    /// the two heartbeats.
    pub age: Duration,
    pub overdue_at: LogTime,
}

impl TokenNeed {
    pub(super) fn of(lease: &LeaseFacts<LeaseTime>, now: LeaseTime) -> Option<Self> {
        let needed_at = lease.started.plus_ms(lease.terms.heartbeat_due_ms());
        Some(Self {
            issuer: lease.heartbeat?.issuer?,
            age: Duration::from_millis(now.ms_since(needed_at)),
            overdue_at: lease.silent_since().plus_ms(lease.terms.overdue_after_ms()),
        })
    }
}
