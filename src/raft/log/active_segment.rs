//! The active segment, to which records are appended.

use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Preallocation, written whenever the records reach the end of the zero-filled region.
///
/// If a file has not grown and all its blocks have been written before, `fdatasync` flushes only data.
/// Otherwise every sync would also wait for the file system's journal.
const ZEROS: &[u8] = &[0; 256 << 10];

pub(crate) struct ActiveSegment {
    /// The cursor stays at the end of the records: this is the only writer, and readers use `pread`.
    file: Arc<File>,
    /// File offset of the next record.
    records_end: u64,
    /// End of the preallocated region.
    zeros_end: u64,
}

impl ActiveSegment {
    /// Resumes appending at `records_end`, which must be the file's length.
    pub(crate) fn resume(file: Arc<File>, records_end: u64) -> io::Result<Self> {
        (&*file).seek(SeekFrom::Start(records_end))?;
        Ok(Self { file, records_end, zeros_end: records_end })
    }

    pub(crate) fn append(&mut self, records: &[u8]) -> io::Result<()> {
        (&*self.file).write_all(records)?;
        self.records_end += records.len() as u64;
        if self.records_end > self.zeros_end {
            self.zeros_end = self.records_end;
            match self.file.write_all_at(ZEROS, self.records_end) {
                Ok(()) => self.zeros_end += ZEROS.len() as u64,
                // Records may still fit even if the preallocation does not.
                Err(error) if [ErrorKind::StorageFull, ErrorKind::QuotaExceeded].contains(&error.kind()) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Truncates the preallocated zeros. The records must already be synced.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        if self.file.metadata()?.len() > self.records_end {
            self.file.set_len(self.records_end)?;
            self.file.sync_data()?;
        }
        self.zeros_end = self.records_end;
        Ok(())
    }
}
