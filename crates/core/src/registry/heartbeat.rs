//! Evidence that an instance is alive: when it last spoke, and by which path.
//!
//! This is separate from the lease's renewal, because Eureka's status and metadata routes renew a lease for any caller.
//!
//! Health is part of the replicated state, so every node reports the same. The leader marks an instance as overdue, and
//! only proof of life clears that mark. A registration is no proof: a process in a crash loop gets that far.

use std::num::NonZeroU32;

use xxhash_rust::xxh3::xxh3_64;

use super::mutation::{LeaseEffect, UpdateOptions};
use super::{
    Change, ChangeCause, CommandOutcome, InstanceKey, Lease, LeaseOwner, Origin, Registration, Registry,
    Status,
};
use crate::cluster::StorageFormat;

/// Requests that follow each other faster are duplicates rather than periodic.
const MIN_REPETITION_GAP_MS: u64 = 500;

/// A hash of a token issuer's URL. After a collision, an outage of either issuer would hold the leases of both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IssuerId(NonZeroU32);

impl IssuerId {
    pub fn of(url: &str) -> Self {
        Self(NonZeroU32::new(xxh3_64(url.as_bytes()) as u32).unwrap_or(NonZeroU32::MIN))
    }

    pub fn from_stored(number: u32) -> Option<Self> {
        NonZeroU32::new(number).map(Self)
    }

    pub fn to_stored(issuer: Option<Self>) -> u32 {
        issuer.map_or(0, |issuer| issuer.0.get())
    }
}

/// What a request depended on to reach the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClientPath {
    /// The node that received the request; 0 if unknown.
    pub node_id: u64,
    /// The issuer of the request's token, if that was running out.
    pub issuer: Option<IssuerId>,
}

/// The discriminants are stored and hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatKind {
    /// A new or changed registration, which may come from a process that has just started.
    Registration = 1,
    /// A periodic registration or status call with the same status, from a client that renews only in this way.
    Repetition = 2,
    Renewal = 3,
    /// A registration under an ID that has sent renewals.
    Reregistration = 4,
}

impl HeartbeatKind {
    /// Whether the request shows that a process has kept running.
    pub fn is_proof_of_life(self) -> bool {
        matches!(self, Self::Repetition | Self::Renewal)
    }
}

/// The last request from the instance itself, or from the Eureka server or import that relays its heartbeats.
///
/// The fields of [`ClientPath`] are inlined, which saves 8 bytes of padding per lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// Log time in epoch milliseconds. Of several requests in a row that prove nothing, the first one counts.
    pub at_ms: i64,
    pub node_id: u64,
    pub issuer: Option<IssuerId>,
    pub kind: HeartbeatKind,
    /// The instance has missed heartbeats, or became `UP` while its application was failing.
    pub is_overdue: bool,
    /// The leader has reported missed heartbeats, and the instance has sent nothing since. Implies `is_overdue`.
    pub has_timed_out: bool,
}

impl Lease {
    pub fn is_overdue(&self) -> bool {
        self.heartbeat.is_some_and(|heartbeat| heartbeat.is_overdue)
    }

    /// See [`Heartbeat::has_timed_out`].
    pub fn has_timed_out(&self) -> bool {
        self.heartbeat.is_some_and(|heartbeat| heartbeat.has_timed_out)
    }

    /// Whether the instance got further than its registration. Assumed for a lease from an older format.
    pub fn has_renewed(&self) -> bool {
        self.heartbeat.is_none_or(|heartbeat| heartbeat.kind != HeartbeatKind::Registration)
    }

    /// Whether the instance keeps registering, although its client is one that sends renewals. The state machine takes
    /// that for heartbeats if the earlier lease was removed, as when the loop is slower than the lease.
    pub fn is_restart_loop(&self) -> bool {
        self.had_renewed
            && self.owner.is_client()
            && self.service_up_ms > 0
            && self.heartbeat.is_some_and(|heartbeat| heartbeat.kind == HeartbeatKind::Repetition)
    }
}

impl Registration {
    pub fn is_healthy(&self) -> bool {
        self.served_status() == Status::Up && !self.lease.is_overdue()
    }
}

impl Registry {
    pub fn mark_overdue(
        &mut self,
        leases: &[(InstanceKey, i64)],
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        for (key, heartbeat_ms) in leases {
            let last = self.get(key).and_then(|registration| registration.lease.heartbeat);
            if last.is_some_and(|last| last.at_ms == *heartbeat_ms && !last.has_timed_out) {
                let update = UpdateOptions {
                    cause: ChangeCause::Overdue,
                    lease: LeaseEffect::Overdue,
                    owner: None,
                    visible: false,
                };
                self.update(key, update, changes, |_| {});
            }
        }
        CommandOutcome::Done
    }

    /// The evidence after a registration with this status.
    pub(super) fn registration_heartbeat(
        &self,
        key: &InstanceKey,
        status: Status,
        origin: Origin,
    ) -> Option<Heartbeat> {
        // The source of an import has received the instance's heartbeats.
        if origin == Origin::Import {
            return self.heartbeat(HeartbeatKind::Repetition);
        }
        let existing = self.get(key);
        let is_same_status = existing.is_some_and(|existing| existing.instance.declared().status == status);
        let mut heartbeat = match existing {
            Some(existing) => self.repeated_heartbeat(existing, is_same_status)?,
            None => self.heartbeat(HeartbeatKind::Registration)?,
        };
        if status == Status::Up && !is_same_status {
            heartbeat.is_overdue |=
                self.health.applications.get(&key.app).is_some_and(|history| history.is_failing);
        }
        Some(heartbeat)
    }

    /// The evidence after another registration or status call from a registered instance.
    pub(super) fn repeated_heartbeat(
        &self,
        existing: &Registration,
        is_same_status: bool,
    ) -> Option<Heartbeat> {
        let mut heartbeat = self.heartbeat(HeartbeatKind::Registration)?;
        let Some(last) = existing.lease.heartbeat else { return Some(heartbeat) };
        let gap_ms = self.now_ms.abs_diff(existing.lease.renewed_ms);
        let is_periodic = is_same_status && gap_ms <= existing.lease_terms().overdue_after_ms();
        heartbeat.kind = match last.kind {
            HeartbeatKind::Renewal | HeartbeatKind::Reregistration => HeartbeatKind::Reregistration,
            HeartbeatKind::Repetition if is_periodic => HeartbeatKind::Repetition,
            HeartbeatKind::Registration if is_periodic && gap_ms >= MIN_REPETITION_GAP_MS => {
                HeartbeatKind::Repetition
            }
            HeartbeatKind::Repetition | HeartbeatKind::Registration => HeartbeatKind::Registration,
        };
        if !heartbeat.kind.is_proof_of_life() {
            heartbeat.is_overdue = last.is_overdue;
            if !last.kind.is_proof_of_life() {
                heartbeat.at_ms = last.at_ms;
            }
        }
        Some(heartbeat)
    }

    /// See [`Lease::had_renewed`].
    pub(super) fn had_renewed(&self, key: &InstanceKey) -> bool {
        let Some(Registration { lease, .. }) = self.delta.deleted(key) else { return false };
        let kind = lease.heartbeat.map(|heartbeat| heartbeat.kind);
        lease.owner == LeaseOwner::Expired
            && (lease.had_renewed
                || matches!(kind, Some(HeartbeatKind::Renewal | HeartbeatKind::Reregistration)))
    }

    /// Sets the path by which the subsequent commands arrived.
    pub fn set_client_path(&mut self, path: ClientPath) {
        self.client_path = path;
    }

    pub(super) fn records_heartbeats(&self) -> bool {
        self.format >= StorageFormat::HEARTBEATS
    }

    /// The current command as a heartbeat. `None` if the format does not record heartbeats.
    pub(super) fn heartbeat(&self, kind: HeartbeatKind) -> Option<Heartbeat> {
        let ClientPath { node_id, issuer } = self.client_path;
        self.records_heartbeats().then_some(Heartbeat {
            at_ms: self.now_ms,
            node_id,
            issuer,
            kind,
            is_overdue: false,
            has_timed_out: false,
        })
    }
}
