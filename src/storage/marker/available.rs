//! Checks whether a node could claim a data directory, without modifying it.

use std::fs::{OpenOptions, TryLockError};
use std::path::Path;

use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::dir_lock::{DirError, LOCK_FILE_NAME, is_empty_path, read_pid};

use super::{Marker, MarkerError, reject_unknown_files};

/// A dry run of [`claim`](super::claim) that returns the same errors.
pub fn check_available(
    dir: &Path,
    expected: &Marker,
    formats: StorageFormatRange,
) -> Result<(), MarkerError> {
    if dir.exists() {
        match Marker::read(dir, formats)? {
            Some(existing) => drop(existing.check(dir, expected)?),
            None => reject_unknown_files(dir, &[])?,
        }
        // A missing lock file means that the lock is free. The write test below catches permission problems.
        let lock = OpenOptions::new().read(true).write(true).open(dir.join(LOCK_FILE_NAME));
        if let Ok(mut file) = lock
            && matches!(file.try_lock(), Err(TryLockError::WouldBlock))
        {
            return Err(DirError::InUse { dir: dir.to_owned(), pid: read_pid(&mut file) }.into());
        }
    }
    let parent =
        dir.ancestors().find(|dir| is_empty_path(dir) || dir.exists()).filter(|dir| !is_empty_path(dir));
    let parent = parent.unwrap_or(Path::new("."));
    // The temporary file is anonymous and disappears when closed.
    tempfile::tempfile_in(parent).map(drop).map_err(|cause| MarkerError::Io {
        action: "cannot write to",
        path: parent.to_owned(),
        cause,
    })
}
