//! Constructors for openraft RPC errors.

use openraft::errors::{NetworkError, RPCError};
use rs_registry_core::encoding::DecodeError;

use crate::raft::types::TypeConfig;

pub type RpcError = RPCError<TypeConfig>;

pub fn malformed(error: DecodeError) -> RpcError {
    NetworkError::new(&error).into()
}

pub fn network_error(reason: &str) -> RpcError {
    NetworkError::from_string(reason).into()
}
