//! openraft's network, over the connections of [`crate::peers`].
//!
//! `outgoing` sends appends, votes and snapshots. `append_stream` pipelines appends, dropping `superseded` ones.
//! Transfers time out on lack of `progress`, not on total time. `retention` keeps the log that a slow follower still needs.

mod append_stream;
mod outgoing;
mod progress;
mod retention;
mod revocable;
mod superseded;

use openraft::errors::{NetworkError, RPCError};
pub(super) use outgoing::{NetworkFactory, snapshot_chunks};
pub(super) use progress::download_snapshot;
pub use progress::{MeteredConnection, ReceivedBytes};
pub(super) use retention::LogRetention;
use rs_registry_core::encoding::DecodeError;

use crate::raft::types::TypeConfig;

pub(crate) type RpcError = RPCError<TypeConfig>;

pub(crate) fn malformed(error: DecodeError) -> RpcError {
    NetworkError::new(&error).into()
}

pub(crate) fn network_error(reason: &str) -> RpcError {
    NetworkError::from_string(reason).into()
}
