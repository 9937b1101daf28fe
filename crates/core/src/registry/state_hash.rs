//! An incrementally maintained hash of the whole registry.
//!
//! It is the wrapping sum of one hash per component (an instance, a delta entry, the clock), so an update
//! subtracts the old component's hash and adds the new one. Equal states hash equally regardless of how they
//! were reached. The hash is persisted with the state to detect corrupt or stale records on load.

use prost::Message;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::delta::DeltaEntry;
use super::encoded_instance::EncodedInstance;
use super::health_state::HealthRecord;
use super::initial_import::InitialImport;
use super::lease::{Action, LeaseOwner, Registration};
use super::name::{AppName, InstanceId, InstanceKey};
use super::old_formats::churn::LostInstance;
use super::old_formats::format_6::LegacyAlert;
use super::old_formats::outage::ClusterOutage;
use super::overrides::{OperatorOverride, OverrideOrigin};
use super::self_preservation::{PreservationScope, SelfPreservation};
use super::{Heartbeat, IssuerId, PathFault, PathFaultCause, PeerProgress};
use crate::cluster::{ClusterId, ClusterIds, StorageFormat};
use crate::encoding::message;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateHash(u64);

impl StateHash {
    pub fn value(self) -> u64 {
        self.0
    }

    pub(super) fn add(&mut self, part: u64) {
        self.0 = self.0.wrapping_add(part);
    }

    pub(super) fn remove(&mut self, part: u64) {
        self.0 = self.0.wrapping_sub(part);
    }
}

/// Hashes a registration. `document` is its [`document_hash`], which covers the key.
pub(super) fn registration_hash(document: u64, registration: &Registration) -> u64 {
    let lease = &registration.lease;
    let action = match registration.action {
        Action::Added => 1,
        Action::Modified => 2,
        Action::Deleted => 3,
    };
    let owner = match lease.owner {
        LeaseOwner::Client => 0,
        LeaseOwner::Peer => 1,
        LeaseOwner::Import => 2,
        LeaseOwner::Expired => 3,
        LeaseOwner::MigratedClient => 4,
    };
    let reported = registration.reported.map_or(0, |status| status as u64 + 1);
    let drained = u64::from(registration.drained);
    let lost_address = u64::from(registration.lost_address);
    let probes = lease.mark.map_or(0, |mark| mark as u64) << 1 | u64::from(lease.is_direct);
    let hash = words_hash(
        document,
        [
            registration.status as u64 + 1,
            registration.overridden.map_or(0, |status| status as u64 + 1),
            registration.last_dirty_ms as u64,
            registration.last_updated_ms as u64,
            action | owner << 8 | reported << 16 | drained << 24 | lost_address << 25 | probes << 26,
            lease.duration_ms,
            lease.registered_ms as u64,
            lease.renewed_ms as u64,
            lease.evicted_ms as u64,
            lease.service_up_ms as u64,
            lease.renew_seq,
        ],
    );
    // Older formats have none of these fields, and their hashes must not change.
    let hash = lease.heartbeat.map_or(hash, |heartbeat| {
        let Heartbeat { at_ms, node_id, issuer, kind, is_overdue, has_timed_out } = heartbeat;
        let packed = u64::from(IssuerId::to_stored(issuer)) << 16
            | u64::from(has_timed_out) << 9
            | u64::from(is_overdue) << 8
            | kind as u64;
        words_hash(hash, [at_ms.cast_unsigned(), node_id, packed])
    });
    let hash = registration.client_dirty_ms.map_or(hash, |ms| words_hash(hash, [ms.cast_unsigned()]));
    registration.override_origin.as_ref().map_or(hash, |origin| override_origin_hash(hash, origin))
}

fn override_origin_hash(seed: u64, origin: &OverrideOrigin) -> u64 {
    let OverrideOrigin { since_ms, author, lifetime, expires_ms } = origin;
    let string_hashes = [&author.user, &author.reason].map(|text| xxh3_64(text.as_bytes()));
    // Adds 0 for the default lifetime, the only one in older formats, so their hashes do not change.
    let hash = words_hash(seed, [since_ms.cast_unsigned(), string_hashes[0], string_hashes[1]])
        .wrapping_add(*lifetime as u64);
    expires_ms.map_or(hash, |ms| words_hash(hash, [ms.cast_unsigned()]))
}

pub(super) fn health_record_hash(record: &HealthRecord) -> u64 {
    if record.is_removed() {
        0
    } else {
        xxh3_64_with_seed(&message::HealthRecord::from(record).encode_to_vec(), 6)
    }
}

pub(super) fn operator_override_hash(
    key: &InstanceKey,
    OperatorOverride { status, origin }: &OperatorOverride,
) -> u64 {
    override_origin_hash(words_hash(key_hash(key), [*status as u64 + 1]), origin)
}

/// Hashes a delta entry. `deleted` is the [`registration_hash`] of a removed instance, or 0 if the instance
/// is still registered.
pub(super) fn delta_entry_hash(seq: u64, entry: &DeltaEntry, deleted: u64) -> u64 {
    words_hash(key_hash(&entry.key), [seq, entry.at_ms as u64, deleted])
}

pub(super) fn self_preservation_hash(scope: &PreservationScope, active: &SelfPreservation) -> u64 {
    let SelfPreservation { since_ms, stats } = active;
    // Application names are never empty, so this cannot collide.
    let app = scope.application().map_or("", |app| app.as_str());
    let words = [since_ms.cast_unsigned(), stats.overdue.into(), stats.leases.into()];
    let site = scope.site().map_or(0, |site| xxh3_64_with_seed(site.as_str().as_bytes(), 5));
    words_hash(xxh3_64(app.as_bytes()).wrapping_add(site), words)
}

pub(super) fn lost_instance_hash(
    id: &InstanceId,
    LostInstance { zone, last_heartbeat_ms: silent_since_ms, expired_ms: ended_ms }: &LostInstance,
) -> u64 {
    let zone = zone.as_deref().map_or(0, |zone| xxh3_64_with_seed(zone.as_bytes(), 1));
    let words = [zone, silent_since_ms.cast_unsigned(), ended_ms.cast_unsigned()];
    words_hash(xxh3_64(id.as_str().as_bytes()), words)
}

/// `lost` is the sum of the lost instances' hashes; `arrivals` yields the number of new instances per second.
pub(super) fn churn_hash(app: &AppName, lost: u64, arrivals: impl Iterator<Item = (i64, u32)>) -> u64 {
    let hash = words_hash(xxh3_64_with_seed(app.as_str().as_bytes(), 3), [lost]);
    arrivals
        .fold(hash, |hash, (second, instances)| words_hash(hash, [second.cast_unsigned(), instances.into()]))
}

pub(super) fn legacy_alert_hash(
    key: &str,
    LegacyAlert { since_ms, text, app, acknowledgment }: &LegacyAlert,
) -> u64 {
    let hash = words_hash(xxh3_64_with_seed(key.as_bytes(), 4), [since_ms.cast_unsigned()]);
    let hash = xxh3_64_with_seed(text.as_bytes(), hash);
    let hash = app.as_deref().map_or(hash, |app| xxh3_64_with_seed(app.as_bytes(), hash));
    acknowledgment.as_ref().map_or(hash, |acknowledgment| {
        words_hash(
            xxh3_64_with_seed(acknowledgment.user.as_bytes(), hash),
            [acknowledgment.since_ms.cast_unsigned()],
        )
    })
}

pub(super) fn clock_hash(now_ms: i64, sequence: u64) -> u64 {
    words_hash(0, [now_ms as u64, sequence])
}

/// 0 for the first format, whose state hashes predate format numbers.
pub(super) fn format_hash(format: StorageFormat) -> u64 {
    match format {
        StorageFormat::FIRST => 0,
        later => words_hash(1, [later.number().into()]),
    }
}

pub(super) fn peer_progress_hash(progress: &PeerProgress) -> u64 {
    let parts =
        progress.iter().map(|(url, at_ms)| words_hash(xxh3_64(url.as_bytes()), [at_ms.cast_unsigned()]));
    parts.fold(0, u64::wrapping_add)
}

/// 0 without faults, to match the state hashes of older formats.
pub(super) fn path_faults_hash(faults: &[PathFault]) -> u64 {
    faults.iter().fold(0, |hash, PathFault { cause, worked_ms, since_ms, ended_ms, max_hold_ms }| {
        let (kind, subject) = match cause {
            PathFaultCause::Gap => (1, PathFaultCause::GAP_NODE_ID),
            PathFaultCause::NodeUnreachable(id) => (1, *id),
            PathFaultCause::NodeOverloaded(id) => (2, *id),
            PathFaultCause::IssuerUnreachable(url) => (3, xxh3_64(url.as_bytes())),
        };
        let times = [worked_ms.start, worked_ms.end, *since_ms, ended_ms.unwrap_or(i64::MAX)];
        words_hash(words_hash(hash, [kind, subject, *max_hold_ms]), times.map(i64::cast_unsigned))
    })
}

/// 0 without outages, to match the state hashes of older formats.
pub(super) fn outages_hash(outages: &[ClusterOutage]) -> u64 {
    outages
        .iter()
        .fold(0, |hash, outage| words_hash(hash, [outage.since_ms.cast_unsigned(), outage.duration_ms]))
}

/// 0 without an import, to match the state hashes of older formats.
pub(super) fn initial_import_hash(import: InitialImport) -> u64 {
    match import {
        InitialImport::None => 0,
        InitialImport::Pending => words_hash(3, [1]),
        InitialImport::Done => words_hash(3, [2]),
    }
}

/// 0 without an ID, to match state hashes that predate cluster IDs.
pub(super) fn cluster_ids_hash(ids: &ClusterIds) -> u64 {
    let bytes: Vec<u8> = ids.iter().flat_map(ClusterId::to_bytes).collect();
    if bytes.is_empty() { 0 } else { xxh3_64_with_seed(&bytes, 2) }
}

fn key_hash(key: &InstanceKey) -> u64 {
    xxh3_64_with_seed(key.id.as_str().as_bytes(), xxh3_64(key.app.as_str().as_bytes()))
}

fn words_hash<const N: usize>(seed: u64, words: [u64; N]) -> u64 {
    let bytes = words.map(u64::to_le_bytes);
    xxh3_64_with_seed(bytes.as_flattened(), seed)
}

/// Hashes an instance's document together with its key.
pub(super) fn document_hash(key: &InstanceKey, instance: &EncodedInstance) -> u64 {
    xxh3_64_with_seed(instance.bytes(), key_hash(key))
}
