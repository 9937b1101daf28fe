//! Everything in the data directory except the Raft log: the state store, the latest snapshot, backup files
//! and the marker that binds the directory to one node.

mod backup_file;
mod disk_failures;
mod keys;
mod low_priority;
pub mod marker;
mod open_files;
mod provenance;
mod quarantine;
mod snapshot_file;
mod snapshot_format;
mod state;
mod state_block;
mod state_compression;
#[cfg(test)]
mod tests;

pub use backup_file::{Backup, BackupError, read_backup, write_backup};
pub use disk_failures::{DiskFailures, DiskPart, fix_hint};
pub use low_priority::low_priority;
pub use open_files::{FdExhaustion, retry_on_fd_exhaustion};
pub use provenance::{Provenance, ProvenanceFile};
pub use quarantine::{move_quarantined, quarantine};
pub use snapshot_file::{SnapshotDir, SnapshotFile};
pub use snapshot_format::SnapshotError;
pub use state::{InstanceUpdate, StateStore, StateStoreError, StateUpdate, StoredState};
