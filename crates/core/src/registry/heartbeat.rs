//! Evidence that an instance is alive: when it last spoke, and by which path.
//!
//! This is separate from the lease's renewal, because Eureka's status and metadata routes renew a lease for any caller.

use std::num::NonZeroU32;

use xxhash_rust::xxh3::xxh3_64;

use super::Registry;
use crate::cluster::StorageFormat;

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
    /// The issuer of the request's token, if it had one.
    pub issuer: Option<IssuerId>,
}

/// The discriminants are stored and hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatKind {
    /// A new or changed registration, which may come from a process that has just started.
    Registration = 1,
    /// A registration or status call that changed nothing. Some clients renew only in this way.
    Repetition = 2,
    Renewal = 3,
}

/// The last request from the instance itself, or from the Eureka server or import that relays its heartbeats.
///
/// The fields of [`ClientPath`] are inlined, which saves 8 bytes of padding per lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// Log time in epoch milliseconds.
    pub at_ms: i64,
    pub node_id: u64,
    pub issuer: Option<IssuerId>,
    pub kind: HeartbeatKind,
}

impl Registry {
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
        self.records_heartbeats().then_some(Heartbeat { at_ms: self.now_ms, node_id, issuer, kind })
    }
}
