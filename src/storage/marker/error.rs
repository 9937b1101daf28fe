//! Errors from opening or validating a data directory.

use std::io;
use std::path::PathBuf;

use rs_registry_core::cluster::FormatError;
use rs_registry_support::dir_lock::DirError;
use thiserror::Error;

use super::MARKER_NAME;

/// An unusable data directory.
#[derive(Debug, Error)]
pub enum MarkerError {
    #[error("{action} {}: {cause}", path.display())]
    Io { action: &'static str, path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(
        "data directory {} is not empty and has no {MARKER_NAME} file; use an empty data_dir",
        dir.display()
    )]
    NotEmpty { dir: PathBuf },
    #[error("{} is not a data directory: it has no {MARKER_NAME} file", dir.display())]
    MissingMarker { dir: PathBuf },
    #[error("{} is corrupt: {problem}; restore it, or restart with an empty data_dir", path.display())]
    Corrupt { path: PathBuf, problem: String },
    #[error(
        "data directory {} belongs to node {found}, not node {expected}; set node_id to {found} or use \
         another data_dir",
        dir.display()
    )]
    NodeMismatch { dir: PathBuf, found: u64, expected: u64 },
    #[error(
        "data directory {} already belongs to node {node_id} of cluster {cluster_id:?}; use an empty \
         data_dir",
        dir.display()
    )]
    AlreadyInitialized { dir: PathBuf, node_id: u64, cluster_id: String },
    #[error(
        "data directory {} belongs to cluster {found:?}, not {expected:?}; set cluster_name to {found:?} or \
         use another data_dir",
        dir.display()
    )]
    ClusterMismatch { dir: PathBuf, found: String, expected: String },
    #[error("data directory {}: {cause}", dir.display())]
    Format { dir: PathBuf, cause: FormatError },
}
