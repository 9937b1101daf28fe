//! Data protection and repair: backups, restoring from a backup or a peer's snapshot, forcing a new
//! single-node cluster after quorum loss, and detecting corrupt state.

mod backup;
mod comparer;
mod comparison;
mod receive;
mod restore;
mod seed;
mod stopped_node;

pub use backup::CapturedState;
pub use comparer::{Comparer, compare_with_peers};
pub use comparison::{StateComparison, StateDeviation};
pub use restore::{last_entry_ms, restore};
pub use seed::{SeedError, SeededCluster, seed};
pub use stopped_node::{OfflineStatus, OfflineStorage};
