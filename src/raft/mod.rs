//! The replicated log. This is the only module that uses openraft.
//!
//! `consensus` is the handle that the rest of the binary uses. Below it are the `types`, the on-disk `log`, the
//! `state_machine` with its `snapshot`s, and the `transport`; `incoming` handles the peers' RPCs. The other modules build
//! on it: `leadership`, `membership` and `admission` control which nodes lead and participate, and `recovery` handles
//! backup, restore and state verification.

mod admission;
mod blockers;
mod compaction;
mod consensus;
mod election_timing;
mod incoming;
mod leadership;
mod log;
mod membership;
mod metrics_reader;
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
    AdmissionState, Consensus, ConsensusError, Freshness, Leader, RaftStatus, RestoreError, Role, WriteError,
};
pub use incoming::IncomingError;
pub use leadership::watch_role_changes;
pub use log::{LOG_FILE_BYTES, LogError, LogStore, NodeLog};
pub use membership::{
    MembershipChange, MembershipError, VoterChange, auto_join, replace_lost_node, sync_peers_with_membership,
    warn_about_two_voters,
};
pub use recovery::{
    CapturedState, Comparer, OfflineStatus, OfflineStorage, SeedError, SeededCluster, StateComparison,
    StateDeviation, compare_with_peers, last_entry_ms, restore, seed,
};
pub use runtime::new_cluster_id;
pub use transport::{MeteredConnection, ReceivedBytes};
pub use types::{NodeId, TypeConfig};
