//! Loads and reloads certificates, keys and credentials, and refuses to expose ports without them.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rs_registry_support::input::FileWatcher;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::tls::{self, PeerTls, PeerTlsConfigs, ReplacementMonitor};

use crate::auth::{Authenticator, SignInOption};
use crate::config::{Config, UnprotectedListener};
use crate::http::{AccessControl, PortSecurity};
use crate::outgoing::webhooks::DashboardUrlSource;

/// Reads the first `dashboard_url` of the current auth file.
pub(super) fn dashboard_url_source(authenticator: &Authenticator) -> DashboardUrlSource {
    let accounts = authenticator.watch_accounts();
    Arc::new(move || accounts.current().sign_in_options().find_map(SignInOption::dashboard_url))
}

/// Sets up TLS and authentication for the HTTP port, if configured.
pub(crate) fn http_guard(
    config: &Config,
    peer_tls: Option<PeerTls>,
    metrics: &Arc<Metrics>,
    watchers: &mut Vec<BoxFuture<'static, ()>>,
) -> anyhow::Result<PortSecurity> {
    let tls = match config.client_tls() {
        None => None,
        Some(files) => {
            let (tls, watcher) = tls::load_client_tls(files, metrics.clone()).context("client TLS")?;
            watchers.push(ReplacementMonitor::new(tls.clone(), peer_tls, metrics.clone()).run().boxed());
            watchers.push(watcher.run().boxed());
            Some(tls)
        }
    };
    let authenticator = match &config.auth_file {
        None => None,
        Some(file) => {
            let (authenticator, watcher) = Authenticator::from_file(file.clone(), tls.clone())?;
            watchers.push(watcher.run().boxed());
            if authenticator.accounts().has_certificates() && config.tls_client_ca_file.is_none() {
                tracing::warn!("[[certificate]] in the auth file has no effect without tls_client_ca_file");
            }
            Some(authenticator.with_metrics(metrics.clone()))
        }
    };
    Ok(PortSecurity { tls, access_control: AccessControl::new(config, authenticator) })
}

/// Sets up TLS for peer connections, if configured. Run the watcher once the peers are known.
pub(crate) fn peer_tls(
    config: &Config,
    metrics: &Arc<Metrics>,
) -> anyhow::Result<Option<(PeerTls, FileWatcher<PeerTlsConfigs>)>> {
    let Some(files) = config.peer_tls() else {
        return Ok(None);
    };
    let loaded = tls::load_peer_tls(files, config.peer_addr.to_string(), metrics.clone());
    loaded.context("peer TLS").map(Some)
}

/// Fails, naming the missing settings, if a port would be exposed without protection. `dns_addr` only
/// causes a warning because DNS has no authentication.
pub(crate) fn check_listen_addresses(config: &Config, peer_addr: Option<SocketAddr>) -> anyhow::Result<()> {
    for UnprotectedListener { setting, addr, missing, .. } in config.check_listeners(peer_addr)? {
        tracing::warn!(
            setting,
            %addr,
            lacking = missing,
            "insecure is set: anyone who can reach this port can use it"
        );
    }
    if let Some(addr) = config.dns_addr
        && !addr.ip().is_loopback()
        && config.auth_file.is_some()
    {
        tracing::warn!(%addr, "dns_addr exposes all instance addresses without authentication");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigFlags;

    fn config(extra_flags: &[(&str, &str)]) -> Config {
        let base = [
            ("node_id", "1"),
            ("data_dir", "/data"),
            ("http_addr", "127.0.0.1:8761"),
            ("peer_addr", "127.0.0.1:9761"),
            ("initial_cluster", "1=127.0.0.1:9761"),
        ];
        let pairs = base.iter().chain(extra_flags).copied();
        Config::load(&ConfigFlags::from_pairs(pairs), None, []).expect("valid config")
    }

    const LOOPBACK: &str = "[::1]:9761";
    const WILDCARD: &str = "0.0.0.0:9761";
    const TLS: [(&str, &str); 2] = [("tls_cert_file", "c"), ("tls_key_file", "k")];
    const PEER_TLS: [(&str, &str); 3] =
        [("peer_tls_cert_file", "c"), ("peer_tls_key_file", "k"), ("peer_tls_ca_file", "a")];

    fn error(peer_addr: &str, extra_flags: &[(&str, &str)]) -> Option<String> {
        check_listen_addresses(&config(extra_flags), Some(peer_addr.parse().unwrap()))
            .err()
            .map(|error| error.to_string())
    }

    #[test]
    fn loopback_needs_no_protection() {
        assert_eq!(error(LOOPBACK, &[]), None);
    }

    #[test]
    fn clients_need_tls_and_authentication() {
        let http = [("http_addr", "0.0.0.0:8761")];
        let both = error(LOOPBACK, &http).unwrap();
        assert!(both.starts_with("http_addr: 0.0.0.0:8761") && both.contains("tls_cert_file"), "{both}");
        assert!(both.contains("auth_file"), "{both}");
        let auth = error(LOOPBACK, &[&http[..], &TLS].concat()).unwrap();
        assert!(auth.contains("auth_file") && !auth.contains("tls_cert_file"), "{auth}");
        let tls = error(LOOPBACK, &[&http[..], &PEER_TLS, &[("auth_file", "f")]].concat()).unwrap();
        assert!(tls.contains("tls_cert_file") && !tls.contains("auth_file"), "{tls}");
        assert_eq!(error(LOOPBACK, &[&http[..], &TLS, &PEER_TLS, &[("auth_file", "f")]].concat()), None);
    }

    #[test]
    fn auth_file_needs_peer_tls_on_loopback_too() {
        let auth = [("auth_file", "f")];
        let bypass = error(LOOPBACK, &auth).unwrap();
        assert!(bypass.starts_with("peer_addr: [::1]:9761 lets any process"), "{bypass}");
        assert!(bypass.contains("peer_tls_ca_file") && bypass.contains("insecure"), "{bypass}");
        assert_eq!(error(LOOPBACK, &[&auth[..], &PEER_TLS].concat()), None);
        assert_eq!(error(LOOPBACK, &[auth[0], ("insecure", "true")]), None);
        let single_node = Config::load(&ConfigFlags::from_pairs(auth), None, []).expect("valid config");
        assert_eq!(single_node.check_listeners(None).unwrap(), []);
    }

    #[test]
    fn peers_need_tls_unless_insecure_is_set() {
        let peers = error(WILDCARD, &TLS).unwrap();
        assert!(
            peers.starts_with("peer_addr: 0.0.0.0:9761") && peers.contains("peer_tls_ca_file"),
            "{peers}"
        );
        assert_eq!(error(WILDCARD, &PEER_TLS), None);
        assert_eq!(error(WILDCARD, &[("insecure", "true")]), None);
    }
}
