//! The replicated log. This is the only module that uses openraft.
//!
//! `consensus` is the handle that the rest of the binary uses. Below it are the on-disk `log` and the peer
//! `transport`; `incoming` handles the peers' RPCs. The other modules build on it: `peers` queries other
//! nodes, `leadership`, `membership` and `admission` control which nodes lead and participate, `diagnosis`
//! explains readiness blockers, and `recovery` handles backup, restore and state verification.

mod admission;
mod compaction;
mod consensus;
mod diagnosis;
mod identity;
mod incoming;
mod leadership;
mod linearize;
mod log;
mod membership;
mod obstacles;
mod panics;
pub mod peer_service;
mod peers;
pub mod propose;
mod recovery;
mod rpc;
mod runtime;
mod snapshot;
mod state_machine;
#[cfg(test)]
mod tests;
mod transport;
mod types;

pub use admission::{Start, ask_for_admission};
pub use consensus::{
    Consensus, ConsensusError, Freshness, Leader, RestoreError, Role, Status, WriteError, Written,
};
pub use diagnosis::{keep_obstacles_logged, obstacles};
pub use identity::{Identity, OtherCluster, Sender, TO_HEADER, new_cluster_id};
pub use incoming::IncomingError;
pub use leadership::follow_roles;
pub use linearize::{Linearizer, NoQuorum};
pub use log::{LOG_FILE_BYTES, LogError, LogStore, NodeLog};
pub use membership::{
    MembershipChange, MembershipError, VoterChange, auto_join, keep_peers_current, replace_lost_node,
    voter_count_warning, warn_about_two_voters,
};
pub use obstacles::{Obstacle, ObstacleKind, Obstacles};
pub use peers::{
    ClusterReaders, FAILOVER_TIME, ForwardError, NodeReport, PeerAnswer, PeerDescription, Peers,
    USUAL_INTERVAL, answer_for_readers,
};
pub use recovery::{
    CapturedState, Comparer, Comparison, Deviation, OnDisk, SeedError, Seeded, StoppedData,
    compare_with_peers, last_entry_ms, restore, seed,
};
pub use rpc::{MAX_MESSAGE_BYTES, peer};
pub use transport::{
    AddressBook, AddressChange, Arrivals, CallClock, Connector, Forwarded, MeteredConnection, ReceivedBytes,
    Resolver,
};
pub use types::{NodeId, TypeConfig};
