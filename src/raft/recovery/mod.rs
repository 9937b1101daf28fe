//! Protects and repairs a node's data: backups, starting from a backup or from another node's snapshot, making a single
//! surviving node a cluster of its own, and finding a node whose state is damaged.

mod backup;
mod comparer;
mod comparison;
mod receive;
mod restore;
mod seed;
mod stopped_node;

pub use backup::CapturedState;
pub use comparer::{Comparer, compare_with_peers};
pub use comparison::{Comparison, Deviation};
pub use restore::{last_entry_ms, restore};
pub use seed::{SeedError, Seeded, seed};
pub use stopped_node::{OnDisk, StoppedData};
