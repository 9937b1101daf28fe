//! Reads and writes backup files.
//!
//! Layout: magic number, format version and metadata length (both big-endian `u32`), metadata describing the
//! source cluster, the contents of a snapshot file, and a SHA-256 of all preceding bytes.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

use prost::Message;
use ring::digest::{Context, Digest, SHA256, SHA256_OUTPUT_LEN};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::encoding::DecodeError;
use rs_registry_core::encoding::message::{BackupHead, StateHeader};
use rs_registry_core::registry::{Registry, RegistryLoadError, RegistrySnapshot};

use super::snapshot_format::{SnapshotError, read_header, read_state, write_state};

const MAGIC: &[u8; 8] = b"RSRGBKUP";
/// The backup format that this version writes, and the newest that it can read.
const FORMAT_VERSION: u32 = 1;
/// Upper bound on the metadata, which holds only a few names and numbers.
const MAX_METADATA_BYTES: usize = 64 << 10;

/// An unusable backup file. Messages are meant to follow the file name.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("is not a backup; use a file created by rs-registry backup")]
    NotABackup,
    #[error(
        "has format {0}, but this version supports up to {FORMAT_VERSION}; use the version that created it \
         or a newer one"
    )]
    NewerFormat(u32),
    #[error("is truncated; use another copy or backup")]
    Truncated,
    #[error("is corrupt or truncated: SHA-256 is {actual}, expected {stored}; use another copy or backup")]
    Checksum { stored: String, actual: String },
    #[error("has unreadable metadata: {0}; use the version that created it or a newer one")]
    Metadata(String),
    #[error("has unreadable state: {0}; use the version that created it or a newer one")]
    State(#[from] SnapshotError),
    #[error("has inconsistent state: {0}; use another backup")]
    Load(#[from] RegistryLoadError),
}

/// The verified contents of a backup file.
#[derive(Debug)]
pub struct Backup {
    pub metadata: BackupHead,
    pub header: StateHeader,
    pub snapshot: RegistrySnapshot,
    pub bytes: u64,
    /// SHA-256 of the whole file, in hexadecimal.
    pub sha256: String,
}

pub fn write_backup(
    out: impl Write,
    metadata: &BackupHead,
    header: &StateHeader,
    snapshot: &RegistrySnapshot,
) -> io::Result<()> {
    let mut out = DigestWriter { out, digest: Context::new(&SHA256) };
    let metadata = metadata.encode_to_vec();
    out.write_all(MAGIC)?;
    out.write_all(&FORMAT_VERSION.to_be_bytes())?;
    out.write_all(&u32::try_from(metadata.len()).map_err(io::Error::other)?.to_be_bytes())?;
    out.write_all(&metadata)?;
    write_state(&mut out, header, snapshot)?;
    let DigestWriter { mut out, digest } = out;
    out.write_all(digest.finish().as_ref())?;
    out.flush()
}

/// Reads the file twice, first to verify the checksum and then to decode it, so that a corrupt length field
/// is never trusted.
pub fn read_backup(mut file: impl Read + Seek) -> Result<Backup, BackupError> {
    let bytes = file.seek(SeekFrom::End(0))?;
    file.rewind()?;
    check_format(&mut file)?;
    let checksummed_len = bytes.checked_sub(SHA256_OUTPUT_LEN as u64).ok_or(BackupError::Truncated)?;
    file.rewind()?;
    let sha256 = verify(&mut file, checksummed_len)?;
    file.seek(SeekFrom::Start((MAGIC.len() + size_of::<u32>()) as u64))?;
    let mut reader = BufReader::new(file);
    let metadata = read_metadata(&mut reader)?;
    let (header, snapshot) = read_state(&mut reader, StorageFormatRange::SUPPORTED, |_, _| {})?;
    // Validate the records. The clone is cheap because they are shared.
    Registry::from_snapshot(snapshot.clone())?;
    Ok(Backup { metadata, header, snapshot, bytes, sha256 })
}

/// Reads what precedes the records, without verifying the checksum.
pub fn read_backup_header(file: impl Read) -> Result<(BackupHead, StateHeader), BackupError> {
    let mut reader = BufReader::new(file);
    check_format(&mut reader)?;
    let metadata = read_metadata(&mut reader)?;
    let header = read_header(&mut reader, StorageFormatRange::SUPPORTED)?;
    Ok((metadata, header))
}

fn check_format(reader: &mut impl Read) -> Result<(), BackupError> {
    let mut magic = [0; MAGIC.len()];
    read_exact_or(reader, &mut magic, || BackupError::NotABackup)?;
    if &magic != MAGIC {
        return Err(BackupError::NotABackup);
    }
    let mut version = [0; size_of::<u32>()];
    read_exact_or(reader, &mut version, || BackupError::Truncated)?;
    match u32::from_be_bytes(version) {
        FORMAT_VERSION => Ok(()),
        version => Err(BackupError::NewerFormat(version)),
    }
}

fn read_exact_or(
    reader: &mut impl Read,
    buffer: &mut [u8],
    on_eof: impl FnOnce() -> BackupError,
) -> Result<(), BackupError> {
    match reader.read_exact(buffer) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(on_eof()),
        read => Ok(read?),
    }
}

/// Verifies the trailing checksum. Returns the SHA-256 of the whole file, including that checksum.
fn verify(file: impl Read, checksummed_len: u64) -> Result<String, BackupError> {
    let mut reader = BufReader::with_capacity(1 << 16, file);
    let mut digest_writer = DigestWriter { out: io::sink(), digest: Context::new(&SHA256) };
    io::copy(&mut (&mut reader).take(checksummed_len), &mut digest_writer)?;
    let mut file_digest = digest_writer.digest.clone();
    let mut stored = [0; SHA256_OUTPUT_LEN];
    read_exact_or(&mut reader, &mut stored, || BackupError::Truncated)?;
    let actual = digest_writer.digest.finish();
    if actual.as_ref() != stored {
        return Err(BackupError::Checksum { stored: to_hex(&stored), actual: to_hex(actual.as_ref()) });
    }
    file_digest.update(&stored);
    let file_digest: Digest = file_digest.finish();
    Ok(to_hex(file_digest.as_ref()))
}

fn read_metadata(reader: &mut impl Read) -> Result<BackupHead, BackupError> {
    let mut length = [0; size_of::<u32>()];
    reader.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_METADATA_BYTES {
        return Err(BackupError::Metadata(format!("invalid length of {length} bytes")));
    }
    let mut metadata = vec![0; length];
    reader.read_exact(&mut metadata)?;
    BackupHead::decode(metadata.as_slice())
        .map_err(|error| BackupError::Metadata(DecodeError::from(error).to_string()))
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A writer that hashes the bytes passing through it.
struct DigestWriter<W> {
    out: W,
    digest: Context,
}

impl<W: Write> Write for DigestWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.digest.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests;
