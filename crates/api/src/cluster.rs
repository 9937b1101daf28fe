//! `/api/cluster`: cluster status and membership changes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ClusterStatus {
    /// The ID of the responding node. Never 0.
    pub node_id: u64,
    /// The random ID that the cluster gets after it bootstraps.
    pub cluster_id: Option<String>,
    pub version: String,
    /// The storage format that the cluster writes.
    pub format: u32,
    /// The newest storage format that this binary reads.
    pub newest_format: u32,
    /// `leader`, `follower`, `candidate`, `learner` (no vote, or no membership yet) or `stopped` (unavailable
    /// until it is restarted; `failing` or the log says why).
    pub role: String,
    /// Null if no leader is known or in contact, and on a leader that has lost its quorum.
    pub leader_id: Option<u64>,
    /// The current Raft term. It never decreases.
    pub term: u64,
    /// The last entry in this node's log.
    pub last_log_index: u64,
    /// The highest log index that this node knows to be committed.
    pub committed_index: u64,
    /// The last entry applied to this node's registry.
    pub applied_index: u64,
    /// The last entry that the snapshot covers.
    pub snapshot_index: u64,
    /// The last entry that was removed from the log.
    pub purged_index: u64,
    /// Time since this node heard from the leader or, on the leader, from a quorum.
    pub last_contact_ms: u64,
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    /// Omitted unless the voters are changing, which takes less than a second. If it persists, the old or the
    /// new voters lack a majority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub membership_change: Option<VoterChange>,
    /// The members by node ID.
    pub nodes: BTreeMap<u64, MemberStatus>,
    /// The number of registered instances.
    pub instances: usize,
    /// The size of the registry as its quota counts it.
    pub registry_bytes: u64,
    /// The smallest quota of any member, which this node enforces.
    pub max_registry_bytes: u64,
    /// Equal on all nodes with the same `applied_index`.
    pub state_hash: Option<String>,
    /// The last log index at which the state was compared with another node's; 0 if none since startup.
    pub state_compared_index: u64,
    /// The nodes whose state diverges from this node's, with the log index. Empty in a healthy cluster.
    pub state_differs_at: BTreeMap<u64, u64>,
    /// The parts of the data directory that cannot be written, with the reason and the fix.
    pub failing: Vec<String>,
    /// Problems that do not stop the node from serving: a certificate that expires within a week, a failing
    /// webhook, or denied writes.
    pub warnings: Vec<String>,
    /// Why this node is not ready, or null if it is ready.
    pub not_ready: Option<String>,
    /// Why there is no leader, or why this node is not ready.
    #[serde(rename = "obstacles")]
    pub blockers: Vec<Blocker>,
    pub self_preservation: PreservationStatus,
    /// Omitted if this node has probes off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probes: Option<ProbeCoverage>,
    /// The Eureka servers that the cluster replicates to. Only the leader has the details.
    pub eureka_peers: Vec<EurekaPeerStatus>,
    /// Whether the node queried the other members first (`ask=members`). Omitted in dashboard events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members_asked: Option<bool>,
}

/// The `UP` instances outside lanes, by whether the responding node's probes can detect their crash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ProbeCoverage {
    /// They have accepted a probe.
    pub covered: usize,
    /// Every probe has failed so far.
    pub unreachable: usize,
    /// They are new, or a Eureka peer or an import renews them.
    pub not_attempted: usize,
    /// Their heartbeats come from another address than the registered one, which is not in `probe_networks`.
    pub outside_networks: usize,
    /// They have registered no IP address, or no enabled port.
    pub without_address: usize,
    pub jobs: usize,
}

/// The voters before and after a membership change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct VoterChange {
    pub from: BTreeSet<u64>,
    pub to: BTreeSet<u64>,
}

/// A member as the responding node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct MemberStatus {
    pub peer_addr: String,
    /// Null until the member has reported it.
    pub http_addr: Option<String>,
    /// Omitted for the responding node, and until the member has reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The newest storage format that the member reads. Omitted if `version` is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_format: Option<u32>,
    /// Whether the member responded to this node's last poll. Omitted before the first poll.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<bool>,
    /// The error of that poll, or null. Omitted before the first poll.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreached: Option<Option<String>>,
    /// The member's own report, or null. Omitted before the first poll.
    #[serde(rename = "standing", skip_serializing_if = "Option::is_none")]
    pub report: Option<Option<NodeReport>>,
    /// The last log entry known to be on the member's disk. Omitted except on the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matched_index: Option<Option<u64>>,
    /// Whether the member responds to the leader. Omitted except on the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<bool>,
    /// Time since its last response to the leader. Omitted except on the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answered_ms_ago: Option<Option<u64>>,
}

/// The status that a node reports to operators and peers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct NodeReport {
    /// The leader that the node is in contact with. A leader reports itself while it has a quorum.
    pub leader_id: Option<u64>,
    pub term: u64,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// The hash of the state at `applied_index`.
    pub state_hash: Option<String>,
    /// The reason the node is not ready or is still recovering lost state.
    pub not_ready: Option<String>,
    /// The log index of the node's latest membership.
    pub membership_index: u64,
    /// The members and their peer addresses; empty until the node has bootstrapped or joined a cluster.
    pub members: BTreeMap<u64, String>,
    pub voters: BTreeSet<u64>,
    /// The peers that responded to the node's last poll.
    pub reached: BTreeSet<u64>,
    /// The node IDs that the node has seen two processes use.
    #[serde(rename = "twice")]
    pub duplicate_ids: BTreeSet<u64>,
    /// Problems that do not stop the node from serving.
    pub warnings: Vec<String>,
    /// The kind and subject of each warning, sent only to peers.
    #[serde(skip)]
    pub warning_sources: Vec<(String, String)>,
    /// Whether the node has lost acknowledged entries and may not vote, sent only to peers.
    #[serde(skip)]
    pub has_lost_state: bool,
}

/// A reason why there is no leader, or why a node is not ready.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Blocker {
    /// - No leader: `no_quorum`, `silent` (a voter is unresponsive), `election` (one is in progress),
    ///   `cannot_bootstrap` (the configuration prevents it).
    /// - Wrong address: `wrong_node` (another node responds there), `other_address` (the members expect this
    ///   node elsewhere), `runs_twice` (two processes use one ID).
    /// - Partition: `unheard` (the leader cannot connect to this node), `cut_off` (this node cannot connect
    ///   to another).
    /// - Not a member: `removed`, `not_taken_in` (it must be added), `cannot_join` (it cannot join
    ///   automatically yet), `other_cluster`.
    /// - Other: `forgotten` (it lost its data and waits for the others), `stopped` (until it is restarted),
    ///   `stopping`.
    pub code: String,
    /// The diagnosis and the fix.
    pub text: String,
}

/// This node's self-preservation settings, and where it is active.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct PreservationStatus {
    pub enabled: bool,
    pub threshold_percent: u32,
    pub window_ms: u64,
    pub longest_hold_ms: u64,
    #[serde(rename = "in_force")]
    pub active: Vec<ActivePreservation>,
}

/// A scope in which self-preservation holds leases.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ActivePreservation {
    /// `application`, `site` or `cluster`.
    pub scope: String,
    pub site: Option<String>,
    pub application: Option<String>,
    pub since_ms: i64,
    pub for_ms: i64,
    /// The leases that missed heartbeats, as last counted by the leader.
    #[serde(rename = "silent")]
    pub overdue: u32,
    /// All leases in the scope, as last counted by the leader.
    pub leases: u32,
    pub reason: String,
    /// The number of leases that would have expired without self-preservation.
    pub held: usize,
    /// The first 100 of them.
    pub held_instances: Vec<HeldInstance>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct HeldInstance {
    pub application: String,
    pub instance: String,
}

/// Replication to one Eureka server. The counters start at 0 when the node starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct EurekaPeerStatus {
    pub url: String,
    /// The time up to which the server has all changes made by clients.
    #[serde(rename = "told_up_to_ms")]
    pub replicated_up_to_ms: Option<i64>,
    /// Whether the responding node replicates to the server. Only the leader does.
    #[serde(rename = "told_from_here")]
    pub is_replicating: bool,
    /// Null on other nodes, and until the first request has been sent.
    pub reachable: Option<bool>,
    /// Instances with pending changes or renewals.
    pub queue: usize,
    /// The age of the oldest pending change.
    pub lag_ms: u64,
    /// Remains after the server recovers.
    pub last_error: Option<String>,
    pub last_error_age_ms: Option<u64>,
    /// Batches that the server accepted.
    pub batches: u64,
    /// Changes and renewals in those batches.
    pub items: u64,
    /// Items that the server rejected.
    #[serde(rename = "refused")]
    pub rejected: u64,
    /// Batches that needed a retry.
    pub failed: u64,
    /// Instances for which the server's newer version was adopted.
    pub adopted: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AddMemberRequest {
    pub node_id: u64,
    /// `HOST:PORT`.
    pub peer_addr: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetMemberAddressRequest {
    /// `HOST:PORT`.
    pub peer_addr: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PromoteMemberRequest {}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferLeaderRequest {
    /// Defaults to the voter with the least lag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MembershipChanged {
    /// A human-readable summary of the membership change.
    pub done: String,
}

pub const TWO_VOTERS_ADVICE: &str = "if either one stops, the registry becomes read-only. Add a third voter";

/// The warning for a cluster with this number of voters, if it needs one.
///
/// Two voters are both needed for a quorum, so such a cluster is less available than one node.
pub fn voter_count_warning(voters: usize) -> Option<String> {
    (voters == 2).then(|| format!("two voters tolerate no failure: {TWO_VOTERS_ADVICE}"))
}

impl ClusterStatus {
    /// Every field has a default, so any JSON object parses. Only a node sends a node ID.
    pub fn is_from_node(&self) -> bool {
        self.node_id != 0
    }

    pub fn is_leader(&self) -> bool {
        self.leader_id == Some(self.node_id)
    }

    /// The responding node's own report.
    pub fn report(&self) -> NodeReport {
        let reached = self.nodes.iter().filter(|(_, node)| node.reached == Some(true));
        NodeReport {
            leader_id: self.leader_id,
            term: self.term,
            last_log_index: self.last_log_index,
            committed_index: self.committed_index,
            applied_index: self.applied_index,
            state_hash: self.state_hash.clone(),
            not_ready: self.not_ready.clone(),
            members: self.nodes.iter().map(|(id, node)| (*id, node.peer_addr.clone())).collect(),
            voters: self.voters.clone(),
            reached: reached.map(|(id, _)| *id).collect(),
            warnings: self.warnings.clone(),
            ..NodeReport::default()
        }
    }

    /// How many log entries `node` is behind. Only the leader knows.
    pub fn lag(&self, node: &MemberStatus) -> Option<u64> {
        node.matched_index.flatten().map(|matched| self.last_log_index.saturating_sub(matched))
    }
}
