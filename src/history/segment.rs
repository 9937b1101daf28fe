//! The format of the history's files: a sequence of records, each a header and a protobuf message.
//!
//! The header holds four little-endian `u32`s: the message's length, a hash of its application, its CRC-32, and a
//! checksum of those three. A query for one application therefore skips the others without decoding them, and can find
//! the next record after a corrupt one.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use super::message::Segment;

const HEADER_BYTES: usize = 16;
const SUFFIX: &str = ".events";

fn short_hash(bytes: &[u8]) -> u32 {
    xxh3_64(bytes) as u32
}

pub(super) fn append_record(message: &impl Message, app: &str, out: &mut Vec<u8>) {
    let (payload, start) = (message.encode_to_vec(), out.len());
    for field in [payload.len() as u32, short_hash(app.as_bytes()), crc32fast::hash(&payload)] {
        out.extend(field.to_le_bytes());
    }
    let checksum = short_hash(&out[start..]);
    out.extend(checksum.to_le_bytes());
    out.extend(payload);
}

pub(super) struct Record<'b> {
    app_hash: u32,
    crc: u32,
    payload: &'b [u8],
}

impl<'b> Record<'b> {
    /// The record at the start of `bytes`, if its header is intact.
    pub(super) fn parse(bytes: &'b [u8]) -> Option<Self> {
        let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        let field =
            |at: usize| u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
        let payload = rest.get(..field(0) as usize).filter(|_| field(12) == short_hash(&header[..12]))?;
        Some(Self { app_hash: field(4), crc: field(8), payload })
    }

    pub(super) fn decode<M: Message + Default>(&self) -> Option<M> {
        (crc32fast::hash(self.payload) == self.crc).then(|| M::decode(self.payload).ok())?
    }
}

/// Decodes the records in file order, leaving out most of those that do not belong to `app`. Returns whether all were
/// intact.
pub(super) fn scan<M: Message + Default>(
    mut bytes: &[u8],
    app: Option<&str>,
    mut visit: impl FnMut(M),
) -> bool {
    let (app_hash, mut is_intact) = (app.map(|app| short_hash(app.as_bytes())), true);
    while !bytes.is_empty() {
        let Some(record) = Record::parse(bytes) else {
            (bytes, is_intact) = (&bytes[1..], false);
            continue;
        };
        bytes = &bytes[HEADER_BYTES + record.payload.len()..];
        if app_hash.is_none_or(|hash| hash == record.app_hash) {
            is_intact &= record.decode().map(&mut visit).is_some();
        }
    }
    is_intact
}

impl Segment {
    pub(super) fn path(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{:020}-{}{SUFFIX}", self.first_seq, self.first_ms))
    }

    pub(super) fn from_file_name(name: &str, bytes: u64) -> Option<Self> {
        let (first_seq, first_ms) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        Some(Self { first_seq: first_seq.parse().ok()?, first_ms: first_ms.parse().ok()?, bytes })
    }

    /// Replaces the contents of `buffer`, which is shorter than `bytes` if the file was truncated.
    pub(super) fn read(&self, dir: &Path, buffer: &mut Vec<u8>) -> io::Result<()> {
        buffer.clear();
        let file = File::open(self.path(dir))?;
        buffer.reserve(usize::try_from(self.bytes).unwrap_or(0));
        file.take(self.bytes).read_to_end(buffer).map(drop)
    }
}
