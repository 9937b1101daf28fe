//! Defaults for a single node that has no cluster settings.
//!
//! They apply all together or not at all. A member whose configuration is incomplete must fail, because with
//! these defaults it would bootstrap a cluster of its own and serve an empty registry.

use std::collections::BTreeMap;

use clap::Command;
use figment::Figment;
use rs_registry_support::input::unquoted;

use super::ConfigError;
use super::layer::ConfigLayer;

/// Any of these settings makes the node a cluster member, whatever its value.
const CLUSTER_KEYS: [&str; 7] =
    ["node_id", "peer_addr", "initial_cluster", "additional_members", "join", "auto_join", "replaces"];
/// The settings that a cluster member must have.
const REQUIRED_KEYS: [&str; 5] = ["node_id", "data_dir", "http_addr", "peer_addr", "initial_cluster"];

/// `(key, default, variable that replaces the default)`. The container image sets the variables: unlike
/// ordinary ones, they do not override the config file.
pub(super) const REPLACEABLE_DEFAULTS: [(&str, &str, &str); 2] = [
    ("data_dir", "rs-registry-data", "RS_REGISTRY_DEFAULT_DATA_DIR"),
    ("http_addr", "127.0.0.1:8761", "RS_REGISTRY_DEFAULT_HTTP_ADDR"),
];

/// Raft's membership needs an address for every node. A single node never listens on it.
const PEER_ADDR: &str = "127.0.0.1:9761";

/// The first cluster setting among those that the user has `given`.
pub(super) fn cluster_key(given: &Figment) -> Option<&'static str> {
    CLUSTER_KEYS.into_iter().find(|key| given.contains(key))
}

/// Adds the defaults for everything that is not `given`.
pub(super) fn with_defaults(
    mut given: Figment,
    variables: &BTreeMap<String, String>,
    settings: &Command,
) -> Figment {
    let layer = |key: &str, value: &str, origin: String| {
        ConfigLayer::new([(key.to_owned(), value.into())], settings, move |_| origin.clone())
    };
    let default = |key: &str, value: &str| layer(key, value, format!("single-node default of {key}"));
    for (key, value, variable) in REPLACEABLE_DEFAULTS {
        given = given.join(match variables.get(variable).filter(|value| !unquoted(value).is_empty()) {
            Some(value) => layer(key, value, format!("environment variable {variable}")),
            None => default(key, value),
        });
    }
    given
        .join(default("node_id", "1"))
        .join(default("peer_addr", PEER_ADDR))
        .join(default("initial_cluster", &format!("1={PEER_ADDR}")))
}

/// Fails, listing every missing setting, unless the member that `cluster_key` implies is fully configured.
pub(super) fn check_member_is_complete(
    sources: &Figment,
    cluster_key: &'static str,
) -> Result<(), ConfigError> {
    let missing: Vec<&str> = REQUIRED_KEYS.into_iter().filter(|key| !sources.contains(key)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(ConfigError::IncompleteMember { origin: super::origin(cluster_key, sources), missing })
}
