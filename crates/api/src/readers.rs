//! `/api/readers` and `/api/drains`: the clients that cache the registry, and waiting for them.

use serde::{Deserialize, Serialize};

use super::InstanceRef;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ReaderList {
    /// Up to 1,000 per node.
    pub readers: Vec<Reader>,
    pub total: usize,
    /// The nodes whose readers are missing from the list.
    #[serde(rename = "unanswered")]
    pub unresponsive: Vec<UnresponsiveNode>,
    /// The nodes that just restarted, and do not know all their readers yet.
    pub restarted: Vec<RestartedNode>,
}

/// A client that caches what it reads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Reader {
    /// The application whose instance has this address, or else the address and agent.
    pub name: String,
    pub address: String,
    /// Its `DiscoveryIdentity-Id` or `User-Agent`.
    pub agent: String,
    /// The node that it reads from.
    pub node_id: u64,
    /// It was sent every change up to this log index: its socket took the last byte, or it got a 304.
    pub index: u64,
    pub read_ms_ago: u64,
    /// The time between two reads. Null after only one.
    pub interval_ms: Option<u64>,
    /// True for a watcher or an xDS client.
    pub is_connected: bool,
    pub id: String,
    /// The instances registered at its address.
    pub instances: Vec<InstanceRef>,
    pub reads_everything: bool,
    /// The applications that it reads by name.
    pub applications: Vec<String>,
    /// The VIPs that it reads by name.
    pub vips: Vec<String>,
}

/// A reader that a drain waits for. The fields are those of `Reader`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Caller {
    pub name: String,
    pub address: String,
    pub agent: String,
    pub node_id: u64,
    pub index: u64,
    pub read_ms_ago: Option<u64>,
    pub interval_ms: Option<u64>,
    pub is_connected: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct UnresponsiveNode {
    pub node_id: u64,
    /// The longest interval of its readers when it last responded. After that time, they have failed over.
    pub longest_interval_ms: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct RestartedNode {
    pub node_id: u64,
    /// The time until all of the node's readers are expected to have fetched again.
    pub complete_in_ms: u64,
}

/// The reason of the `taken_out` event that replaces `drained` after a timeout. Raft logs contain this text.
pub const DRAIN_TIMED_OUT_REASON: &str = "drain timed out";
/// Like [`DRAIN_TIMED_OUT_REASON`], for a drain that ended early for any other cause.
pub const DRAIN_INTERRUPTED_REASON: &str = "drain was interrupted";

/// The most instances in one [`DrainRequest`].
pub const MAX_DRAIN_INSTANCES: usize = 10_000;

/// Durations have a unit, such as `900ms` or `40s`, and are at most `60m`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// Up to 10,000.
    pub instances: Vec<InstanceRef>,
    /// Time to wait for client-side caches to expire after all callers have received the change. Defaults to
    /// `40s`; values below 0.3 s are raised to 0.3 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settle: Option<String>,
    /// How long callers may take to fetch the change. Defaults to `120s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
    /// How long to wait, within `timeout`, for clients of Eureka peers and other sites. Defaults to `60s`
    /// with Eureka peers and `30s` with sites only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_wait: Option<String>,
    /// Shown to other operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The progress or outcome of a drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct DrainStatus {
    pub state: DrainState,
    /// The log index that every caller must receive.
    pub index: u64,
    pub elapsed_ms: u64,
    /// Up to 20 requested instances that are not registered. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<InstanceRef>,
    /// Up to 20 callers that lack the change. Omitted except for `waiting` and `timed_out`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind: Option<Vec<Caller>>,
    /// The number of such callers. Omitted except for `waiting` and `timed_out`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind_count: Option<usize>,
    /// Nodes whose callers are unknown. Omitted except for `waiting` and `timed_out`.
    #[serde(rename = "silent_nodes", skip_serializing_if = "Option::is_none")]
    pub unreported_nodes: Option<Vec<UnreportedNode>>,
    /// What to do, or how long to wait. Omitted except for `waiting` and `timed_out`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// The remaining wait. Omitted except for `settling`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_ms: Option<u64>,
    /// The instance that was returned to service. Omitted except for `back_in_service`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceRef>,
    /// Omitted unless an instance is replicated to a Eureka peer or another site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peers: Option<PeerWaitStatus>,
    /// Whether the next registration ends the override; false if an operator has also taken the instance out
    /// of service. Omitted until the drain ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends_with_registration: Option<bool>,
}

impl DrainStatus {
    /// Whether the drain waits only for callers that may hang on an unreachable node, or back off after that.
    pub fn awaits_only_stuck_callers(&self) -> bool {
        self.behind_count == Some(0)
            && self.unreported_nodes.iter().flatten().any(|node| node.may_have_stuck_callers)
    }
}

/// `waiting` (for callers) and `settling` (for their caches) report progress. The other states are final;
/// after `node_stops`, retry on another node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    #[default]
    Waiting,
    Settling,
    Drained,
    TimedOut,
    BackInService,
    NodeStops,
    /// A value from a newer server.
    #[serde(other, skip_serializing)]
    Unrecognized,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct UnreportedNode {
    pub node_id: u64,
    /// The time until all of the node's callers are expected to have fetched again.
    pub left_ms: u64,
    /// The node, or the whole cluster, is or was unreachable. `left_ms` can then grow; `known_callers=yes` avoids that wait.
    pub may_have_stuck_callers: bool,
}

/// The wait for clients of Eureka peers and other sites, whose reads the cluster cannot observe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct PeerWaitStatus {
    /// The worst-case propagation delay to those clients with default settings.
    pub worst_case_ms: u64,
    pub wait_ms: u64,
    pub left_ms: u64,
    /// The peers that lack the change. The wait starts when there are none.
    pub unaccepted: Vec<String>,
    /// When the last peer was seen to have the change, from the start of the drain.
    pub accepted_after_ms: u64,
    /// Says that they are not confirmed, or not covered if the wait is shorter than their worst case.
    pub warning: String,
}
