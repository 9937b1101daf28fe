//! The snapshot file format.
//!
//! Layout: magic number, records, and a CRC-32 of all preceding bytes. Each record is prefixed with its
//! length as a big-endian `u32`. The first record is a `StateHeader`, which gives the number of
//! `Registration`, `DeltaEntry`, `OperatorOverride`, `InstanceChurn` and `HealthRecord` records that follow, in that
//! order.

use std::io::{self, Read, Write};
use std::sync::Arc;

use prost::Message;
use rs_registry_core::cluster::{FormatError, StorageFormat, StorageFormatRange};
use rs_registry_core::encoding::message::{self, StateHeader};
use rs_registry_core::encoding::{
    DecodeError, decode_churn, decode_delta_entry, decode_header, decode_operator_override,
    decode_registration, encode_churn, encode_delta_entry, encode_operator_override, encode_registration,
};
use rs_registry_core::registry::{InstanceKey, Registration, RegistryLoadError, RegistrySnapshot};

const MAGIC: &[u8; 8] = b"RSRGSNP2";
/// Upper bound on a record's size. Instances and headers have much lower limits.
const MAX_RECORD_BYTES: usize = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("snapshot I/O failed: {0}")]
    Io(#[from] io::Error),
    #[error("the snapshot is corrupt or incompatible: bad magic number")]
    BadMagic,
    #[error("the snapshot is corrupt: checksum is {actual:08x}, expected {stored:08x}")]
    Checksum { stored: u32, actual: u32 },
    #[error("the snapshot is corrupt: invalid record length {0}")]
    RecordTooLarge(usize),
    #[error("the snapshot is corrupt: {0}")]
    Decode(#[from] DecodeError),
    #[error("the snapshot is corrupt: {0}")]
    Inconsistent(#[from] RegistryLoadError),
    #[error(transparent)]
    Format(#[from] FormatError),
}

impl SnapshotError {
    /// Whether the contents are at fault, as opposed to the file system or an unsupported format.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Io(error) => error.kind() == io::ErrorKind::UnexpectedEof,
            Self::Format(_) => false,
            Self::BadMagic
            | Self::Checksum { .. }
            | Self::RecordTooLarge(_)
            | Self::Decode(_)
            | Self::Inconsistent(_) => true,
        }
    }
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Io(error) => error,
            other => io::Error::new(io::ErrorKind::InvalidData, other),
        }
    }
}

pub(crate) fn write_state(
    out: impl Write,
    header: &StateHeader,
    snapshot: &RegistrySnapshot,
) -> io::Result<()> {
    let mut out = ChecksumWriter { out, crc: crc32fast::Hasher::new() };
    out.write_all(MAGIC)?;
    write_record(&mut out, header)?;
    for (key, registration) in &snapshot.registrations {
        write_record(&mut out, &encode_registration(key, registration))?;
    }
    for (seq, entry) in &snapshot.delta {
        write_record(&mut out, &encode_delta_entry(*seq, entry))?;
    }
    for (key, override_record) in &snapshot.operator_overrides {
        write_record(&mut out, &encode_operator_override(key, Some(override_record)))?;
    }
    for (app, churn) in &snapshot.churn_by_app {
        write_record(&mut out, &encode_churn(app, churn))?;
    }
    for record in snapshot.health.records() {
        write_record(&mut out, &message::HealthRecord::from(&record))?;
    }
    let checksum = out.crc.finalize();
    out.out.write_all(&checksum.to_be_bytes())
}

/// Reads a snapshot written by [`write_state`], up to the checksum, which the caller must verify. Fails if
/// its format is not in `formats`.
pub(crate) fn read_state(
    reader: &mut impl Read,
    formats: StorageFormatRange,
    intern: impl Fn(&InstanceKey, &mut Registration),
) -> Result<(StateHeader, RegistrySnapshot), SnapshotError> {
    let header = read_header(reader, formats)?;
    let mut snapshot = decode_header(&header)?;
    for _ in 0..header.registrations {
        let record: message::Registration = read_record(reader)?;
        let (key, mut registration) = decode_registration(record)?;
        intern(&key, &mut registration);
        snapshot.registrations.push((key, Arc::new(registration)));
    }
    for _ in 0..header.delta_entries {
        snapshot.delta.push(decode_delta_entry(read_record(reader)?)?);
    }
    // Early format 2 binaries stored the highest node id under this field number.
    let override_count =
        if snapshot.format >= StorageFormat::STATUS_PRECEDENCE { header.operator_overrides } else { 0 };
    for _ in 0..override_count {
        let (key, override_record) = decode_operator_override(read_record(reader)?)?;
        snapshot.operator_overrides.extend(override_record.map(|override_record| (key, override_record)));
    }
    for _ in 0..header.churn_records {
        snapshot.churn_by_app.push(decode_churn(read_record(reader)?)?);
    }
    for _ in 0..header.health_records {
        snapshot.health.put(read_record::<message::HealthRecord>(reader)?.try_into()?);
    }
    Ok((header, snapshot))
}

/// Reads the header at the start of a snapshot. Fails if its format is not in `formats`.
pub(crate) fn read_header(
    reader: &mut impl Read,
    formats: StorageFormatRange,
) -> Result<StateHeader, SnapshotError> {
    let mut magic = [0; MAGIC.len()];
    reader.read_exact(&mut magic)?;
    if &magic != MAGIC {
        return Err(SnapshotError::BadMagic);
    }
    let header: StateHeader = read_record(reader)?;
    formats.check("a snapshot", StorageFormat::from_stored(header.format))?;
    Ok(header)
}

struct ChecksumWriter<W> {
    out: W,
    crc: crc32fast::Hasher,
}

impl<W: Write> ChecksumWriter<W> {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc.update(bytes);
        self.out.write_all(bytes)
    }
}

fn write_record<W: Write>(out: &mut ChecksumWriter<W>, record: &impl Message) -> io::Result<()> {
    let bytes = record.encode_to_vec();
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_be_bytes())?;
    out.write_all(&bytes)
}

fn read_record<M: Message + Default>(reader: &mut impl Read) -> Result<M, SnapshotError> {
    let length = read_u32(reader)? as usize;
    if length > MAX_RECORD_BYTES {
        return Err(SnapshotError::RecordTooLarge(length));
    }
    let mut bytes = vec![0; length];
    reader.read_exact(&mut bytes)?;
    Ok(M::decode(bytes.as_slice()).map_err(DecodeError::from)?)
}

pub(crate) fn read_u32(reader: &mut impl Read) -> io::Result<u32> {
    let mut bytes = [0; size_of::<u32>()];
    reader.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes))
}
