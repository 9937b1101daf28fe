//! The change events that commands emit for views, the lessor, storage and the event history.

use std::sync::Arc;

use super::alert_record::AlertEvent;
use super::health_state::HealthKey;
use super::lease::{Lease, Registration};
use super::name::{AppName, InstanceKey};
use super::operator_overrides::OperatorOverride;
use super::self_preservation::{PreservationScope, SelfPreservation};
use super::status::Origin;

/// The operation that changed an instance, and its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeCause {
    /// Includes metadata updates, which re-register the instance.
    Registered(Origin),
    Renewed(Origin),
    StatusSet(Origin),
    StatusRemoved(Origin),
    /// Not visible to readers until the client registers again.
    DrainFinished,
    /// Formats 5 and 6 set [`Registration::lost_address`]. Not a renewal, and not visible to readers.
    AddressLost,
    Cancelled(Origin),
    Expired,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The instance was added or updated. `previous` is `None` if it is new.
    Put {
        key: InstanceKey,
        registration: Arc<Registration>,
        previous: Option<Arc<Registration>>,
        cause: ChangeCause,
    },
    /// The instance was removed. `previous` is its last registration.
    Removed { key: InstanceKey, previous: Arc<Registration>, cause: ChangeCause },
    /// The lease was renewed. Only its timestamp changed for readers.
    Renewed { key: InstanceKey, lease: Lease, cause: ChangeCause },
    /// Emitted after a renewal whose `lastDirtyTimestamp` is older than the stored registration's, which
    /// suggests a second process with the same instance ID. Diagnostic only: it changes no state.
    StaleHeartbeat { key: InstanceKey, previous_seq: u64, renew_seq: u64 },
    /// An entry was added to the delta. Sequences are increasing, and any earlier entry for the key is
    /// dropped first.
    DeltaAdded { seq: u64, key: InstanceKey, registration: Arc<Registration> },
    /// An entry left the delta because it was superseded or aged out.
    DeltaDropped { seq: u64, key: InstanceKey },
    /// An operator override was set or removed (`None`). The instance may not be registered.
    OperatorOverrideChanged { key: InstanceKey, record: Option<OperatorOverride> },
    /// An application's format 6 churn record changed: an instance was lost, added or forgotten.
    ChurnUpdated { app: AppName },
    /// A record of the alert state was written or removed.
    HealthRecord(HealthKey),
    /// An alert transition. `None` is a format 6 update without a notification; it still occupies a position
    /// in the change history, as it does on older nodes.
    Alert(Option<Arc<AlertEvent>>),
    /// Self-preservation was activated, updated or deactivated in a scope. No instance changed.
    SelfPreservation { scope: PreservationScope, active: Option<SelfPreservation> },
}
