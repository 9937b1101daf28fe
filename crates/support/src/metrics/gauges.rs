//! Gauges, which are read when `/metrics` is scraped.

use std::collections::BTreeMap;

use super::process::Process;

/// The state of a node at one moment.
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
    /// The number of instances of each status.
    pub instances: Vec<(&'static str, u64)>,
    pub delta_entries: usize,
    /// Alerts that are not silenced, by kind, severity and application.
    pub alerts: BTreeMap<[String; 3], usize>,
    /// Clients that read the registry from this node.
    pub readers: usize,
    pub state_compared_index: u64,
    pub state_deviations: usize,
    /// Whether each part of the data directory is failing.
    pub disk_failed: Vec<(&'static str, bool)>,
    pub self_preservation: Vec<SelfPreservationScope>,
    pub eureka_peers: Vec<EurekaPeer>,
    pub max_connections: usize,
    pub process: Option<Process>,
}

/// A scope in which self-preservation is in force.
#[derive(Debug, Clone)]
pub struct SelfPreservationScope {
    /// `None` for the whole cluster.
    pub application: Option<String>,
    pub silent: u32,
    pub held: usize,
}

/// A Eureka server that this cluster replicates to.
#[derive(Debug, Clone, Default)]
pub struct EurekaPeer {
    /// Without credentials.
    pub url: String,
    pub is_told_from_here: bool,
    /// `None` if this node does not know, because another one replicates to the server.
    pub is_reachable: Option<bool>,
    /// The number of instances with changes to send.
    pub queue: usize,
    pub lag_seconds: f64,
    pub batches: u64,
    pub items: u64,
    pub refused: u64,
    pub failed: u64,
    pub adopted: u64,
}
