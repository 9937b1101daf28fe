//! Protects a node that relies on loopback alone from DNS rebinding.
//!
//! A web page can make its own name resolve to 127.0.0.1, and the browser then treats the node as the page's origin.
//! Such a request still carries that name as its `Host`. The filter therefore accepts only hosts that a stranger
//! cannot register in public DNS, and those that the operator chose.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_support::logging::DistinctLogThrottle;
use rs_registry_support::runtime::lock;
use rustix::system::uname;

use crate::config::Config;

/// Top-level domains that public DNS does not delegate. `internal` covers `host.docker.internal` and its
/// equivalents. `local` is absent, because any device on the network can claim such a name.
const LOCAL_DOMAINS: [&str; 3] = ["localhost", "localdomain", "internal"];
/// The limit of DNS. Longer names are truncated in messages.
const MAX_NAME_CHARS: usize = 253;
/// Minimum interval between log lines for the same address.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The page can read this message, so it must not list the accepted names.
#[derive(Debug, thiserror::Error)]
#[error(
    "host {name:?} is not allowed: a node on loopback without authentication accepts only local names, to prevent \
     DNS rebinding. Connect to localhost, set http_advertise to this host and its port, or set auth_file"
)]
pub(crate) struct ForeignHostError {
    name: String,
}

pub(crate) struct HostFilter {
    /// This machine's name, and the host of `http_advertise`.
    own_names: Vec<String>,
    log_throttle: Mutex<DistinctLogThrottle>,
}

impl HostFilter {
    /// Returns `None` if the node accepts any host.
    pub(crate) fn new(config: &Config) -> Option<Self> {
        if config.auth_file.is_some() || !config.http_addr.ip().to_canonical().is_loopback() {
            return None;
        }
        let mut own_names = vec![uname().nodename().to_string_lossy().into_owned()];
        own_names.extend(config.http_advertise.iter().map(|addr| host_name(addr.as_str()).to_owned()));
        Some(Self { own_names, log_throttle: Mutex::new(DistinctLogThrottle::new(LOG_INTERVAL)) })
    }

    /// Checks a `Host` header or an `:authority`. Allocates only for a rejection.
    pub(crate) fn check(&self, authority: &[u8], from: SocketAddr) -> Result<(), ForeignHostError> {
        let authority = String::from_utf8_lossy(authority);
        let is_ipv6 = authority.starts_with('[');
        let name = host_name(&authority);
        if is_ipv6 || is_local(name) || self.own_names.iter().any(|own| own.eq_ignore_ascii_case(name)) {
            return Ok(());
        }
        let error = ForeignHostError { name: name.chars().take(MAX_NAME_CHARS).collect() };
        // Many clients do not show the body of a response.
        if let Some(suppressed) = lock(&self.log_throttle).try_acquire(&from.ip().to_string()) {
            tracing::warn!(%from, %error, suppressed, "rejected a request for a foreign host");
        }
        Err(error)
    }
}

/// Removes the port, and the trailing dot of a fully qualified name.
fn host_name(authority: &str) -> &str {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    host.strip_suffix('.').unwrap_or(host)
}

fn is_local(name: &str) -> bool {
    let Some((_, domain)) = name.rsplit_once('.') else {
        // A single label, such as `localhost` or the name of a Compose service.
        return true;
    };
    name.parse::<Ipv4Addr>().is_ok() || LOCAL_DOMAINS.iter().any(|local| local.eq_ignore_ascii_case(domain))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn accepts_only_addresses_local_names_and_own_names() {
        let mut config = Config::single_node(Path::new("data"));
        config.http_advertise = Some("registry.example:443".parse().unwrap());
        let filter = HostFilter::new(&config).unwrap();
        let accepts = |authority: &[u8]| filter.check(authority, config.http_addr).is_ok();
        for authority in [
            "",
            "127.0.0.1:8761",
            "10.0.0.7",
            "[::1]",
            "[::ffff:127.0.0.1]:8761",
            "localhost.:8761",
            "eureka_1:8761",
            "peer1.LOCALHOST",
            "localhost.localdomain",
            "host.docker.internal:8761",
            "Registry.Example.:8761",
            uname().nodename().to_str().unwrap(),
        ] {
            assert!(accepts(authority.as_bytes()), "{authority}");
        }
        for authority in [
            "page.example",
            "page.example.:8761",
            "page.example..",
            "localhost.page.example",
            "page.notlocalhost",
            "127.0.0.1.page.example",
            "page.registry.example",
            "registry.example.com",
            "page.local",
        ] {
            assert!(!accepts(authority.as_bytes()), "{authority}");
        }
        assert!(!accepts(b"\xff.page.example"));
    }

    #[test]
    fn applies_only_on_loopback_without_an_auth_file() {
        for (http_addr, auth_file, is_filtered) in [
            ("127.0.1.1:8761", None, true),
            ("[::1]:8761", None, true),
            ("127.0.0.1:8761", Some("auth.toml"), false),
            ("[::]:8761", None, false),
            ("10.0.0.7:8761", None, false),
        ] {
            let mut config = Config::single_node(Path::new("data"));
            config.http_addr = http_addr.parse().unwrap();
            config.auth_file = auth_file.map(Into::into);
            assert_eq!(HostFilter::new(&config).is_some(), is_filtered, "{http_addr} {auth_file:?}");
        }
    }
}
