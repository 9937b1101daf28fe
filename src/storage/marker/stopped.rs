//! Claims the data directory of any stopped node, for offline tools.

use std::path::Path;

use rs_registry_core::cluster::StorageFormatRange;

use super::{DirLock, Marker, MarkerError};

/// Locks the directory and returns its marker. Hold the lock while using the directory. Fails without
/// modifying anything if the node is running or there is no marker.
pub fn claim_stopped(dir: &Path, formats: StorageFormatRange) -> Result<(Marker, DirLock), MarkerError> {
    let missing_marker = || MarkerError::MissingMarker { dir: dir.to_owned() };
    Marker::read(dir, formats)?.ok_or_else(missing_marker)?;
    let lock = DirLock::acquire(dir)?;
    // Read again: the node may have run and stopped before we took the lock.
    Ok((Marker::read(dir, formats)?.ok_or_else(missing_marker)?, lock))
}

#[cfg(test)]
mod tests {
    use rs_registry_support::dir_lock::DirError;

    use super::*;
    use crate::storage::marker::claim;

    #[test]
    fn claims_only_the_dir_of_a_stopped_node() {
        let parent = tempfile::tempdir().expect("create temp dir");
        let dir = parent.path().join("node");
        let error = claim_stopped(&dir, StorageFormatRange::SUPPORTED).expect_err("no marker");
        assert!(matches!(error, MarkerError::MissingMarker { .. }), "{error}");
        assert!(!dir.exists());

        let marker = Marker::new("c", 3);
        let running = claim(&dir, &marker, StorageFormatRange::SUPPORTED).expect("free");
        let error = claim_stopped(&dir, StorageFormatRange::SUPPORTED).expect_err("in use");
        assert!(matches!(error, MarkerError::Dir(DirError::InUse { .. })), "{error}");
        drop(running);
        assert_eq!(claim_stopped(&dir, StorageFormatRange::SUPPORTED).expect("stopped").0, marker);
    }
}
