//! Protects and repairs a node's data: backups, starting from a backup or from another node's snapshot, making a single
//! surviving node a cluster of its own, and finding a node whose state is damaged.

mod backup;
mod comparison;
mod restore;
mod seed;
mod stopped_node;

pub use backup::CapturedState;
pub use comparison::{Comparer, Comparison, Deviation, is_outvoted};
pub use restore::restore;
pub use seed::{SeedError, Seeded, seed};
pub use stopped_node::{OnDisk, StoppedData};
