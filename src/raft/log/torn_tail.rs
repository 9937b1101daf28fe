//! Repairs a torn tail after a crash. Disks write sectors in any order, so any subset of the unsynced data
//! may be present, with gaps.
//!
//! Unsynced data was never acknowledged, so it is truncated from the first gap. A synced record that cannot
//! be read is corruption and must be reported. Two facts distinguish the cases: records carry the offset that
//! was synced when they were written, and an unwritten sector contains zeros. The writer also leaves
//! preallocated zeros after the last record, unless it shut down cleanly.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;

use rs_registry_support::dir_lock::sync_dir;

use super::LogError;
use super::files::{LogFile, io_error, log_files};
use super::record::LogRecord;

/// Sector writes are atomic.
const SECTOR_BYTES: usize = 512;
/// Each record starts with its kind, a small four-byte integer.
const KIND_BYTES: usize = 4;
/// Each record ends with a checksum, which is almost never zero.
const CHECKSUM_BYTES: usize = 4;

/// The first unreadable record of a segment.
struct UnreadableRecord {
    /// File offset of the record.
    offset: usize,
    /// File offset at which decoding stopped.
    read_to: usize,
    reason: io::Error,
}

/// Truncates the log at the first torn record, syncs the remainder, and returns the log's end offset.
/// Returns [`LogError::Corrupt`] if a synced record in the last segment is corrupt. The log is left unchanged.
pub(crate) fn truncate_torn_tail(dir: &Path) -> Result<u64, LogError> {
    let mut files = log_files(dir)?;
    let mut end = 0;
    while let Some(last) = files.last() {
        let valid_len = last.truncate_torn_tail()?;
        end = last.start_offset + valid_len;
        if valid_len > 0 {
            break;
        }
        // A segment is synced before the next one is written to. The last segment is empty, so the previous
        // one may have a torn tail too.
        fs::remove_file(&last.path).map_err(|cause| io_error("remove", &last.path, cause))?;
        files.pop();
    }
    for file in &files {
        // Sync before relying on these records: the previous process may have exited before syncing them.
        let synced = File::open(&file.path).and_then(|file| file.sync_data());
        synced.map_err(|cause| io_error("sync", &file.path, cause))?;
    }
    sync_dir(dir).map_err(|cause| io_error("sync", dir, cause))?;
    Ok(end)
}

impl LogFile {
    /// Truncates a torn tail and returns the remaining length.
    fn truncate_torn_tail(&self) -> Result<u64, LogError> {
        let bytes = fs::read(&self.path).map_err(|cause| io_error("read", &self.path, cause))?;
        let written_end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        // The last record may end in zeros, but its checksum is not all zeros.
        let records_end = bytes.len().min(written_end + CHECKSUM_BYTES - 1);
        let records = &bytes[..records_end];
        let valid_len = match first_unreadable(records) {
            None => records.len(),
            Some(unreadable) if is_all_zeros(&records[unreadable.offset..]) => unreadable.offset,
            Some(unreadable)
                if self.is_torn(&records[..written_end.max(unreadable.read_to)], &unreadable) =>
            {
                tracing::warn!(
                    file = %self.path.display(),
                    offset = unreadable.offset,
                    bytes = written_end - unreadable.offset,
                    "truncating torn write at the end of the log"
                );
                unreadable.offset
            }
            Some(unreadable) => return Err(self.corruption_error(unreadable.offset, &unreadable.reason)),
        };
        if valid_len < bytes.len() {
            let truncated = OpenOptions::new().write(true).open(&self.path).and_then(|file| {
                file.set_len(valid_len as u64)?;
                file.sync_all()
            });
            truncated.map_err(|cause| io_error("truncate", &self.path, cause))?;
        }
        Ok(valid_len as u64)
    }

    /// Whether a torn write, rather than corruption, can explain these bytes.
    fn is_torn(&self, bytes: &[u8], unreadable: &UnreadableRecord) -> bool {
        let is_incomplete = unreadable.reason.kind() == ErrorKind::UnexpectedEof;
        (is_incomplete || has_unwritten_sector(bytes, unreadable.offset))
            && !was_synced_beyond(&bytes[unreadable.offset..], self.start_offset + unreadable.offset as u64)
    }

    /// The error for a synced but unreadable record at file offset `offset`.
    pub(crate) fn corruption_error(&self, offset: usize, reason: &io::Error) -> LogError {
        LogError::Corrupt { file: self.path.clone(), offset: offset as u64, reason: reason.to_string() }
    }
}

fn is_all_zeros(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

fn first_unreadable(bytes: &[u8]) -> Option<UnreadableRecord> {
    let mut rest = bytes;
    while !rest.is_empty() {
        let offset = bytes.len() - rest.len();
        if let Err(reason) = LogRecord::decode(&mut rest) {
            return Some(UnreadableRecord { offset, read_to: bytes.len() - rest.len(), reason });
        }
    }
    None
}

#[cfg(test)]
pub(crate) fn decodes_completely(bytes: &[u8]) -> bool {
    first_unreadable(bytes).is_none()
}

/// Whether an all-zero sector follows `offset`. A record's kind is never zero, so a partial first sector
/// counts only if it is long enough to contain the kind.
fn has_unwritten_sector(bytes: &[u8], offset: usize) -> bool {
    let first_end = bytes.len().min((offset / SECTOR_BYTES + 1) * SECTOR_BYTES);
    let (first, others) = (&bytes[offset..first_end], bytes[first_end..].chunks(SECTOR_BYTES));
    (first.len() >= KIND_BYTES && is_all_zeros(first)) || others.into_iter().any(is_all_zeros)
}

/// Whether any later record in `bytes`, which start at log offset `offset`, shows that the log was synced
/// past that offset.
fn was_synced_beyond(bytes: &[u8], offset: u64) -> bool {
    (1..bytes.len().saturating_sub(KIND_BYTES)).any(|start| {
        bytes[start..].starts_with(&[0; KIND_BYTES - 1])
            && LogRecord::decode(&mut &bytes[start..]).is_ok_and(|record| record.synced_bytes() > offset)
    })
}
