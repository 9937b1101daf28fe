//! Loads certificates, keys and credentials, and spawns the tasks that reload them when their files change.

use std::sync::Arc;

use anyhow::Context;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::tls::{self, PeerTls};
use tokio::task::JoinSet;

use crate::auth::Authenticator;
use crate::config::Config;
use crate::http::{AccessControl, PortSecurity};

/// Sets up TLS and authentication for the HTTP port, if configured.
pub(crate) fn http_guard(
    config: &Config,
    metrics: &Arc<Metrics>,
    watchers: &mut JoinSet<()>,
) -> anyhow::Result<PortSecurity> {
    let tls = match config.client_tls() {
        None => None,
        Some(files) => {
            let (tls, watcher) = tls::load_client_tls(files, metrics.clone()).context("client TLS")?;
            watchers.spawn(watcher.run());
            Some(tls)
        }
    };
    let authenticator = match &config.auth_file {
        None => None,
        Some(file) => {
            let (authenticator, watcher) = Authenticator::from_file(file.clone())?;
            watchers.spawn(watcher.run());
            Some(authenticator)
        }
    };
    Ok(PortSecurity { tls, access_control: AccessControl::new(config, authenticator) })
}

/// Sets up TLS for peer connections, if configured.
pub(crate) fn peer_tls(
    config: &Config,
    metrics: &Arc<Metrics>,
    watchers: &mut JoinSet<()>,
) -> anyhow::Result<Option<PeerTls>> {
    let Some(files) = config.peer_tls() else {
        return Ok(None);
    };
    let loaded = tls::load_peer_tls(files, config.peer_addr.to_string(), metrics.clone());
    let (tls, watcher) = loaded.context("peer TLS")?;
    watchers.spawn(watcher.run());
    Ok(Some(tls))
}
