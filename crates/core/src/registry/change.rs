//! The changes that a command made, for the parts that follow the registry: views, leases, stored state, history.

use std::sync::Arc;

use super::alert_record::AlertEvent;
use super::health_state::HealthKey;
use super::kept_overrides::KeptOverride;
use super::lease::{Lease, Registration};
use super::name::{AppName, Key};
use super::self_preservation::{Scope, SelfPreservation};
use super::status::Origin;

/// The operation that changed an instance, and its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// New metadata register an instance again.
    Registered(Origin),
    Renewed(Origin),
    StatusSet(Origin),
    StatusRemoved(Origin),
    /// Readers see no difference until the client registers again.
    DrainFinished,
    /// Formats 5 and 6 set [`Registration::lost_address`]. This is not a renewal, and nothing visible changes.
    AddressLost,
    Cancelled(Origin),
    Expired,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The instance is now as `registration` says; `former` is the one that it replaces, if it is not new.
    Put { key: Key, registration: Arc<Registration>, former: Option<Arc<Registration>>, cause: Cause },
    /// The instance is gone; `former` is how it was until then.
    Removed { key: Key, former: Arc<Registration>, cause: Cause },
    /// The lease was renewed; nothing that readers see has changed but its time.
    Renewed { key: Key, lease: Lease, cause: Cause },
    /// Follows the renewal by a client heartbeat that carried an older `lastDirtyTimestamp` than the stored registration, which
    /// suggests a second process with the same instance id. It is a diagnostic and changes no state.
    StaleHeartbeat { key: Key, previous_seq: u64, renew_seq: u64 },
    /// The delta gained an entry. Sequences only ascend. A key has at most one entry: an earlier one is dropped first.
    DeltaAdded { seq: u64, key: Key, registration: Arc<Registration> },
    /// The delta lost an entry: a newer one of the same key replaced it, or it is older than the delta reaches.
    DeltaDropped { seq: u64, key: Key },
    /// An operator's override was set, or removed (`None`). The instance may be away.
    OverrideKept { key: Key, kept: Option<KeptOverride> },
    /// An application lost an instance, or has a new one, or one that was lost is forgotten.
    TurnedOver { app: AppName },
    /// A record of the alert state was written or removed.
    HealthRecord(HealthKey),
    /// An alert transition. `None` is a format 6 update that no one is notified of; it still takes a position in the change
    /// history, as it does on older nodes.
    Alert(Option<Arc<AlertEvent>>),
    /// Self-preservation began or ended in a scope, or its figures changed. No instance has changed.
    SelfPreservation { scope: Scope, in_force: Option<SelfPreservation> },
}
