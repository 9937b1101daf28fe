//! The registry's own record of an instance: its lease, its status, and when it changed.

use std::sync::Arc;

use super::author::{OverrideEnd, OverrideOrigin};
use super::encoded_instance::EncodedInstance;
use super::status::{Origin, Status};

/// What a client has to do with an instance that it finds in a delta.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    Added,
    Modified,
    Deleted,
}

/// Who registered or renewed the lease last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum LeaseOwner {
    #[default]
    Client,
    /// A client that moved here from another Eureka server, and has not renewed since: if that server now replicates
    /// the end of the lease, it is outdated.
    MovedClient,
    /// Another Eureka server, on behalf of its client.
    Peer,
    Import,
    /// The lease expired. Only instances in the delta that are gone have this owner; the owner of a cancelled lease is
    /// whoever cancelled it.
    Nobody,
}

impl LeaseOwner {
    /// Whether the owner is a client of this cluster.
    pub fn is_client(self) -> bool {
        matches!(self, LeaseOwner::Client | LeaseOwner::MovedClient)
    }
}

impl From<Origin> for LeaseOwner {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Client => LeaseOwner::Client,
            Origin::Replication => LeaseOwner::Peer,
            Origin::Import => LeaseOwner::Import,
        }
    }
}

/// A lease. All times are epoch milliseconds of the log's clock. They are for display: deadlines are kept by the
/// lessor, on its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lease {
    pub duration_ms: u64,
    pub registered_ms: i64,
    pub renewed_ms: i64,
    /// When it was cancelled or expired; 0 while it lives.
    pub evicted_ms: i64,
    /// When the instance was first UP; 0 if it never was. Outlives re-registration.
    pub service_up_ms: i64,
    /// Changes with every registration and renewal, and is unique in the registry. An expiry names the sequence for
    /// which it was decided, and has no effect on a lease that was renewed since.
    pub renew_seq: u64,
    pub owner: LeaseOwner,
}

/// An instance with its status and its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    pub instance: EncodedInstance,
    /// The status that readers see, after the override rules.
    pub status: Status,
    /// The override in force. `Some(Unknown)` is an override too.
    pub overridden: Option<Status>,
    /// Since when it is in force, and who set it; `None` without an override, and for those that were set before
    /// [`StorageFormat::NAMES_AUTHORS`](crate::cluster::StorageFormat::NAMES_AUTHORS).
    pub override_origin: Option<Arc<OverrideOrigin>>,
    /// The status in the client's last renewal, in the formats before
    /// [`StorageFormat::LAST_WORD`](crate::cluster::StorageFormat::LAST_WORD).
    pub reported: Option<Status>,
    /// Whether the override is that of a drain which is over: the client's next registration ends it, since that may be
    /// by the next process with this id.
    pub drained: bool,
    /// The version of the document, by which Eureka servers order what they replicate: epoch milliseconds of the client's
    /// clock, or a later time where it replaced a document with a later one.
    pub last_dirty_ms: i64,
    /// The client's own version of the document where `last_dirty_ms` is another.
    pub client_dirty_ms: Option<i64>,
    /// Set by the address takeover rule of formats 5 and 6 until the next renewal. It is part of their state hash, so it has to be
    /// maintained, but nothing may act on it.
    pub lost_address: bool,
    pub last_updated_ms: i64,
    pub action: Action,
    pub lease: Lease,
}

impl Registration {
    /// Whether readers and the client see no difference to another registration except its times.
    pub fn differs_only_in_times(&self, other: &Registration) -> bool {
        self.instance == other.instance
            && self.last_dirty_ms == other.last_dirty_ms
            && self.action == other.action
            && self.lost_address == other.lost_address
            && (self.status, self.overridden) == (other.status, other.overridden)
    }

    /// The status that the client registered with. `None` if its document came from another server with an override, for
    /// then its status is that of the override.
    pub fn own_status(&self) -> Option<Status> {
        let declared = self.instance.declared();
        let is_own = declared.overridden_status == Status::Unknown
            || self.override_ends_with(OverrideEnd::Registration);
        is_own.then_some(declared.status)
    }

    /// Whether an override is in force that ends with this event.
    pub fn override_ends_with(&self, end: OverrideEnd) -> bool {
        self.override_origin.as_ref().is_some_and(|origin| origin.ends_with == end)
    }

    /// Whether an operator keeps it from being called: then neither the client nor its process changes the status.
    ///
    /// An operator's `UP` only replaces what the client says of itself. It must not bring calls to a process that says, or
    /// whose hook says, that it cannot take them.
    pub fn is_held(&self) -> bool {
        self.overridden != Some(Status::Up) && self.override_ends_with(OverrideEnd::Removal)
    }

    /// The version that the client gave its document.
    pub fn client_dirty_ms(&self) -> i64 {
        self.client_dirty_ms.unwrap_or(self.last_dirty_ms)
    }

    /// The override as documents show it: `UNKNOWN` for none.
    pub fn overridden_status(&self) -> Status {
        self.overridden.unwrap_or(Status::Unknown)
    }
}
