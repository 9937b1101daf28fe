//! The machine that `--host` names. Only health checks resolve its name. Registry writes use the address that a
//! check last reached, so that a DNS failure cannot prevent a status change or a deregistration.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, anyhow};
use rs_registry_support::port_check::check_port;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Clones share the last reached address.
#[derive(Debug, Clone)]
pub(crate) struct ServiceHost {
    /// A host name, or an IP address without brackets.
    name: String,
    reached_ip: Arc<Mutex<Option<IpAddr>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ServiceHostError {
    #[error("is neither a host name nor an IP address; omit any scheme, and pass the port with --port")]
    Malformed,
    #[error("is a wildcard address; use the address that callers connect to")]
    Wildcard,
}

impl FromStr for ServiceHost {
    type Err = ServiceHostError;

    fn from_str(text: &str) -> Result<Self, ServiceHostError> {
        let unbracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        let name = match unbracketed.parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() => return Err(ServiceHostError::Wildcard),
            Ok(ip) => ip.to_string(),
            Err(_) if text.strip_suffix('.').unwrap_or(text).split('.').all(is_label) => text.to_owned(),
            Err(_) => return Err(ServiceHostError::Malformed),
        };
        Ok(Self { name, reached_ip: Arc::default() })
    }
}

/// Allows underscores, which container names often have.
fn is_label(label: &str) -> bool {
    !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

impl ServiceHost {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn authority(&self, port: u16) -> String {
        match self.name.parse() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) => format!("{}:{port}", self.name),
        }
    }

    /// The address that last accepted a connection.
    pub(crate) fn reached_ip(&self) -> Option<IpAddr> {
        *self.reached_ip.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resolves the name, and succeeds if any address accepts a connection. The addresses share `time_limit`.
    pub(crate) async fn connect(&self, port: u16, time_limit: Duration) -> anyhow::Result<()> {
        let addrs: Vec<SocketAddr> = lookup_host(self.authority(port))
            .await
            .with_context(|| format!("cannot resolve {}", self.name))?
            .collect();
        self.connect_to_any(addrs, time_limit).await
    }

    async fn connect_to_any(&self, mut addrs: Vec<SocketAddr>, time_limit: Duration) -> anyhow::Result<()> {
        // Rotating DNS records must not change the registration. More callers can reach IPv4 than IPv6.
        let previous_ip = self.reached_ip();
        addrs.sort_by_key(|addr| (Some(addr.ip()) != previous_ip, addr.is_ipv6()));
        let attempt_timeout = time_limit / u32::try_from(addrs.len().max(1))?;
        let mut failure = anyhow!("{} resolved to no addresses", self.name);
        for addr in addrs {
            let attempt = timeout(attempt_timeout, check_port(addr)).await;
            match attempt.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(()) => {
                    *self.reached_ip.lock().unwrap_or_else(PoisonError::into_inner) = Some(addr.ip());
                    return Ok(());
                }
                Err(error) => {
                    failure = anyhow::Error::new(error).context(format!("cannot connect to {addr}"))
                }
            }
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_a_name_or_an_address() {
        for (text, authority) in [
            ("orders_db-1.example.", "orders_db-1.example.:80"),
            ("127.0.0.1", "127.0.0.1:80"),
            ("::1", "[::1]:80"),
            ("[::1]", "[::1]:80"),
        ] {
            assert_eq!(text.parse::<ServiceHost>().expect(text).authority(80), authority);
        }
        for text in ["", ".", "a..b", "db:5432", "http://db", "[db]", "a b", "0.0.0.0", "[::]"] {
            assert!(text.parse::<ServiceHost>().is_err(), "{text:?}");
        }
    }

    // Other systems have only one IPv4 loopback address.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn address_follows_the_records_but_not_their_order() {
        let listeners =
            ["127.0.0.1:0", "127.0.0.2:0"].map(|addr| std::net::TcpListener::bind(addr).expect("a port"));
        let [old, new] = listeners.each_ref().map(|listener| listener.local_addr().expect("an address"));
        let host: ServiceHost = "db".parse().expect("a name");
        for (records, passes, expected) in [
            (vec![old], true, old),
            (vec![new, old], true, old),
            (vec![new], true, new),
            (vec![], false, new),
        ] {
            assert_eq!(host.connect_to_any(records, Duration::from_secs(30)).await.is_ok(), passes);
            assert_eq!(host.reached_ip(), Some(expected.ip()));
        }
    }
}
