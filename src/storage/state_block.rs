//! Packs many small state records into blocks, to amortize sled's per-record overhead.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use lz4_flex::block::{self, compress_prepend_size, uncompressed_size};
use prost::Message;
use rs_registry_core::encoding::message::StateBlock;
use rs_registry_core::encoding::{
    DecodeError, KeyDecoder, decode_churn, decode_delta_entry, decode_lease, decode_operator_override,
    encode_churn, encode_delta_entry, encode_lease, encode_operator_override, encode_registration,
    encode_removal, message,
};
use rs_registry_core::registry::{
    AppName, DeltaEntry, EncodedInstance, HealthRecord, HealthState, InstanceChurn, InstanceKey,
    OperatorOverride, Registration, RegistrySnapshot,
};

use super::state::{InstanceUpdate, StateUpdate};

/// Target block size. sled rewrites up to 16 adjacent records at a time and spills anything over 128 KiB to a
/// separate file. Sixteen blocks stay below that even if they are incompressible.
const TARGET_BLOCK_BYTES: usize = 7 << 10;

/// Encodes a full image of the state.
pub(crate) fn encode_image(snapshot: &RegistrySnapshot) -> impl Iterator<Item = Vec<u8>> {
    let registrations = snapshot.registrations.iter().map(|(key, record)| encode_registration(key, record));
    let delta = snapshot.delta.iter().map(|(seq, entry)| encode_delta_entry(*seq, entry));
    let override_record = snapshot
        .operator_overrides
        .iter()
        .map(|(key, override_record)| override_block(key, Some(override_record)));
    let churn = snapshot.churn_by_app.iter().map(app_churn);
    let health = snapshot.health.records().map(|record| health_record(&record));
    merge_blocks(
        registrations
            .map(registration)
            .chain(delta.map(delta_entry))
            .chain(override_record)
            .chain(churn)
            .chain(health),
    )
}

/// Encodes the changes since the last flush.
pub(crate) fn encode_changes(update: &StateUpdate) -> impl Iterator<Item = Vec<u8>> {
    let instances = update.instances.iter().map(|instance| match instance {
        InstanceUpdate::Document(key, record) => encode_registration(key, record),
        InstanceUpdate::Lease(key, record) => encode_lease(key, record),
        InstanceUpdate::Removed(key) => encode_removal(key),
    });
    let added = update.delta_added.iter().map(|(seq, entry)| encode_delta_entry(*seq, entry));
    let dropped = update
        .delta_dropped
        .iter()
        .map(|seq| StateBlock { delta_dropped: vec![*seq], ..StateBlock::default() });
    let override_record = update
        .operator_overrides
        .iter()
        .map(|(key, override_record)| override_block(key, override_record.as_ref()));
    let churn = update.churn.iter().map(app_churn);
    merge_blocks(
        instances
            .map(registration)
            .chain(added.map(delta_entry))
            .chain(dropped)
            .chain(override_record)
            .chain(churn)
            .chain(update.health.iter().map(health_record)),
    )
}

fn registration(registration: message::Registration) -> StateBlock {
    StateBlock { registrations: vec![registration], ..StateBlock::default() }
}

fn delta_entry(entry: message::DeltaEntry) -> StateBlock {
    StateBlock { delta: vec![entry], ..StateBlock::default() }
}

fn override_block(key: &InstanceKey, override_record: Option<&OperatorOverride>) -> StateBlock {
    StateBlock {
        operator_overrides: vec![encode_operator_override(key, override_record)],
        ..StateBlock::default()
    }
}

fn health_record(record: &HealthRecord) -> StateBlock {
    StateBlock { health: vec![record.into()], ..StateBlock::default() }
}

fn app_churn((app, app_churn): &(AppName, InstanceChurn)) -> StateBlock {
    StateBlock { churn_records: vec![encode_churn(app, app_churn)], ..StateBlock::default() }
}

/// Merges single-record blocks into larger ones. This relies on concatenated protobuf messages decoding as
/// one merged message.
fn merge_blocks(records: impl Iterator<Item = StateBlock>) -> impl Iterator<Item = Vec<u8>> {
    let mut records = records.peekable();
    std::iter::from_fn(move || {
        records.peek()?;
        let mut bytes = Vec::new();
        while bytes.len() < TARGET_BLOCK_BYTES
            && let Some(next) = records.next()
        {
            bytes.extend_from_slice(&next.encode_to_vec());
        }
        Some(bytes)
    })
}

/// Decodes a stored state from its blocks, which must be added in write order.
#[derive(Default)]
pub(crate) struct StateDecoder {
    keys: KeyDecoder,
    registrations: Vec<(InstanceKey, Arc<Registration>)>,
    changed: BTreeMap<InstanceKey, ChangedInstance>,
    delta: BTreeMap<u64, DeltaEntry>,
    operator_overrides: BTreeMap<InstanceKey, OperatorOverride>,
    churn: BTreeMap<AppName, InstanceChurn>,
    health: HealthState,
}

/// The decoded records. Delta entries are sorted by sequence number and all others by key.
#[derive(Default)]
pub(crate) struct DecodedRecords {
    pub registrations: Vec<(InstanceKey, Arc<Registration>)>,
    pub delta: Vec<(u64, DeltaEntry)>,
    pub operator_overrides: Vec<(InstanceKey, OperatorOverride)>,
    pub churn: Vec<(AppName, InstanceChurn)>,
    pub health: HealthState,
}

enum ChangedInstance {
    Replaced(Registration),
    /// Only the lease changed; the document is already stored.
    Lease(message::Lease),
    Removed,
}

impl StateDecoder {
    /// Decodes one block of the base image: the full state that incremental changes are applied to.
    pub(crate) fn add_image(&mut self, block: Bytes) -> Result<(), DecodeError> {
        let block = StateBlock::decode(block)?;
        for stored in block.registrations {
            let key = self.keys.decode(&stored.app, &stored.id)?;
            let lease = stored.lease.ok_or(DecodeError::Missing("a lease"))?;
            let registration = decode_lease(lease, EncodedInstance::from_stored(&stored.instance))?;
            self.registrations.push((key, Arc::new(registration)));
        }
        self.add_operator_overrides(block.operator_overrides)?;
        self.add_churn(block.churn_records)?;
        self.add_health(block.health)?;
        self.add_delta(block.delta, block.delta_dropped)
    }

    /// Adds a block of incremental changes. Fails if it is corrupt or has a lease for a removed instance.
    pub(crate) fn add_changes(&mut self, block: Bytes) -> Result<(), DecodeError> {
        let block = StateBlock::decode(block)?;
        for stored in block.registrations {
            let key = self.keys.decode(&stored.app, &stored.id)?;
            let changed = match stored.lease {
                None => ChangedInstance::Removed,
                Some(lease) if stored.instance.is_empty() => match self.changed.remove(&key) {
                    Some(ChangedInstance::Replaced(before)) => {
                        ChangedInstance::Replaced(decode_lease(lease, before.instance)?)
                    }
                    Some(ChangedInstance::Removed) => {
                        return Err(DecodeError::Missing("the document of an instance"));
                    }
                    Some(ChangedInstance::Lease(_)) | None => ChangedInstance::Lease(lease),
                },
                Some(lease) => ChangedInstance::Replaced(decode_lease(
                    lease,
                    EncodedInstance::from_stored(&stored.instance),
                )?),
            };
            self.changed.insert(key, changed);
        }
        self.add_operator_overrides(block.operator_overrides)?;
        self.add_churn(block.churn_records)?;
        self.add_health(block.health)?;
        self.add_delta(block.delta, block.delta_dropped)
    }

    fn add_health(&mut self, stored: Vec<message::HealthRecord>) -> Result<(), DecodeError> {
        stored.into_iter().try_for_each(|record| record.try_into().map(|record| self.health.put(record)))
    }

    fn add_churn(&mut self, stored: Vec<message::InstanceChurn>) -> Result<(), DecodeError> {
        for stored in stored {
            let (app, app_churn) = decode_churn(stored)?;
            self.churn.insert(app, app_churn);
        }
        Ok(())
    }

    fn add_operator_overrides(&mut self, stored: Vec<message::OperatorOverride>) -> Result<(), DecodeError> {
        for stored in stored {
            match decode_operator_override(stored)? {
                (key, Some(override_record)) => drop(self.operator_overrides.insert(key, override_record)),
                (key, None) => drop(self.operator_overrides.remove(&key)),
            }
        }
        Ok(())
    }

    fn add_delta(&mut self, added: Vec<message::DeltaEntry>, dropped: Vec<u64>) -> Result<(), DecodeError> {
        for entry in added {
            let (seq, entry) = decode_delta_entry(entry)?;
            self.delta.insert(seq, entry);
        }
        for seq in dropped {
            self.delta.remove(&seq);
        }
        Ok(())
    }

    /// Applies the changes to the image. Fails if a lease has no document.
    pub(crate) fn finish(self) -> Result<DecodedRecords, DecodeError> {
        let delta = self.delta.into_iter().collect();
        let operator_overrides = self.operator_overrides.into_iter().collect();
        let churn = self.churn.into_iter().collect();
        if self.changed.is_empty() {
            return Ok(DecodedRecords {
                registrations: self.registrations,
                delta,
                operator_overrides,
                churn,
                health: self.health,
            });
        }
        let mut merged = Vec::with_capacity(self.registrations.len() + self.changed.len());
        let mut changed = self.changed.into_iter().peekable();
        for (key, before) in self.registrations {
            while let Some((changed_key, change)) = changed.next_if(|(changed_key, _)| *changed_key < key) {
                merged.extend(change.apply(None)?.map(|after| (changed_key, after)));
            }
            let after = match changed.next_if(|(changed_key, _)| *changed_key == key) {
                Some((_, change)) => change.apply(Some(before))?,
                None => Some(before),
            };
            merged.extend(after.map(|after| (key, after)));
        }
        for (changed_key, change) in changed {
            merged.extend(change.apply(None)?.map(|after| (changed_key, after)));
        }
        Ok(DecodedRecords { registrations: merged, delta, operator_overrides, churn, health: self.health })
    }
}

impl ChangedInstance {
    /// Returns the registration after this change, or `None` if it was removed.
    fn apply(self, before: Option<Arc<Registration>>) -> Result<Option<Arc<Registration>>, DecodeError> {
        Ok(match self {
            ChangedInstance::Replaced(registration) => Some(Arc::new(registration)),
            ChangedInstance::Lease(lease) => {
                let before = before.ok_or(DecodeError::Missing("the document of an instance"))?;
                Some(Arc::new(decode_lease(lease, before.instance.clone())?))
            }
            ChangedInstance::Removed => None,
        })
    }
}

/// The maximum compression ratio of LZ4.
const MAX_COMPRESSION_RATIO: usize = 255;

/// Compresses state blocks as a little-endian `u32` uncompressed length followed by an LZ4 block. Records are
/// highly repetitive, and smaller blocks save memory and CPU time because sled buffers several megabytes of
/// recent writes and copies and checksums whole pages.
pub(crate) fn compress(block: &[u8]) -> Vec<u8> {
    compress_prepend_size(block)
}

/// Reverses [`compress`]. An implausible length is rejected before any memory is allocated.
pub(crate) fn decompress(compressed: &[u8]) -> Result<Bytes, DecodeError> {
    let (length, rest) = uncompressed_size(compressed).map_err(|_| INVALID_BLOCK)?;
    if length > rest.len().saturating_mul(MAX_COMPRESSION_RATIO) {
        return Err(INVALID_BLOCK);
    }
    let block = block::decompress(rest, length).map_err(|_| INVALID_BLOCK)?;
    if block.len() == length { Ok(block.into()) } else { Err(INVALID_BLOCK) }
}

const INVALID_BLOCK: DecodeError = DecodeError::Missing("a compressed block");

/// Key of the header, which determines which blocks are valid.
pub(crate) const HEADER: &[u8] = b"h";
/// Prefix of block keys, followed by the generation and the block number, both big-endian.
pub(crate) const BLOCK_PREFIX: u8 = b'b';

pub(crate) fn generation_prefix(generation: u64) -> Vec<u8> {
    let mut bytes = vec![BLOCK_PREFIX];
    bytes.extend_from_slice(&generation.to_be_bytes());
    bytes
}

pub(crate) fn block_key(generation: u64, number: u64) -> Vec<u8> {
    let mut bytes = generation_prefix(generation);
    bytes.extend_from_slice(&number.to_be_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rs_registry_testkit::search_size;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(search_size(24, 256)))]

        #[test]
        fn compression_round_trips(
            words in proptest::collection::vec("[a-c]{0,9}", 0..300),
            noise in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let block = [words.concat().as_bytes(), &noise, words.concat().as_bytes()].concat();
            let compressed = compress(&block);
            prop_assert_eq!(decompress(&compressed).unwrap(), &block);
            for cut in 0..compressed.len() {
                prop_assert!(decompress(&compressed[..cut]).is_err(), "truncated to {}", cut);
            }
        }

        #[test]
        fn arbitrary_input_fails_or_has_bounded_output(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Ok(block) = decompress(&bytes) {
                prop_assert!(block.len() <= bytes.len() * MAX_COMPRESSION_RATIO);
            }
        }
    }

    #[test]
    fn rejects_wrong_length_prefix() {
        let mut compressed = compress(&[7; 1000]);
        compressed[..4].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(decompress(&compressed).is_err());
        compressed[..4].copy_from_slice(&1001_u32.to_le_bytes());
        assert!(decompress(&compressed).is_err());
    }
}
