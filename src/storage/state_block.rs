//! Packs many small state records into blocks, to amortize sled's per-record overhead.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use rs_registry_core::encoding::message::StateBlock;
use rs_registry_core::encoding::{
    DecodeError, StoredKeys, decode_delta_entry, decode_kept_override, decode_lease, decode_turnover,
    encode_delta_entry, encode_kept_override, encode_lease, encode_registration, encode_removal,
    encode_turnover, message,
};
use rs_registry_core::registry::{
    AppName, DeltaEntry, EncodedInstance, HealthRecord, HealthState, KeptOverride, Key, Registration,
    Snapshot, Turnover,
};

use super::state::{InstanceUpdate, StateUpdate};

/// Target block size. sled rewrites up to 16 adjacent records at a time and spills anything over 128 KiB to a
/// separate file. Sixteen blocks stay below that even if they are incompressible.
const BLOCK_BYTES: usize = 7 << 10;

/// Encodes a full image of the state.
pub fn image(snapshot: &Snapshot) -> impl Iterator<Item = Vec<u8>> {
    let registrations = snapshot.registrations.iter().map(|(key, held)| encode_registration(key, held));
    let delta = snapshot.delta.iter().map(|(seq, entry)| encode_delta_entry(*seq, entry));
    let kept = snapshot.kept_overrides.iter().map(|(key, kept)| kept_override(key, Some(kept)));
    let turnovers = snapshot.turnovers.iter().map(turnover);
    let health = snapshot.health.records().map(|record| health_record(&record));
    blocks(
        registrations
            .map(registration)
            .chain(delta.map(delta_entry))
            .chain(kept)
            .chain(turnovers)
            .chain(health),
    )
}

/// Encodes the changes since the last flush.
pub fn changes(update: &StateUpdate) -> impl Iterator<Item = Vec<u8>> {
    let instances = update.instances.iter().map(|instance| match instance {
        InstanceUpdate::Document(key, held) => encode_registration(key, held),
        InstanceUpdate::Lease(key, held) => encode_lease(key, held),
        InstanceUpdate::Removed(key) => encode_removal(key),
    });
    let added = update.delta_added.iter().map(|(seq, entry)| encode_delta_entry(*seq, entry));
    let dropped = update
        .delta_dropped
        .iter()
        .map(|seq| StateBlock { delta_dropped: vec![*seq], ..StateBlock::default() });
    let kept = update.kept_overrides.iter().map(|(key, kept)| kept_override(key, kept.as_ref()));
    let turnovers = update.turnovers.iter().map(turnover);
    blocks(
        instances
            .map(registration)
            .chain(added.map(delta_entry))
            .chain(dropped)
            .chain(kept)
            .chain(turnovers)
            .chain(update.health.iter().map(health_record)),
    )
}

fn registration(registration: message::Registration) -> StateBlock {
    StateBlock { registrations: vec![registration], ..StateBlock::default() }
}

fn delta_entry(entry: message::DeltaEntry) -> StateBlock {
    StateBlock { delta: vec![entry], ..StateBlock::default() }
}

fn kept_override(key: &Key, kept: Option<&KeptOverride>) -> StateBlock {
    StateBlock { kept_overrides: vec![encode_kept_override(key, kept)], ..StateBlock::default() }
}

fn health_record(record: &HealthRecord) -> StateBlock {
    StateBlock { health: vec![record.into()], ..StateBlock::default() }
}

fn turnover((app, turnover): &(AppName, Turnover)) -> StateBlock {
    StateBlock { turnovers: vec![encode_turnover(app, turnover)], ..StateBlock::default() }
}

/// Merges single-record blocks into larger ones. This relies on concatenated protobuf messages decoding as
/// one merged message.
fn blocks(small: impl Iterator<Item = StateBlock>) -> impl Iterator<Item = Vec<u8>> {
    let mut small = small.peekable();
    std::iter::from_fn(move || {
        small.peek()?;
        let mut bytes = Vec::new();
        while bytes.len() < BLOCK_BYTES
            && let Some(next) = small.next()
        {
            bytes.extend_from_slice(&next.encode_to_vec());
        }
        Some(bytes)
    })
}

/// Decodes a stored state from its blocks, which must be added in write order.
#[derive(Default)]
pub struct StateDecoder {
    keys: StoredKeys,
    registrations: Vec<(Key, Arc<Registration>)>,
    changed: BTreeMap<Key, ChangedInstance>,
    delta: BTreeMap<u64, DeltaEntry>,
    kept_overrides: BTreeMap<Key, KeptOverride>,
    turnovers: BTreeMap<AppName, Turnover>,
    health: HealthState,
}

/// The decoded records. Delta entries are sorted by sequence number and all others by key.
#[derive(Default)]
pub struct Records {
    pub registrations: Vec<(Key, Arc<Registration>)>,
    pub delta: Vec<(u64, DeltaEntry)>,
    pub kept_overrides: Vec<(Key, KeptOverride)>,
    pub turnovers: Vec<(AppName, Turnover)>,
    pub health: HealthState,
}

enum ChangedInstance {
    Replaced(Registration),
    /// Only the lease changed; the document is already stored.
    Lease(message::Lease),
    Removed,
}

impl StateDecoder {
    /// Adds a block of the full image.
    pub fn add_image(&mut self, block: Bytes) -> Result<(), DecodeError> {
        let block = StateBlock::decode(block)?;
        for stored in block.registrations {
            let key = self.keys.key(&stored.app, &stored.id)?;
            let lease = stored.lease.ok_or(DecodeError::Missing("a lease"))?;
            let registration = decode_lease(lease, EncodedInstance::stored(&stored.instance))?;
            self.registrations.push((key, Arc::new(registration)));
        }
        self.add_kept_overrides(block.kept_overrides)?;
        self.add_turnovers(block.turnovers)?;
        self.add_health(block.health)?;
        self.add_delta(block.delta, block.delta_dropped)
    }

    /// Adds a block of incremental changes. Fails if it is corrupt or has a lease for a removed instance.
    pub fn add_changes(&mut self, block: Bytes) -> Result<(), DecodeError> {
        let block = StateBlock::decode(block)?;
        for stored in block.registrations {
            let key = self.keys.key(&stored.app, &stored.id)?;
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
                Some(lease) => {
                    ChangedInstance::Replaced(decode_lease(lease, EncodedInstance::stored(&stored.instance))?)
                }
            };
            self.changed.insert(key, changed);
        }
        self.add_kept_overrides(block.kept_overrides)?;
        self.add_turnovers(block.turnovers)?;
        self.add_health(block.health)?;
        self.add_delta(block.delta, block.delta_dropped)
    }

    fn add_health(&mut self, stored: Vec<message::HealthRecord>) -> Result<(), DecodeError> {
        stored.into_iter().try_for_each(|record| record.try_into().map(|record| self.health.put(record)))
    }

    fn add_turnovers(&mut self, stored: Vec<message::Turnover>) -> Result<(), DecodeError> {
        for stored in stored {
            let (app, turnover) = decode_turnover(stored)?;
            self.turnovers.insert(app, turnover);
        }
        Ok(())
    }

    fn add_kept_overrides(&mut self, stored: Vec<message::KeptOverride>) -> Result<(), DecodeError> {
        for stored in stored {
            match decode_kept_override(stored)? {
                (key, Some(kept)) => drop(self.kept_overrides.insert(key, kept)),
                (key, None) => drop(self.kept_overrides.remove(&key)),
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
    pub fn finish(self) -> Result<Records, DecodeError> {
        let delta = self.delta.into_iter().collect();
        let kept_overrides = self.kept_overrides.into_iter().collect();
        let turnovers = self.turnovers.into_iter().collect();
        if self.changed.is_empty() {
            return Ok(Records {
                registrations: self.registrations,
                delta,
                kept_overrides,
                turnovers,
                health: self.health,
            });
        }
        let mut merged = Vec::with_capacity(self.registrations.len() + self.changed.len());
        let mut changed = self.changed.into_iter().peekable();
        for (key, before) in self.registrations {
            while let Some((new, change)) = changed.next_if(|(new, _)| *new < key) {
                merged.extend(change.apply(None)?.map(|after| (new, after)));
            }
            let after = match changed.next_if(|(new, _)| *new == key) {
                Some((_, change)) => change.apply(Some(before))?,
                None => Some(before),
            };
            merged.extend(after.map(|after| (key, after)));
        }
        for (new, change) in changed {
            merged.extend(change.apply(None)?.map(|after| (new, after)));
        }
        Ok(Records { registrations: merged, delta, kept_overrides, turnovers, health: self.health })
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
