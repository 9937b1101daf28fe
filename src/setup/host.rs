//! Validates the host names on the command line of `init`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use rustls::pki_types::DnsName;

use super::CLIENT_PORT;
use super::members::RETIRED_DIR;
use super::operator::OPERATOR_DIR;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HostError {
    #[error("separate the hosts with spaces, not commas; --san adds a name to their certificates")]
    Comma,
    #[error("pass only the host, without a scheme or port; nodes use the ports 8761 and 9761")]
    Port,
    #[error("this is a path, not a host; choose the directory with --out")]
    Path,
    #[error("this name is reserved for another directory; use the host's fully qualified name")]
    Reserved,
    #[error("expected a host name in ASCII, such as node1.example.com, or the IP address of one machine")]
    Invalid,
}

/// The DNS name or IP address by which clients and peers reach a node. It also names the node's directory.
#[derive(Debug, Clone)]
pub(crate) struct HostName(String);

impl HostName {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }

    pub(crate) fn loopback_ip(&self) -> Option<IpAddr> {
        if self.0.eq_ignore_ascii_case("localhost") {
            return Some(Ipv4Addr::LOCALHOST.into());
        }
        self.ip().filter(IpAddr::is_loopback)
    }

    pub(super) fn with_port(&self, port: u16) -> String {
        self.ip().map_or_else(|| format!("{self}:{port}"), |ip| SocketAddr::new(ip, port).to_string())
    }

    pub(super) fn client_addr(&self) -> String {
        self.with_port(CLIENT_PORT)
    }
}

impl FromStr for HostName {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        // A shell completes a node's directory with a slash.
        let text = text.trim().trim_end_matches('/');
        if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return if ip.is_unspecified() { Err(HostError::Invalid) } else { Ok(Self(ip.to_string())) };
        }
        for (character, error) in [(',', HostError::Comma), (':', HostError::Port), ('/', HostError::Path)] {
            if text.contains(character) {
                return Err(error);
            }
        }
        let text = text.strip_suffix('.').unwrap_or(text);
        if [OPERATOR_DIR, RETIRED_DIR].iter().any(|name| name.eq_ignore_ascii_case(text)) {
            return Err(HostError::Reserved);
        }
        DnsName::try_from(text).map_err(|_| HostError::Invalid)?;
        Ok(Self(text.to_owned()))
    }
}

impl PartialEq for HostName {
    fn eq(&self, other: &Self) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A host name, an IP address, or a wildcard such as `*.example.com`.
pub(crate) fn parse_certificate_name(text: &str) -> Result<String, HostError> {
    let name = match text.trim().strip_prefix("*.") {
        Some(domain) => format!("*.{}", domain.parse::<HostName>()?),
        None => text.parse::<HostName>()?.0,
    };
    Ok(name.to_ascii_lowercase())
}

#[derive(Debug, Clone)]
pub(crate) struct NodeNames {
    pub host: HostName,
    /// The certificate's other names. `None` keeps those that it has.
    pub aliases: Option<Vec<String>>,
}

impl NodeNames {
    /// Parses `HOST,ALIAS,…`, the syntax of `certificates.sh`.
    pub(crate) fn parse_list(text: &str) -> Result<Self, HostError> {
        if text.split(',').any(|name| name.trim().is_empty()) {
            return Err(HostError::Comma);
        }
        let mut names = text.split(',');
        let host = names.next().unwrap_or_default().parse()?;
        let aliases = names.map(parse_certificate_name).collect::<Result<_, _>>()?;
        Ok(Self { host, aliases: Some(aliases) })
    }
}

impl From<HostName> for NodeNames {
    fn from(host: HostName) -> Self {
        Self { host, aliases: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_normalized_or_rejected_with_their_cause() {
        for (text, expected) in [
            (" node1/\r", Ok("node1:1")),
            ("a.example.com.", Ok("a.example.com:1")),
            ("[2001:DB8:0::1]", Ok("[2001:db8::1]:1")),
            ("node1,", Err(HostError::Comma)),
            ("node1:9761", Err(HostError::Port)),
            ("https://node1", Err(HostError::Port)),
            ("deploy/secrets", Err(HostError::Path)),
            ("Operator", Err(HostError::Reserved)),
            ("..", Err(HostError::Invalid)),
            ("10.0.0.256", Err(HostError::Invalid)),
            ("0.0.0.0", Err(HostError::Invalid)),
            ("*.example.com", Err(HostError::Invalid)),
            ("node1 node2", Err(HostError::Invalid)),
        ] {
            let address = text.parse::<HostName>().map(|host| host.with_port(1));
            assert_eq!(address, expected.map(str::to_owned), "{text:?}");
        }
    }
}
