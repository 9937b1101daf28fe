//! Node configuration: definition, loading and validation.
//!
//! [`Config`] in `settings` has one field per setting. The flag, environment variable, config file key and
//! help text are all derived from that field. `sources` loads the values. `shared` declares which ones
//! must agree on all nodes. The other modules contain value types and validation.

mod cluster;
mod dns;
mod eureka_peers;
mod http;
mod ignored_client;
mod memory;
mod placeholders;
mod probes;
mod ranges;
mod security;
mod server_list;
mod settings;
mod shared;
mod sources;
#[cfg(test)]
pub(crate) mod tests;
mod traces;
mod webhooks;

pub use cluster::{PathHoldLimits, check_cluster_name};
pub(crate) use dns::missing_prefix_warning;
pub use dns::{DnsDomain, IpNetwork, ZoneNetwork};
pub use eureka_peers::{EurekaPeer, EurekaPeers};
pub use http::{BasePath, CorsOrigin, LinkTemplate};
pub use ignored_client::IgnoredClient;
pub use probes::{ProbeNetwork, is_probeable};
pub use rs_registry_support::input::{AddressError, HostPort, InitialCluster};
pub use security::{AuditLevel, UnprotectedListener};
pub use server_list::CommaList;
pub use settings::Config;
pub use sources::{
    CONFIG_DIR_PREFIX, ConfigError, ConfigFlags, EffectiveSetting, env_var_warnings, process_env_vars,
};
pub use webhooks::{Webhook, WebhookEvents, WebhookFormat, Webhooks};

/// A setting that failed validation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigViolation {
    /// The setting's key in the config file.
    pub key: &'static str,
    /// Describes the problem and the allowed values.
    pub problem: String,
}

const MIB: u64 = 1024 * 1024;
const GIB: u64 = 1024 * MIB;

impl Config {
    /// Validates individual settings and their combinations, returning the first violation.
    pub fn validate(&self) -> Result<(), ConfigViolation> {
        self.check_cluster()?;
        self.check_security()?;
        self.check_ranges()?;
        self.check_traces()?;
        self.check_eureka_peers()?;
        self.check_webhooks()?;
        self.check_election()
    }

    /// A single-node configuration for tests that do not bind ports.
    #[cfg(test)]
    pub fn single_node(data_dir: &std::path::Path) -> Self {
        let data_dir = data_dir.display().to_string();
        let flags = ConfigFlags::from_pairs([("data_dir", data_dir.as_str()), ("http_addr", "127.0.0.1:1")]);
        Self::load(&flags, None, []).expect("settings")
    }
}
