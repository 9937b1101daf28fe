//! The server-sent events of `/api/dashboard/events`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::alerts::AlertList;
use super::cluster::ClusterStatus;

/// The first event.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Hello {
    pub cluster_name: String,
    pub scheme: String,
    pub links: Vec<DashboardLink>,
    pub viewer: Viewer,
    /// Up to 120 past samples, oldest first.
    pub series: Vec<Rates>,
    pub state: Option<NodeState>,
}

/// Sent every second.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Tick {
    pub rates: Rates,
    pub state: Option<NodeState>,
}

/// What a user who is limited to some applications may change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Permissions {
    pub applications: BTreeSet<String>,
    /// Whether the user may act on alerts that belong to no application.
    pub shared_alerts: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct DashboardLink {
    pub name: String,
    pub url: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Viewer {
    pub name: Option<String>,
    pub may_write: bool,
    pub is_limited: bool,
    /// Whether the node offers single sign-on.
    pub has_single_sign_on: bool,
    /// Whether the viewer used it.
    pub has_session: bool,
}

/// Per-second rates over one interval. Reads and commits are local to this node; the rest are cluster-wide.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Rates {
    pub renewals: f64,
    pub registrations: f64,
    pub cancellations: f64,
    pub expirations: f64,
    pub reads: f64,
    /// Mean latency from proposing a batch to applying it, or null if there were no batches.
    pub commit_ms: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeState {
    pub now_ms: i64,
    pub view_index: u64,
    pub applications: usize,
    pub instances: usize,
    pub statuses: BTreeMap<String, u64>,
    /// When the current leader restarted all leases. Null without a quorum.
    pub leases_run_since_ms: Option<i64>,
    pub not_ready: Option<String>,
    /// By application, the `silent` instances that started during a failure, and have not missed a heartbeat yet.
    #[serde(default)]
    pub awaiting_heartbeat: BTreeMap<String, usize>,
    /// The number of healthy instances every 30 s for up to an hour, oldest first. Null while this node was not ready.
    #[serde(default)]
    pub healthy_trend: Vec<Option<usize>>,
    pub health: AlertList,
    pub cluster_summary: ClusterSummary,
    pub cluster: ClusterStatus,
}

/// The node indicator in the page header.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ClusterSummary {
    pub quorum_lost: bool,
    /// The nodes that are unreachable or not ready, with the kind of their alert.
    pub unavailable: BTreeMap<u64, String>,
    /// How many more voters can fail. Null if this node has no leader, because it then raises no alerts about
    /// its peers.
    pub fault_tolerance: Option<usize>,
}
