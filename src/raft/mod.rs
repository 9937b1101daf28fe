//! The replicated log. This is the only module that uses openraft.
//!
//! `consensus` is the handle that the rest of the binary uses. Below it are the on-disk `log` and the peer
//! `transport`; `incoming` handles the peers' RPCs. The other modules build on it: `peers` queries other
//! nodes, `leadership`, `membership` and `admission` control which nodes lead and participate, `diagnosis`
//! explains readiness blockers, and `recovery` handles backup, restore and state verification.

mod admission;
mod blockers;
mod compaction;
mod consensus;
mod diagnosis;
mod election_timing;
mod gap;
mod identity;
mod incoming;
mod leadership;
mod linearize;
mod log;
mod membership;
mod metrics_reader;
pub mod peer_service;
mod peers;
pub mod propose;
mod quorum_contact;
mod recovery;
mod rpc;
mod runtime;
mod snapshot;
mod state_machine;
#[cfg(test)]
mod tests;
mod transport;
mod types;

pub use admission::{decision as admission_decision, run_admission};
pub use blockers::{BlockerKind, ReadinessBlocker, ReadinessBlockers};
pub use consensus::{
    CommittedBatch, Consensus, ConsensusError, Freshness, Leader, RaftStatus, RestoreError, Role, WriteError,
};
pub use diagnosis::{check_forwarding, log_readiness_blockers, readiness_blockers};
pub use gap::GapDetector;
pub use identity::{ClusterIdentity, ClusterMismatch, RECIPIENT_HEADER, SenderIdentity, new_cluster_id};
pub use incoming::IncomingError;
pub use leadership::watch_role_changes;
pub use linearize::{Linearizer, NoQuorum};
pub use log::{LOG_FILE_BYTES, LogError, LogStore, NodeLog};
pub use membership::{
    MembershipChange, MembershipError, VoterChange, auto_join, replace_lost_node, sync_peers_with_membership,
    warn_about_two_voters,
};
pub use peers::{
    ClusterReaders, DEFAULT_POLL_INTERVAL, FAILOVER_TIME, ForwardError, PeerDescription, PeerPollResult,
    Peers, ReadersAtAddresses, SharedSettings, handle_readers_request,
};
pub use recovery::{
    CapturedState, Comparer, OfflineStatus, OfflineStorage, SeedError, SeededCluster, StateComparison,
    StateDeviation, compare_with_peers, last_entry_ms, restore, seed,
};
pub use rpc::{MAX_MESSAGE_BYTES, peer};
pub use transport::{
    AddressBook, AddressChange, Distance, ForwardedBatch, HandshakeError, LateBatchDetector,
    MeteredConnection, PeerConnector, PeerLinks, ReceivedBytes, Resolver, StreamClock, peer_server_builder,
};
pub use types::{NodeId, TypeConfig};
