//! Checks whether a node could claim a data directory, without modifying it.

use std::fs::{OpenOptions, TryLockError};
use std::path::Path;

use rs_registry_core::cluster::StorageFormats;
use rs_registry_support::dir_lock::{DirError, LOCK_NAME, names_nothing, read_pid};

use super::{Marker, MarkerError, refuse_foreign};

/// A dry run of [`claim`](super::claim) that returns the same errors.
pub fn check_available(dir: &Path, expected: &Marker, formats: StorageFormats) -> Result<(), MarkerError> {
    if dir.exists() {
        match Marker::read(dir, formats)? {
            Some(found) => drop(found.check(dir, expected)?),
            None => refuse_foreign(dir, &[])?,
        }
        // A missing lock file means that the lock is free. The write test below catches permission problems.
        let lock = OpenOptions::new().read(true).write(true).open(dir.join(LOCK_NAME));
        if let Ok(mut file) = lock
            && matches!(file.try_lock(), Err(TryLockError::WouldBlock))
        {
            return Err(DirError::InUse { dir: dir.to_owned(), pid: read_pid(&mut file) }.into());
        }
    }
    let parent =
        dir.ancestors().find(|dir| names_nothing(dir) || dir.exists()).filter(|dir| !names_nothing(dir));
    let parent = parent.unwrap_or(Path::new("."));
    // The temporary file is anonymous and disappears when closed.
    tempfile::tempfile_in(parent).map(drop).map_err(|cause| MarkerError::Io {
        action: "cannot write to",
        path: parent.to_owned(),
        cause,
    })
}
