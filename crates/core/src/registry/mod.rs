//! The registry state machine: instances, leases, the delta, and the rules that commands follow. It is
//! deterministic, with no I/O and no clock other than log time, so the same commands produce the same state
//! on every node and in every replay.

mod address;
mod alert_record;
mod app_history;
mod apply;
#[cfg(any(test, feature = "arbitrary"))]
pub mod arbitrary;
mod author;
mod change;
mod churn;
mod cluster_id;
mod decode_error;
mod delta;
mod encoded_instance;
mod endpoint;
mod format_6;
mod health_message;
mod health_state;
mod instance;
pub mod instance_message;
mod instances;
mod lane;
mod lease;
mod lease_terms;
mod legacy_alerts;
mod load;
mod misconfiguration;
mod mutation;
mod name;
mod operator_overrides;
mod outcome;
mod overrides;
mod peer_progress;
mod raw_fields;
mod register;
mod secrets;
mod self_preservation;
mod state_hash;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use address::parse_address;
pub use alert_record::{
    APPLICATION_LABEL, Acknowledgment, AlertEvent, AlertRecord, AlertSilence, AlertTransition, AlertUpdate,
    Notification, Severity,
};
pub use app_history::{AppHistory, ExpiredInstance, MIN_INSTANCES, RECENT_MS, STARTUP_GRACE_MS};
pub use author::{Author, MAX_REASON_BYTES, OverrideLifetime, OverrideOrigin};
pub use change::{Change, ChangeCause};
pub use churn::{InstanceChurn, LostInstance, replaced_after_ms};
pub use decode_error::DecodeError;
pub use delta::{DELTA_MAX_ENTRIES, DELTA_RETENTION_MS, Delta, DeltaEntry};
pub use encoded_instance::{DeclaredStatus, EncodedInstance, InstanceSummary, VipAddresses};
pub use endpoint::{Endpoint, Host, scoped_ipv6};
pub use health_state::{HealthKey, HealthRecord, HealthState, MAX_ALERT_RECORDS};
pub use instance::*;
use instances::InstanceMap;
pub use lane::{LaneApp, LaneName, LaneNameError};
pub use lease::{Action, Lease, LeaseOwner, Registration};
pub use lease_terms::LeaseTerms;
use legacy_alerts::LegacyAlerts;
pub use legacy_alerts::{
    LegacyAcknowledgment, LegacyAlert, LegacyAlertDetails, MAX_LEGACY_ALERT_FIELD_BYTES,
};
pub use load::{RegistryLoadError, RegistrySnapshot};
pub use misconfiguration::{Misconfiguration, duplicate_addresses};
pub use name::{AppName, InstanceId, InstanceKey, MAX_NAME_BYTES, NameError, check_name};
use operator_overrides::OperatorOverrides;
pub use operator_overrides::{
    MAX_OPERATOR_OVERRIDES, MAX_RESERVED_PER_OWNER, MAX_SHARED_OVERRIDES, OperatorOverride,
};
pub use outcome::{CommandOutcome, MAX_CONFLICT_BYTES, bound_conflicts};
pub use peer_progress::{MAX_EUREKA_PEERS, PeerProgress, WEBHOOK_PROGRESS_PREFIX};
pub use secrets::{REDACTED, redact_urls, redact_value};
pub use self_preservation::{OverdueStats, PreservationScope, SelfPreservation};
pub use state_hash::StateHash;
pub use status::{Origin, Status, effective_status};

use crate::cluster::{ClusterIds, StorageFormat};

/// The replicated state: instances, leases, the delta, overrides, alerts and self-preservation.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    instances: InstanceMap,
    delta: Delta,
    operator_overrides: OperatorOverrides,
    health: HealthState,
    /// This field and the next two are used only in format 6.
    churn_by_app: BTreeMap<AppName, InstanceChurn>,
    /// Total number of lost instances across all applications.
    lost_count: usize,
    legacy_alerts: LegacyAlerts,
    self_preservation: BTreeMap<PreservationScope, SelfPreservation>,
    /// The replication checkpoint of each Eureka peer.
    peer_progress: PeerProgress,
    /// The cluster's active storage format.
    format: StorageFormat,
    cluster_ids: ClusterIds,
    /// The author of the command being applied. Not part of the replicated state.
    author: Author,
    /// Log time in epoch milliseconds. Monotonic.
    now_ms: i64,
    /// The counter that issues unique, increasing lease and delta sequences.
    sequence: u64,
    hash: StateHash,
}

impl Registry {
    pub fn get(&self, key: &InstanceKey) -> Option<&Arc<Registration>> {
        self.instances.get(key).map(|entry| &entry.registration)
    }

    /// All instances, sorted by application name and instance ID.
    pub fn registrations(&self) -> impl Iterator<Item = (InstanceKey, &Arc<Registration>)> {
        self.applications().flat_map(|(app, instances)| {
            instances.map(move |(id, registration)| (InstanceKey::new(app.clone(), id.clone()), registration))
        })
    }

    /// The instances that sort after `key`, which need not exist.
    pub fn registrations_after(
        &self,
        key: &InstanceKey,
    ) -> impl Iterator<Item = (InstanceKey, &Arc<Registration>)> {
        self.instances.after(key).flat_map(|(app, instances)| {
            instances.map(move |(id, entry)| (InstanceKey::new(app.clone(), id.clone()), &entry.registration))
        })
    }

    /// All instances, grouped by application.
    pub fn applications(
        &self,
    ) -> impl Iterator<Item = (&AppName, impl Iterator<Item = (&InstanceId, &Arc<Registration>)>)> {
        let applications = self.instances.applications();
        applications.map(|(app, instances)| (app, instances.map(|(id, entry)| (id, &entry.registration))))
    }

    /// The instances of one application, sorted by ID.
    pub fn instances_of(&self, app: &AppName) -> impl Iterator<Item = (&InstanceId, &Arc<Registration>)> {
        self.instances.for_app(app).map(|(id, entry)| (id, &entry.registration))
    }

    pub fn delta(&self) -> &Delta {
        &self.delta
    }

    pub fn instance_count(&self) -> usize {
        self.instances.len()
    }

    /// Log time in epoch milliseconds.
    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// The most recently issued sequence number.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The cluster's active storage format.
    pub fn format(&self) -> StorageFormat {
        self.format
    }

    pub fn state_hash(&self) -> StateHash {
        let mut hash = self.hash;
        hash.add(state_hash::clock_hash(self.now_ms, self.sequence));
        hash.add(state_hash::format_hash(self.format));
        hash.add(state_hash::peer_progress_hash(&self.peer_progress));
        hash.add(state_hash::cluster_ids_hash(&self.cluster_ids));
        hash
    }
}
