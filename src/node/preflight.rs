//! Runs the startup checks for a configuration on this host without starting a node.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;

use anyhow::Context;
use rs_registry_support::dir_lock::DirError;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::{WallClock, blocking};
use rs_registry_support::tls;
use rs_registry_support::trace::Traces;

use super::initial_source::InitialSource;
use super::security::peer_tls;
use super::{dry_start, listen, listen_for_dns, listen_for_peers, peer_listen_addr, security, traces};
use crate::auth::Authenticator;
use crate::config::{Config, HostPort};
use crate::outgoing::eureka_peers::EurekaPeers;
use crate::outgoing::webhooks::Webhooks;
use crate::storage::marker::{self, Marker, MarkerError};

#[derive(Debug)]
pub struct PreflightReport {
    /// Errors that would abort startup, plus expired certificates.
    pub problems: Vec<anyhow::Error>,
    pub warnings: Vec<String>,
    /// Whether a node is already running on this data directory. If so, the ports were not checked.
    pub is_running: bool,
}

/// Loads the certificates, the auth file and the other files that the configuration names, as a starting node does.
/// Returns the errors, and those about certificates that clients or peers would reject.
pub fn check_files(config: &Config) -> Vec<anyhow::Error> {
    let mut problems = Vec::new();
    let metrics = Arc::new(Metrics::with_traces(Traces::default()));
    if let Some(files) = config.client_tls() {
        problems.extend(tls::load_client_tls(files, metrics.clone()).context("client TLS").err());
    }
    if let Some(file) = &config.auth_file {
        problems.extend(Authenticator::from_file(file.clone(), None).err());
    }
    problems.extend(peer_tls(config, &metrics).err());
    // Expired certificates do not abort startup, but clients and peers reject them.
    let expired = tls::expired_certificates(&metrics, &WallClock::system());
    if expired.is_empty() {
        // These name the other certificates that a reload would reject.
        problems.extend(metrics.warnings.all().into_iter().map(|warning| anyhow::Error::msg(warning.text)));
    }
    problems.extend(expired.into_iter().map(anyhow::Error::msg));
    problems.extend(EurekaPeers::new(&config.eureka_peer).err().map(anyhow::Error::from));
    let webhooks =
        Webhooks::new(&config.webhook, &config.cluster_name, config.expiry_policy(), None, &metrics);
    problems.extend(webhooks.err().map(anyhow::Error::from));
    problems
}

/// Runs all checks. Leaves the data directory unchanged, but briefly binds the ports.
pub async fn preflight(config: &Config) -> PreflightReport {
    let mut problems = check_files(config);
    problems.extend(traces(config).err());
    let expected_marker = Marker::new(&config.cluster_name, config.node_id);
    let availability = marker::check_available(&config.data_dir, &expected_marker, config.formats);
    let is_running = matches!(availability, Err(MarkerError::Dir(DirError::InUse { .. })));
    let data_check = match availability {
        Ok(()) => dry_start::check(config).await,
        Err(_) if is_running => InitialSource::check_record(config).await,
        Err(error) => Err(error.into()),
    };
    let warnings = data_check.unwrap_or_else(|error| {
        problems.push(error);
        Vec::new()
    });
    match peer_listen_addr(config).await {
        Err(error) => problems.push(error),
        Ok(peer_addr) => {
            problems.extend(security::check_listen_addresses(config, peer_addr).err());
            if !is_running {
                // Hold both listeners, as a node does, to detect a port conflict between them.
                let http = listen(config.http_addr).await.context("http_addr");
                let peer = listen_for_peers(peer_addr).await;
                problems.extend(http.err());
                problems.extend(peer.err());
                problems.extend(listen_for_dns(config).await.err());
            }
        }
    }
    PreflightReport { problems, warnings, is_running }
}

/// Logs a warning if members on other hosts cannot connect to this node.
pub(crate) async fn warn_if_unreachable(config: Config) {
    if let Ok(Some(warning)) = blocking(move || peer_reachability_warning(&config)).await {
        tracing::warn!("{warning}");
    }
}

/// Returns a warning, including the fix, if members on other hosts cannot connect to this node. Blocks on
/// DNS resolution.
pub fn peer_reachability_warning(config: &Config) -> Option<String> {
    warning(config, |address| {
        let resolved = address.as_str().to_socket_addrs();
        resolved.map(|addresses| addresses.map(|address| address.ip()).collect()).unwrap_or_default()
    })
}

fn warning(config: &Config, resolve: impl Fn(&HostPort) -> Vec<IpAddr>) -> Option<String> {
    if config.peer_listen_addr.is_some() {
        return None;
    }
    let own_addr = resolve(&config.peer_addr).first().copied().filter(IpAddr::is_loopback)?;
    // Assume that an unresolvable name is remote: local names are in /etc/hosts.
    let is_remote = |address: &HostPort| !resolve(address).iter().any(IpAddr::is_loopback);
    let mut others = config.initial_cluster.iter().filter(|(id, _)| **id != config.node_id);
    let (id, address) = others.find(|(_, address)| is_remote(address))?;
    let port = config.peer_addr.port();
    Some(format!(
        "peer_addr {} resolves to {own_addr} on this host, so node {id} at {address} cannot connect; set \
         peer_listen_addr, for example to 0.0.0.0:{port} (Debian and Ubuntu map the host name to 127.0.1.1 in \
         /etc/hosts)",
        config.peer_addr
    ))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::path::Path;
    use std::time::{Duration, SystemTime};

    use rs_registry_core::cluster::StorageFormatRange;
    use rs_registry_testkit::free_addr;
    use rs_registry_testkit::test_ca::TestCa;

    use super::*;
    use crate::config::ConfigFlags;

    /// A configuration with ephemeral ports.
    fn config(data_dir: &Path, overrides: &[(&str, &str)]) -> Config {
        let base = [
            ("node_id", "1"),
            ("data_dir", data_dir.to_str().expect("UTF-8")),
            ("http_addr", "127.0.0.1:0"),
            ("peer_addr", "127.0.0.1:9761"),
            ("peer_listen_addr", "127.0.0.1:0"),
            ("initial_cluster", "1=127.0.0.1:9761"),
        ];
        let defaults = base.iter().filter(|(key, _)| overrides.iter().all(|(other, _)| other != key));
        Config::load(&ConfigFlags::from_pairs(defaults.chain(overrides).copied()), None, [])
            .expect("valid config")
    }

    async fn problems(config: &Config) -> Vec<String> {
        preflight(config).await.problems.iter().map(|error| format!("{error:#}")).collect()
    }

    #[tokio::test]
    async fn successful_preflight_creates_no_files() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("node");
        assert_eq!(problems(&config(&dir, &[])).await, Vec::<String>::new());
        assert!(!dir.exists());
    }

    #[tokio::test]
    async fn reports_every_startup_error() {
        let dir = tempfile::tempdir().unwrap();
        let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = occupied.local_addr().unwrap().to_string();
        std::fs::write(dir.path().join("letter.txt"), "mine").unwrap();
        let overrides = [
            ("http_addr", addr.as_str()),
            ("auth_file", "/no/such/auth.toml"),
            ("tls_cert_file", "/no/such/cert.pem"),
            ("tls_key_file", "/no/such/node.key"),
            ("insecure", "true"),
        ];
        let reported = problems(&config(dir.path(), &overrides)).await;
        assert_eq!(reported.len(), 4, "{reported:#?}");
        for part in ["/no/such/cert.pem", "/no/such/auth.toml", "is not empty and has no MARKER", &addr] {
            assert!(reported.iter().any(|problem| problem.contains(part)), "{part}: {reported:#?}");
        }
    }

    #[tokio::test]
    async fn reports_server_on_the_wildcard_address() {
        let (dir, addr) = (tempfile::tempdir().unwrap(), free_addr());
        let _eureka = TcpListener::bind(("0.0.0.0", addr.port())).unwrap();
        let reported = problems(&config(dir.path(), &[("http_addr", &addr.to_string())])).await;
        assert_eq!(reported.len(), 1, "{reported:#?}");
        assert!(reported[0].starts_with(&format!("http_addr: cannot listen on {addr}")), "{reported:#?}");
    }

    #[tokio::test]
    async fn reports_expired_certificate() {
        let (dir, ca) = (tempfile::tempdir().unwrap(), TestCa::new());
        let yesterday = SystemTime::now() - Duration::from_secs(24 * 3600);
        let issued = ca.issue_until("127.0.0.1", yesterday);
        let file = |name: &str, text: &str| {
            let file = dir.path().join(name);
            std::fs::write(&file, text).unwrap();
            file.display().to_string()
        };
        let (cert, key) = (file("cert.pem", &issued.cert), file("key.pem", &issued.key));
        let overrides = [("tls_cert_file", cert.as_str()), ("tls_key_file", key.as_str())];
        let reported = problems(&config(&dir.path().join("node"), &overrides)).await;
        assert_eq!(reported.len(), 1, "{reported:#?}");
        assert!(
            reported[0].contains("cert.pem expired on") && reported[0].contains("replace it"),
            "{reported:#?}"
        );
    }

    #[tokio::test]
    async fn reports_uncreatable_data_dir() {
        // Not even root can create a file in these.
        let parent = if cfg!(target_os = "linux") { "/proc" } else { "/dev/null" };
        let data_dir = Path::new(parent).join("node");
        let overrides = [("auth_file", "/no/such/auth.toml"), ("insecure", "true")];
        let reported = problems(&config(&data_dir, &overrides)).await;
        assert_eq!(reported.len(), 2, "{reported:#?}");
        assert!(
            reported[0].contains("/no/such/auth.toml")
                && reported[1].contains(&format!("cannot write to {parent}")),
            "{reported:#?}"
        );
    }

    #[tokio::test]
    async fn skips_port_checks_if_the_node_is_running() {
        let dir = tempfile::tempdir().unwrap();
        let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = occupied.local_addr().unwrap().to_string();
        let config = config(dir.path(), &[("http_addr", addr.as_str())]);
        let expected_marker = Marker::new(&config.cluster_name, config.node_id);
        let running = marker::claim(dir.path(), &expected_marker, StorageFormatRange::SUPPORTED).unwrap();
        let reported = preflight(&config).await;
        assert!(reported.is_running && reported.problems.is_empty(), "{reported:?}");
        drop(running);
        assert_eq!(preflight(&config).await.problems.len(), 1, "the port should be reported as in use");
    }

    fn warning(own_addr: &str, members: &str, extra_flags: &[(&str, &str)]) -> Option<String> {
        let base = [
            ("node_id", "1"),
            ("data_dir", "/data"),
            ("http_addr", "127.0.0.1:8761"),
            ("peer_addr", own_addr),
            ("initial_cluster", members),
        ];
        let flags = ConfigFlags::from_pairs(base.iter().chain(extra_flags).copied());
        let config = Config::load(&flags, None, []).expect("valid config");
        super::warning(&config, |address| match address.as_str().rsplit_once(':').expect("has a port").0 {
            "node1" => vec!["127.0.1.1".parse().unwrap()],
            "node2" => vec!["10.0.0.2".parse().unwrap()],
            "unknown" => vec![],
            literal => vec![literal.parse().expect("valid address")],
        })
    }

    #[test]
    fn warns_if_peer_addr_resolves_to_loopback() {
        for other in ["node2", "unknown", "10.0.0.2"] {
            let text = warning("node1:9761", &format!("1=node1:9761,2={other}:9762"), &[]).expect("warning");
            for part in
                ["peer_addr node1:9761", "127.0.1.1", "node 2", other, "peer_listen_addr", "0.0.0.0:9761"]
            {
                assert!(text.contains(part), "{text} does not contain {part}");
            }
        }
        assert!(warning("127.0.0.1:9761", "1=127.0.0.1:9761,2=node2:9761", &[]).is_some());
    }

    #[test]
    fn no_warning_if_peers_can_connect() {
        assert_eq!(warning("node1:9761", "1=node1:9761", &[]), None);
        assert_eq!(warning("node1:9761", "1=node1:9761,2=127.0.0.1:9762", &[]), None);
        assert_eq!(warning("node2:9761", "1=node2:9761,2=10.0.0.3:9761", &[]), None);
        let listen_flag = [("peer_listen_addr", "0.0.0.0:9761")];
        assert_eq!(warning("node1:9761", "1=node1:9761,2=node2:9761", &listen_flag), None);
    }
}
