//! Peer connections and outgoing messages.
//!
//! `outgoing` implements openraft's network: appends, votes and snapshots. `append_stream` pipelines appends,
//! dropping `superseded` ones. `forward_stream` carries batches to the leader. Both use a `connection`, whose
//! host name the `resolver` resolves. `links` has the connections that stay open, and their round trips,
//! from which `distance` derives longer timeouts.
//!
//! Transfers time out on lack of `progress`, not on total time, and `keep_alive` pings do not interrupt them.
//! `retention` keeps the log that a slow follower still needs.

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
