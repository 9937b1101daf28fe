//! Claims the data directory of any stopped node, for offline tools.

use std::path::Path;

use rs_registry_core::cluster::StorageFormats;

use super::{DirLock, Marker, MarkerError};

/// Locks the directory and returns its marker. Hold the lock while using the directory. Fails without
/// modifying anything if the node is running or there is no marker.
pub fn claim_stopped(dir: &Path, formats: StorageFormats) -> Result<(Marker, DirLock), MarkerError> {
    let none = || MarkerError::Unmarked { dir: dir.to_owned() };
    Marker::read(dir, formats)?.ok_or_else(none)?;
    let lock = DirLock::acquire(dir)?;
    // Read again: the node may have run and stopped before we took the lock.
    Ok((Marker::read(dir, formats)?.ok_or_else(none)?, lock))
}

#[cfg(test)]
mod tests {
    use rs_registry_support::dir_lock::DirError;

    use super::*;
    use crate::storage::marker::claim;

    #[test]
    fn only_the_directory_of_a_node_that_is_stopped_is_held() {
        let parent = tempfile::tempdir().expect("create temp dir");
        let dir = parent.path().join("node");
        let error = claim_stopped(&dir, StorageFormats::THIS).expect_err("no marker");
        assert!(matches!(error, MarkerError::Unmarked { .. }), "{error}");
        assert!(!dir.exists());

        let ours = Marker::new("c", 3);
        let running = claim(&dir, &ours, StorageFormats::THIS).expect("free");
        let error = claim_stopped(&dir, StorageFormats::THIS).expect_err("in use");
        assert!(matches!(error, MarkerError::Dir(DirError::InUse { .. })), "{error}");
        drop(running);
        assert_eq!(claim_stopped(&dir, StorageFormats::THIS).expect("stopped").0, ours);
    }
}
