//! Cluster-wide identity and versioning: the cluster ID and the storage format.

mod format;
mod id;

pub use format::{FormatError, StorageFormat, StorageFormatRange};
pub use id::{ClusterId, ClusterIds, ParseClusterIdError};
