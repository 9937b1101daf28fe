//! Everything in the data directory except the Raft log: the state store, the latest snapshot, backup files
//! and the marker that binds the directory to one node.

pub(crate) mod atomic_file;
mod backup_file;
mod bounded_drop;
mod disk_failures;
mod low_priority;
pub mod marker;
mod provenance;
mod required_log;
mod snapshot_file;
mod snapshot_format;
mod state;
mod state_block;
#[cfg(test)]
mod tests;

pub use backup_file::{Backup, BackupError, read_backup, read_backup_header, write_backup};
pub(crate) use bounded_drop::close_with_timeout;
pub use disk_failures::{DiskFailures, DiskPart, FdExhaustion, fix_hint, retry_on_fd_exhaustion};
pub use low_priority::low_priority;
pub use provenance::{Provenance, ProvenanceFile, move_quarantined, quarantine};
pub use required_log::{RequiredLog, RequiredLogError};
pub use snapshot_file::{SnapshotDir, SnapshotFile};
pub use snapshot_format::SnapshotError;
pub use state::{InstanceUpdate, StateStore, StateStoreError, StateUpdate, StoredState};
