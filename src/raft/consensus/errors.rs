//! Raft startup errors.

use std::io;

use crate::storage::fix_hint;

#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    #[error("invalid Raft configuration: {0}")]
    InvalidConfig(String),
    #[error(
        "the Raft log is corrupt or does not reach back to the snapshot or stored state: {0}; restart this \
         node with an empty data directory to recover its data from its peers"
    )]
    Storage(String),
    #[error("failed to start Raft: {0}")]
    Start(String),
    #[error(transparent)]
    State(#[from] RestoreError),
}

/// Failure to restore lost state from a peer.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("cannot read or write the Raft log: {}; {}, then restart this node", .0, fix_hint(.0))]
    Log(io::Error),
    #[error("cannot save the snapshot from a peer: {}; {}, then restart this node", .0, fix_hint(.0))]
    Snapshot(io::Error),
    #[error(
        "this node has no usable state, its log starts after index {0}, and no peer provided a usable \
         snapshot within 30 s; start the other nodes first"
    )]
    NoPeerSnapshot(u64),
}
