//! Runs the startup checks for a configuration on this host without starting a node.

use std::sync::Arc;

use anyhow::Context;
use rs_registry_support::dir_lock::DirError;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::WallClock;
use rs_registry_support::tls;
use rs_registry_support::trace::Traces;
use tokio::task::JoinSet;

use super::listeners::{listen, listen_for_dns, peer_listen_addr};
use super::port_security;
use super::security::peer_tls;
use crate::auth::Authenticator;
use crate::config::Config;
use crate::outgoing::eureka_peers::EurekaPeers;
use crate::outgoing::webhooks::Webhooks;
use crate::storage::marker::{self, Marker, MarkerError};

#[derive(Debug)]
pub struct Preflight {
    /// Errors that would abort startup, plus expired certificates.
    pub problems: Vec<anyhow::Error>,
    /// Whether a node is already running on this data directory. If so, the ports were not checked.
    pub is_running: bool,
}

/// Runs all checks. Writes nothing, but briefly binds the ports.
pub async fn preflight(config: &Config) -> Preflight {
    let mut problems = Vec::new();
    let metrics = Arc::new(Metrics::with_traces(Traces::default()));
    // Dropped on return, before any watcher polls its files.
    let mut watchers = JoinSet::new();
    if let Some(files) = config.client_tls() {
        problems.extend(tls::load_client_tls(files, metrics.clone()).context("client TLS").err());
    }
    if let Some(file) = &config.auth_file {
        problems.extend(Authenticator::from_file(file.clone()).err());
    }
    problems.extend(peer_tls(config, &metrics, &mut watchers).err());
    // Expired certificates do not abort startup, but clients and peers reject them.
    let ended = tls::ended_certificates(&metrics, &WallClock::system());
    problems.extend(ended.into_iter().map(anyhow::Error::msg));
    problems.extend(EurekaPeers::new(&config.eureka_peer).err().map(anyhow::Error::from));
    let webhooks = Webhooks::new(&config.webhook, &config.cluster_name, &metrics);
    problems.extend(webhooks.err().map(anyhow::Error::from));
    let own = Marker::new(&config.cluster_name, config.node_id);
    let is_running = match marker::check_available(&config.data_dir, &own, config.formats) {
        Err(MarkerError::Dir(DirError::InUse { .. })) => true,
        looked => {
            problems.extend(looked.err().map(anyhow::Error::from));
            false
        }
    };
    match peer_listen_addr(config).await {
        Err(error) => problems.push(error),
        Ok(peer_addr) => {
            problems.extend(port_security::check_listen_addresses(config, peer_addr).err());
            if !is_running {
                // Hold both listeners, as a node does, to detect a port conflict between them.
                let http = listen(config.http_addr).await.context("http_addr");
                let peer = listen(peer_addr).await.context("peer_addr");
                problems.extend([http, peer].into_iter().filter_map(Result::err));
                problems.extend(listen_for_dns(config).await.err());
            }
        }
    }
    Preflight { problems, is_running }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::path::Path;
    use std::time::{Duration, SystemTime};

    use rs_registry_core::cluster::StorageFormats;
    use rs_registry_testkit::test_ca::Authority;

    use super::*;
    use crate::config::Flags;

    /// A configuration with ephemeral ports.
    fn config(data_dir: &Path, more: &[(&str, &str)]) -> Config {
        let base = [
            ("node_id", "1"),
            ("data_dir", data_dir.to_str().expect("UTF-8")),
            ("http_addr", "127.0.0.1:0"),
            ("peer_addr", "127.0.0.1:9761"),
            ("peer_listen_addr", "127.0.0.1:0"),
            ("initial_cluster", "1=127.0.0.1:9761"),
        ];
        let kept = base.iter().filter(|(key, _)| more.iter().all(|(other, _)| other != key));
        Config::load(&Flags::from_pairs(kept.chain(more).copied()), None, []).expect("valid config")
    }

    async fn problems(config: &Config) -> Vec<String> {
        preflight(config).await.problems.iter().map(|error| format!("{error:#}")).collect()
    }

    #[tokio::test]
    async fn a_node_that_could_start_leaves_no_trace() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("node");
        assert_eq!(problems(&config(&dir, &[])).await, Vec::<String>::new());
        assert!(!dir.exists());
    }

    #[tokio::test]
    async fn every_problem_has_the_error_of_a_start() {
        let dir = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = taken.local_addr().unwrap().to_string();
        std::fs::write(dir.path().join("letter.txt"), "mine").unwrap();
        let more = [
            ("http_addr", addr.as_str()),
            ("auth_file", "/no/such/auth.toml"),
            ("tls_cert_file", "/no/such/cert.pem"),
            ("tls_key_file", "/no/such/node.key"),
        ];
        let found = problems(&config(dir.path(), &more)).await;
        assert_eq!(found.len(), 4, "{found:#?}");
        for part in ["/no/such/cert.pem", "/no/such/auth.toml", "is not empty and has no MARKER", &addr] {
            assert!(found.iter().any(|problem| problem.contains(part)), "{part}: {found:#?}");
        }
    }

    #[tokio::test]
    async fn a_certificate_that_has_ended_is_a_problem() {
        let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new());
        let yesterday = SystemTime::now() - Duration::from_secs(24 * 3600);
        let issued = authority.issue_until("127.0.0.1", yesterday);
        let file = |name: &str, text: &str| {
            let file = dir.path().join(name);
            std::fs::write(&file, text).unwrap();
            file.display().to_string()
        };
        let (cert, key) = (file("cert.pem", &issued.cert), file("key.pem", &issued.key));
        let more = [("tls_cert_file", cert.as_str()), ("tls_key_file", key.as_str())];
        let found = problems(&config(&dir.path().join("node"), &more)).await;
        assert_eq!(found.len(), 1, "{found:#?}");
        assert!(found[0].contains("cert.pem expired on") && found[0].contains("replace it"), "{found:#?}");
    }

    #[tokio::test]
    async fn a_directory_that_cannot_be_created_is_a_problem() {
        let found = problems(&config(Path::new("/proc/node"), &[("auth_file", "/no/such/auth.toml")])).await;
        assert_eq!(found.len(), 2, "{found:#?}");
        assert!(
            found[0].contains("/no/such/auth.toml") && found[1].contains("cannot write to /proc"),
            "{found:#?}"
        );
    }

    #[tokio::test]
    async fn a_running_node_is_no_problem() {
        let dir = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = taken.local_addr().unwrap().to_string();
        let config = config(dir.path(), &[("http_addr", addr.as_str())]);
        let own = Marker::new(&config.cluster_name, config.node_id);
        let running = marker::claim(dir.path(), &own, StorageFormats::THIS).unwrap();
        let found = preflight(&config).await;
        assert!(found.is_running && found.problems.is_empty(), "{found:?}");
        drop(running);
        assert_eq!(preflight(&config).await.problems.len(), 1, "the port should be reported as in use");
    }
}
