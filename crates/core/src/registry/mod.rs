//! The registry state machine: instances, leases, the delta, and the rules that commands follow. It is
//! deterministic, with no I/O and no clock other than log time, so the same commands produce the same state
//! on every node and in every replay.

mod address;
mod alert_record;
mod app_history;
mod application_health;
mod apply;
#[cfg(test)]
pub mod arbitrary;
mod delta;
mod encoded_instance;
mod endpoint;
mod expiry;
mod health_message;
mod health_state;
mod heartbeat;
mod initial_import;
mod instance;
pub mod instance_message;
mod instances;
mod lane;
mod lease;
mod lease_facts;
mod load;
mod mark;
mod minimum;
mod misconfiguration;
mod mutation;
mod name;
mod old_formats;
mod overrides;
mod path_fault;
mod preview;
mod probe;
mod raw_fields;
mod register;
mod replacements;
mod secrets;
mod self_preservation;
mod state_hash;
mod summary;
#[cfg(test)]
mod tests;
mod time;
mod vacancy;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

pub use address::{ProbeAddress, parse_address};
pub use alert_record::{
    APPLICATION_LABEL, Acknowledgment, AlertDelivery, AlertEnding, AlertEvent, AlertRecord, AlertSilence,
    AlertTransition, AlertUpdate, MAX_SILENCES, Notification, Severity,
};
pub use app_history::{AppHistory, ExpiredInstance, MIN_INSTANCES_KEY, RECENT_WINDOW_MS, STARTUP_GRACE_MS};
pub use application_health::{ApplicationHealth, HealthContribution, HealthCounter, Liveness, RECENT_LOSS};
pub use apply::{CommandOutcome, MAX_CONFLICT_BYTES, limit_conflict_documents};
pub use delta::{DELTA_MAX_ENTRIES, DELTA_RETENTION_MS, Delta, DeltaEntry};
pub use encoded_instance::{DeclaredStatus, EncodedInstance, VipAddresses};
pub use endpoint::{Endpoint, Host, scoped_ipv6};
pub use expiry::{Deadline, DeadlineReason, ExpiryPolicy, HoldConditions, PreservationState, TimedFault};
pub use health_state::{HealthKey, HealthRecord, HealthState, MAX_ALERT_RECORDS};
pub use heartbeat::{ClientPath, Heartbeat, HeartbeatKind, IssuerId};
pub use initial_import::InitialImport;
pub use instance::{Origin, Status, effective_status, *};
pub use instance_message::DecodeError;
use instances::InstanceMap;
pub use lane::{LaneApp, LaneName, LaneNameError};
pub use lease::{Action, Lease, LeaseOwner, LeaseTerms, Registration};
pub use lease_facts::{LeaseFacts, LeaseProfile};
pub use load::{RegistryLoadError, RegistrySnapshot};
pub use mark::{MarkUpdate, ProbeMark};
pub use minimum::{RemovalCandidate, Shortfall};
pub use misconfiguration::{Misconfiguration, duplicate_addresses};
pub use mutation::{Change, ChangeCause};
pub use name::{AppName, InstanceId, InstanceKey, MAX_NAME_BYTES, NameError, check_name};
pub use old_formats::churn::{InstanceChurn, LostInstance};
use old_formats::format_6::LegacyAlerts;
pub use old_formats::format_6::{LegacyAcknowledgment, LegacyAlert, LegacyAlertDetails};
pub use old_formats::outage::ClusterOutage;
use overrides::OperatorOverrides;
pub use overrides::{
    Author, MAX_OPERATOR_OVERRIDES, MAX_REASON_BYTES, MAX_RESERVED_PER_OWNER, MAX_SHARED_OVERRIDES,
    OperatorOverride, OverrideLifetime, OverrideOrigin,
};
pub use path_fault::{MAX_BACKOFF_INTERVALS, MAX_PATH_FAULTS, PathFault, PathFaultCause};
pub use preview::InstanceOverrides;
pub use probe::{
    PortStatus, ProbeResult, ProbeResults, ProbeStreak, Silence, TIMED_OUT_AFTER_FAILURES, WitnessCount,
};
pub use secrets::{REDACTED, redact_prefix, redact_text, redact_value};
pub use self_preservation::{
    OverdueStats, PreservationScope, ScopeCounts, SelfPreservation, SelfPreservationSettings,
};
pub use state_hash::StateHash;
pub use summary::InstanceSummary;
pub use time::{LeaseTime, LogTime, Timestamp};
pub use vacancy::{Successor, Vacancies, Vacancy, replaceable_from_ms};

use crate::cluster::{ClusterId, ClusterIds, StorageFormat};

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
    /// When self-preservation last ended in each scope. Only for display, so it is neither stored nor hashed.
    preservation_ends: BTreeMap<PreservationScope, LogTime>,
    path_faults: Vec<PathFault>,
    outages: Vec<ClusterOutage>,
    initial_import: InitialImport,
    /// The replication checkpoint of each Eureka peer.
    peer_progress: PeerProgress,
    /// The cluster's active storage format.
    format: StorageFormat,
    cluster_ids: ClusterIds,
    /// The author and the path of the command being applied. Not part of the replicated state.
    author: Author,
    client_path: ClientPath,
    /// Set by [`Self::require_minimum`], and valid only within one log entry.
    commands_to_reject: u32,
    /// Log time in epoch milliseconds. Monotonic.
    now_ms: i64,
    /// The counter that issues unique, increasing lease and delta sequences.
    sequence: u64,
    hash: StateHash,
    /// The applications whose histories have just changed, and are left out of `hash`. A history can list hundreds of
    /// instances, so hashing it for each one that expires would take quadratic time. The hashes here are computed on demand.
    unhashed_histories: BTreeMap<AppName, OnceLock<u64>>,
}

impl Registry {
    pub fn get(&self, key: &InstanceKey) -> Option<&Arc<Registration>> {
        self.instances.get(key).map(|entry| &entry.registration)
    }

    /// The key of a registered instance with exactly these names. Cloning it allocates nothing.
    pub fn stored_key(&self, app: &str, id: &str) -> Option<&InstanceKey> {
        self.instances.stored_key(app, id)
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
        for (app, cached) in &self.unhashed_histories {
            hash.add(*cached.get_or_init(|| self.history_hash(app)));
        }
        hash.add(state_hash::clock_hash(self.now_ms, self.sequence));
        hash.add(state_hash::format_hash(self.format));
        hash.add(state_hash::peer_progress_hash(&self.peer_progress));
        hash.add(state_hash::path_faults_hash(&self.path_faults));
        hash.add(state_hash::outages_hash(&self.outages));
        hash.add(state_hash::initial_import_hash(self.initial_import));
        hash.add(state_hash::cluster_ids_hash(&self.cluster_ids));
        hash
    }

    /// `None` until every member supports [`StorageFormat::CLUSTER_IDS`](crate::cluster::StorageFormat).
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_ids.current()
    }

    pub fn cluster_ids(&self) -> &ClusterIds {
        &self.cluster_ids
    }

    /// Compare-and-swap on the cluster ID, so that only one proposal wins if two leaders propose an initial
    /// ID.
    pub fn set_cluster_id(&mut self, id: ClusterId, replaces: Option<ClusterId>) -> CommandOutcome {
        if self.cluster_id() == replaces {
            self.cluster_ids.push(id);
        }
        CommandOutcome::Done
    }
}

/// Maximum number of Eureka servers that a cluster replicates to.
pub const MAX_EUREKA_PEERS: usize = 16;

/// Key prefix of webhook checkpoints in [`PeerProgress`].
pub const WEBHOOK_PROGRESS_PREFIX: &str = "webhook ";

/// Maps each Eureka server's URL (without credentials) to the log time, in epoch milliseconds, up to which it
/// has received all client changes. Also holds webhook checkpoints, under prefixed keys.
/// It is part of the replicated state, so a new leader resumes where the previous one stopped.
pub type PeerProgress = BTreeMap<Box<str>, i64>;

impl Registry {
    pub fn peer_progress(&self) -> &PeerProgress {
        &self.peer_progress
    }

    /// Replaces all checkpoints, dropping those of peers that are not listed.
    pub fn set_peer_progress(&mut self, progress: PeerProgress) -> CommandOutcome {
        self.peer_progress = progress;
        while self.peer_progress.len() > MAX_EUREKA_PEERS {
            self.peer_progress.pop_last();
        }
        CommandOutcome::Done
    }
}
