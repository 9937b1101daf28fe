//! Why a node cannot start.

use std::io;

use crate::storage::fix_hint;

#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    #[error("the Raft settings do not fit together: {0}")]
    Settings(String),
    #[error(
        "the log does not reach back to the snapshot or the stored state, or is damaged: {0}; what this node had is \
         on the others: give it an empty data directory and start it again"
    )]
    Storage(String),
    #[error("Raft cannot start: {0}")]
    Start(String),
    #[error(transparent)]
    State(#[from] RestoreError),
}

/// Why a lost state could not be restored from another node.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("the log cannot be read or written: {}; {}, then start this node again", .0, fix_hint(.0))]
    Log(io::Error),
    #[error("a snapshot of another node cannot be kept: {}; {}, then start this node again", .0, fix_hint(.0))]
    Snapshot(io::Error),
    #[error(
        "this node has no usable state, its log begins only after index {0}, and no other node provided a usable \
         snapshot within 30 s; start the other nodes first"
    )]
    NobodyGave(u64),
}
