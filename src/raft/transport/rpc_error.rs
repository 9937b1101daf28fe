//! Constructors for openraft RPC errors.

use openraft::errors::{NetworkError, RPCError};
use rs_registry_core::encoding::DecodeError;

use crate::raft::types::TypeConfig;

pub(crate) type RpcError = RPCError<TypeConfig>;

pub(crate) fn malformed(error: DecodeError) -> RpcError {
    NetworkError::new(&error).into()
}

pub(crate) fn network_error(reason: &str) -> RpcError {
    NetworkError::from_string(reason).into()
}
