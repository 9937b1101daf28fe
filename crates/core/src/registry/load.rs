//! Exports the registry for snapshots and the persisted state, and restores it.

use std::sync::Arc;

use super::delta::DeltaEntry;
use super::instances::InstanceEntry;
use super::lease::Registration;
use super::name::{AppName, InstanceKey};
use super::state_hash::{delta_entry_hash, document_hash, registration_hash};
use super::{
    ClusterOutage, HealthState, InitialImport, InstanceChurn, LegacyAlert, OperatorOverride, PathFault,
    PeerProgress, PreservationScope, Registry, SelfPreservation,
};
use crate::cluster::{ClusterId, ClusterIds, StorageFormat};

/// The full contents of a registry, sorted by key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegistrySnapshot {
    pub now_ms: i64,
    pub sequence: u64,
    pub state_hash: u64,
    pub registrations: Vec<(InstanceKey, Arc<Registration>)>,
    pub delta: Vec<(u64, DeltaEntry)>,
    pub operator_overrides: Vec<(InstanceKey, OperatorOverride)>,
    pub health: HealthState,
    pub churn_by_app: Vec<(AppName, InstanceChurn)>,
    pub legacy_alerts: Vec<(Box<str>, LegacyAlert)>,
    pub self_preservation: Vec<(PreservationScope, SelfPreservation)>,
    pub path_faults: Vec<PathFault>,
    pub outages: Vec<ClusterOutage>,
    pub initial_import: InitialImport,
    pub peer_progress: PeerProgress,
    pub format: StorageFormat,
    pub cluster_ids: ClusterIds,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryLoadError {
    #[error(
        "state hash mismatch (computed {found:016x}, expected {stored:016x}): some records are corrupt, \
         missing or stale"
    )]
    HashMismatch { stored: u64, found: u64 },
    #[error("delta entry {seq} refers to {key}, which is not registered")]
    DanglingDelta { seq: u64, key: InstanceKey },
}

impl RegistrySnapshot {
    /// Reassigns the snapshot to the cluster `id` and migrates it to `format`.
    pub fn reassign_cluster(self, id: ClusterId, format: StorageFormat) -> Result<Self, RegistryLoadError> {
        let mut registry = Registry::from_snapshot(self)?;
        registry.raise_format(format);
        registry.cluster_ids = ClusterIds::from_iter([id]);
        Ok(registry.snapshot())
    }

    /// Rehashes the records and compares the result with `state_hash`, without building the indexes.
    ///
    /// A live registry updates its hash incrementally from cached document hashes, so only this check detects
    /// a document that was corrupted in memory.
    pub fn verify_hash(&self) -> Result<(), RegistryLoadError> {
        let mut registry = Registry::without_instances(self);
        for (key, registration) in &self.registrations {
            registry.hash.add(rehash_registration(key, registration));
        }
        for (seq, entry) in &self.delta {
            registry.hash.add(rehash_delta_entry(*seq, entry));
        }
        registry.check_hash(self.state_hash)
    }
}

fn rehash_registration(key: &InstanceKey, registration: &Registration) -> u64 {
    registration_hash(document_hash(key, &registration.instance), registration)
}

fn rehash_delta_entry(seq: u64, entry: &DeltaEntry) -> u64 {
    let deleted = entry.deleted.as_ref().map_or(0, |last| rehash_registration(&entry.key, last));
    delta_entry_hash(seq, entry, deleted)
}

impl Registry {
    pub fn snapshot(&self) -> RegistrySnapshot {
        RegistrySnapshot {
            now_ms: self.now_ms,
            sequence: self.sequence,
            state_hash: self.state_hash().value(),
            registrations: self.registrations().map(|(key, entry)| (key, entry.clone())).collect(),
            delta: self.delta.entries().map(|(seq, entry)| (seq, entry.clone())).collect(),
            operator_overrides: self.operator_overrides.clone().into_iter().collect(),
            health: self.health.clone(),
            churn_by_app: self.churn_by_app.clone().into_iter().collect(),
            legacy_alerts: self.legacy_alerts.clone().into_iter().collect(),
            self_preservation: self.self_preservation.clone().into_iter().collect(),
            path_faults: self.path_faults.clone(),
            outages: self.outages.clone(),
            initial_import: self.initial_import,
            peer_progress: self.peer_progress.clone(),
            format: self.format,
            cluster_ids: self.cluster_ids.clone(),
        }
    }

    /// Restores a registry and verifies its state hash, which detects missing, extra and corrupt records.
    pub fn from_snapshot(snapshot: RegistrySnapshot) -> Result<Self, RegistryLoadError> {
        let mut registry = Registry::without_instances(&snapshot);
        registry.put_all(snapshot.registrations);
        for (seq, entry) in snapshot.delta {
            if entry.deleted.is_none() && registry.get(&entry.key).is_none() {
                return Err(RegistryLoadError::DanglingDelta { seq, key: entry.key });
            }
            let hash = rehash_delta_entry(seq, &entry);
            registry.hash.add(hash);
            registry.delta.add(seq, entry, hash);
        }
        registry.check_hash(snapshot.state_hash)?;
        Ok(registry)
    }

    /// Loads everything except the registrations and the delta.
    fn without_instances(snapshot: &RegistrySnapshot) -> Self {
        let mut registry = Registry {
            now_ms: snapshot.now_ms,
            sequence: snapshot.sequence,
            format: snapshot.format,
            cluster_ids: snapshot.cluster_ids.clone(),
            path_faults: snapshot.path_faults.clone(),
            outages: snapshot.outages.clone(),
            initial_import: snapshot.initial_import,
            peer_progress: snapshot.peer_progress.clone(),
            ..Registry::default()
        };
        if snapshot.format >= StorageFormat::SHARED_ADDRESSES {
            registry.instances.retire_address_index();
        }
        for (key, record) in snapshot.operator_overrides.iter().cloned() {
            registry.put_operator_override(key, Some(record));
        }
        snapshot.health.records().for_each(|record| registry.put_health(record));
        for (app, churn) in snapshot.churn_by_app.iter().cloned() {
            registry.put_churn(app, churn);
        }
        for (key, alert) in snapshot.legacy_alerts.iter().cloned() {
            registry.put_legacy_alert(&key, Some(alert));
        }
        for (scope, active) in snapshot.self_preservation.iter().cloned() {
            registry.put_self_preservation(scope, Some(active));
        }
        registry
    }

    fn check_hash(&self, stored: u64) -> Result<(), RegistryLoadError> {
        let found = self.state_hash().value();
        if found == stored { Ok(()) } else { Err(RegistryLoadError::HashMismatch { stored, found }) }
    }

    /// Bulk-loads registrations into a registry that has none.
    fn put_all(&mut self, registrations: Vec<(InstanceKey, Arc<Registration>)>) {
        let entry = registrations.into_iter().map(|(key, registration)| {
            let entry = InstanceEntry::new(&key, registration);
            self.hash.add(entry.hash());
            (key, entry)
        });
        self.instances.put_all(entry.collect());
    }
}
