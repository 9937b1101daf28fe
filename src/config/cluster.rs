//! Cluster-wide settings: names, IDs, addresses, the storage format and self-preservation.

use std::time::Duration;

use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::registry::{ExpiryPolicy, SelfPreservationSettings};

use super::{Config, ConfigViolation, HostPort};

const CLUSTER_NAME_MAX_LEN: usize = 64;

/// Validates a cluster name. The error message lists the allowed characters.
pub fn check_cluster_name(name: &str) -> Result<(), String> {
    let has_valid_chars = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    if has_valid_chars && (1..=CLUSTER_NAME_MAX_LEN).contains(&name.len()) {
        Ok(())
    } else {
        Err(format!("invalid name {name:?}: use 1 to 64 characters from a-z A-Z 0-9 . _ -"))
    }
}

impl Config {
    /// Whether this node joins a running cluster instead of bootstrapping one.
    pub fn joins_existing_cluster(&self) -> bool {
        self.join || self.auto_join || self.replaces.is_some()
    }

    /// A node without cluster settings has no peers, and any process that reached its peer port could join it.
    pub fn has_peer_port(&self) -> bool {
        !self.uses_single_node_defaults
    }

    /// The nodes of `initial_cluster`, including this one, and of `additional_members`.
    pub fn known_members(&self) -> impl Iterator<Item = (&u64, &HostPort)> {
        let additional = self.additional_members.iter().flat_map(|members| members.iter());
        self.initial_cluster.iter().chain(additional)
    }

    /// The advertised HTTP address: `http_advertise` if set, otherwise `http_addr`. A wildcard address is not
    /// reachable, so it is replaced by the host of `peer_addr`.
    pub fn advertised_http_addr(&self) -> HostPort {
        match &self.http_advertise {
            Some(address) => address.clone(),
            None if self.http_addr.ip().is_unspecified() => self.peer_addr.with_port(self.http_addr.port()),
            None => HostPort::from(self.http_addr),
        }
    }

    /// The highest storage format that this node may upgrade the cluster to.
    pub fn highest_format(&self) -> StorageFormat {
        let newest = self.formats.newest();
        self.max_format.map_or(newest, |max| newest.min(StorageFormat::from_stored(max)))
    }

    pub(super) fn check_cluster(&self) -> Result<(), ConfigViolation> {
        let oldest = StorageFormat::OLDEST_WRITTEN;
        if self.highest_format() < oldest {
            let problem = format!(
                "this version writes only format {oldest} or later; remove max_format on every node, and restart any that \
                 still run 0.11.0 before you upgrade"
            );
            return Err(ConfigViolation { key: "max_format", problem });
        }
        check_cluster_name(&self.cluster_name)
            .map_err(|problem| ConfigViolation { key: "cluster_name", problem })?;
        if self.data_dir.as_os_str().is_empty() {
            return Err(ConfigViolation { key: "data_dir", problem: "is empty; specify a directory".into() });
        }
        if self.has_peer_port() && self.peer_addr == HostPort::from(self.http_addr) {
            let problem =
                format!("{} is also http_addr; clients and peers need separate ports", self.peer_addr);
            return Err(ConfigViolation { key: "peer_addr", problem });
        }
        if let Some(replaced_id) =
            self.replaces.filter(|replaced_id| self.initial_cluster.get(replaced_id).is_some())
        {
            let problem = format!("node {replaced_id} is also in initial_cluster; remove it from there");
            return Err(ConfigViolation { key: "replaces", problem });
        }
        let mut additional_ids = self.additional_members.iter().flat_map(|members| members.keys());
        if let Some(id) = additional_ids.find(|id| self.initial_cluster.contains_key(id)) {
            let problem =
                format!("node {id} is also in initial_cluster; list only the members that join later");
            return Err(ConfigViolation { key: "additional_members", problem });
        }
        for (key, is_set) in [("join", self.join), ("auto_join", self.auto_join)] {
            if is_set && self.replaces.is_some() {
                let problem =
                    "cannot be combined with replaces, which joins automatically; remove one".to_owned();
                return Err(ConfigViolation { key, problem });
            }
        }
        match self.initial_cluster.get(&self.node_id) {
            Some(address) if *address == self.peer_addr => Ok(()),
            Some(address) => Err(ConfigViolation {
                key: "initial_cluster",
                problem: format!(
                    "lists node {} at {address}, but its peer_addr is {}; the two must match",
                    self.node_id, self.peer_addr
                ),
            }),
            None => Err(ConfigViolation {
                key: "initial_cluster",
                problem: format!(
                    "{} does not include this node; add {}={}",
                    self.initial_cluster, self.node_id, self.peer_addr
                ),
            }),
        }
    }
}

/// How long a fault of a node or of a token issuer may hold a lease past its expiry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PathHoldLimits {
    pub node: Duration,
    pub issuer: Duration,
}

impl Config {
    pub fn expiry_policy(&self) -> ExpiryPolicy {
        ExpiryPolicy {
            double_leases: self.double_leases,
            self_preservation_limit_ms: self.self_preservation_longest_hold_ms,
            floor_limit_ms: if self.lease_holds { self.floor_max_hold_ms } else { 0 },
            keeps_last_instance: self.lease_holds && self.probe_networks.enables_probes(),
        }
    }

    pub fn path_hold_limits(&self) -> PathHoldLimits {
        if !self.lease_holds {
            return PathHoldLimits::default();
        }
        PathHoldLimits {
            node: Duration::from_millis(self.self_preservation_longest_hold_ms),
            issuer: Duration::from_millis(self.issuer_max_hold_ms),
        }
    }

    pub fn self_preservation_settings(&self) -> SelfPreservationSettings {
        SelfPreservationSettings {
            enabled: self.self_preservation,
            threshold_percent: self.self_preservation_threshold_percent,
            window: Duration::from_millis(self.self_preservation_window_ms),
        }
    }
}
