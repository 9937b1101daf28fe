//! Gauge values, sampled when `/metrics` is scraped.

use std::collections::BTreeMap;

use super::process::ProcessStats;

/// A point-in-time snapshot of the node's state.
#[derive(Debug, Clone, Default)]
pub struct Gauges {
    pub version: &'static str,
    pub is_ready: bool,
    pub has_leader: bool,
    pub is_leader: bool,
    pub term: u64,
    pub format: u32,
    pub committed_index: u64,
    pub applied_index: u64,
    pub snapshot_index: u64,
    pub last_contact_seconds: f64,
    /// Instance counts by status.
    pub instances: Vec<(&'static str, u64)>,
    pub delta_entries: usize,
    /// Unsilenced alerts, by kind, severity and application.
    pub alerts: BTreeMap<[String; 3], usize>,
    /// Clients that fetch the registry from this node.
    pub readers: usize,
    pub state_compared_index: u64,
    pub diverged_peers: usize,
    /// Whether writes are failing, for each part of the data directory.
    pub disk_failed: Vec<(&'static str, bool)>,
    pub self_preservation: Vec<SelfPreservationScope>,
    pub eureka_peers: Vec<EurekaPeerGauges>,
    pub max_connections: usize,
    pub process: Option<ProcessStats>,
}

/// A scope in which self-preservation is active.
#[derive(Debug, Clone)]
pub struct SelfPreservationScope {
    /// `None` for the whole cluster.
    pub application: Option<String>,
    pub overdue: u32,
    pub held: usize,
}

/// Replication statistics for one Eureka server that this cluster replicates to.
#[derive(Debug, Clone, Default)]
pub struct EurekaPeerGauges {
    /// Excludes credentials.
    pub url: String,
    pub is_replicating: bool,
    /// `None` if unknown because another node replicates to this server.
    pub is_reachable: Option<bool>,
    /// Number of instances with pending changes.
    pub queue: usize,
    pub lag_seconds: f64,
    pub batches: u64,
    pub items: u64,
    pub rejected: u64,
    pub failed: u64,
    pub adopted: u64,
}
