//! Parsing of `host:port` addresses and `id=host:port` cluster member lists.
//!
//! Host names are resolved on each connection attempt rather than here, because their addresses may change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::ops::Deref;
use std::str::FromStr;

use serde::Deserialize;
use serde::de::{Deserializer, Error as _};
use thiserror::Error;

/// `HOST:PORT`, where the host is a name, an IPv4 address or a bracketed IPv6 address. The port is nonzero.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct HostPort(String);

/// The initial cluster members. Never empty; IDs are nonzero and addresses are unique.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialCluster(BTreeMap<u64, HostPort>);

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AddressError {
    #[error("{0:?} is not HOST:PORT (for example 127.0.0.1:9761, node1.internal:9761 or [::1]:9761)")]
    InvalidHostPort(String),
    #[error("{0:?} is missing a port; use {0}:PORT")]
    MissingPort(String),
    #[error("{0:?} is not ID=HOST:PORT with a positive ID (for example 1=127.0.0.1:9761)")]
    InvalidMember(String),
    #[error("no nodes listed; use a comma-separated list of ID=HOST:PORT")]
    Empty,
    #[error("duplicate node ID {0}")]
    DuplicateId(u64),
    #[error("duplicate address {0}; each node needs its own")]
    DuplicateAddress(HostPort),
}

const HOST_MAX_LEN: usize = 253;

impl HostPort {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn port(&self) -> &str {
        self.0.rsplit_once(':').map_or("", |(_, port)| port)
    }

    pub fn with_port(&self, port: u16) -> Self {
        let host = self.0.rsplit_once(':').map_or(self.as_str(), |(host, _)| host);
        Self(format!("{host}:{port}"))
    }
}

impl FromStr for HostPort {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let valid = text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && is_port(port));
        if valid {
            Ok(Self(text.to_owned()))
        } else if is_host(text) {
            Err(AddressError::MissingPort(text.to_owned()))
        } else {
            Err(AddressError::InvalidHostPort(text.to_owned()))
        }
    }
}

impl TryFrom<String> for HostPort {
    type Error = AddressError;

    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self(address.to_string())
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_host(host: &str) -> bool {
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(v6) => v6.parse::<Ipv6Addr>().is_ok(),
        None => {
            (1..=HOST_MAX_LEN).contains(&host.len())
                && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
        }
    }
}

fn is_port(port: &str) -> bool {
    port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0)
}

impl InitialCluster {
    pub fn new(members: impl IntoIterator<Item = (u64, HostPort)>) -> Result<Self, AddressError> {
        let mut by_id = BTreeMap::new();
        let mut addresses = BTreeSet::new();
        for (id, address) in members {
            if !addresses.insert(address.clone()) {
                return Err(AddressError::DuplicateAddress(address));
            }
            if by_id.insert(id, address).is_some() {
                return Err(AddressError::DuplicateId(id));
            }
        }
        if by_id.is_empty() { Err(AddressError::Empty) } else { Ok(Self(by_id)) }
    }
}

impl Deref for InitialCluster {
    type Target = BTreeMap<u64, HostPort>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl FromStr for InitialCluster {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let members = text.split(',').map(str::trim).filter(|member| !member.is_empty());
        Self::new(members.map(parse_member).collect::<Result<Vec<_>, _>>()?)
    }
}

/// Accepts the flag's string syntax, an array of `ID=HOST:PORT` strings, or a table from ID to address.
impl<'de> Deserialize<'de> for InitialCluster {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected ID=HOST:PORT,... or a table of ids and HOST:PORT")]
        enum RawInitialCluster {
            Text(String),
            List(Vec<String>),
            Table(BTreeMap<String, String>),
        }
        let parsed = match RawInitialCluster::deserialize(deserializer)? {
            RawInitialCluster::Text(text) => text.parse(),
            RawInitialCluster::List(members) => members.join(",").parse(),
            RawInitialCluster::Table(table) => table
                .iter()
                .map(|(id, address)| parse_member(&format!("{id}={address}")))
                .collect::<Result<Vec<_>, _>>()
                .and_then(Self::new),
        };
        parsed.map_err(D::Error::custom)
    }
}

impl fmt::Display for InitialCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (id, address)) in self.0.iter().enumerate() {
            let separator = if position == 0 { "" } else { "," };
            write!(f, "{separator}{id}={address}")?;
        }
        Ok(())
    }
}

fn parse_member(member: &str) -> Result<(u64, HostPort), AddressError> {
    let invalid_member = || AddressError::InvalidMember(member.to_owned());
    let (id, address) = member.split_once('=').ok_or_else(invalid_member)?;
    let id = id.trim().parse().ok().filter(|id| *id > 0).ok_or_else(invalid_member)?;
    Ok((id, address.trim().parse()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_host_and_port() {
        for valid in ["127.0.0.1:9761", "node-1.internal:1", "my_service:65535", "[::1]:9761"] {
            assert_eq!(valid.parse::<HostPort>().map(|a| a.to_string()), Ok(valid.to_owned()));
        }
        for host in ["host", "10.0.0.1", "[::1]"] {
            assert_eq!(host.parse::<HostPort>(), Err(AddressError::MissingPort(host.to_owned())));
        }
        let bad = [
            "",
            "host:",
            ":9761",
            "host:0",
            "host:65536",
            "host:+1",
            "host: 1",
            "::1:9761",
            "[::1:9761",
            "[host]:1",
            "http://host:1",
            "a b:1",
            "host:1/",
        ];
        for text in bad {
            assert_eq!(text.parse::<HostPort>(), Err(AddressError::InvalidHostPort(text.to_owned())));
        }
    }

    #[test]
    fn with_port_preserves_the_host() {
        let v6: HostPort = "[::1]:9761".parse().expect("valid address");
        assert_eq!(v6.with_port(80).as_str(), "[::1]:80");
    }

    #[test]
    fn initial_cluster_round_trips() {
        let text = "1=127.0.0.1:9761,2=node2:9762,10=[::1]:9763";
        let cluster: InitialCluster = text.parse().expect("valid cluster");
        assert_eq!(cluster.len(), 3);
        assert_eq!(cluster[&2].as_str(), "node2:9762");
        assert_eq!(cluster.to_string(), text);
        assert_eq!(" 10=[::1]:9763 , 2 = node2:9762,1=127.0.0.1:9761,".parse(), Ok(cluster));
    }

    #[test]
    fn rejects_duplicate_or_invalid_members() {
        assert_eq!("1=a:1,1=b:1".parse::<InitialCluster>(), Err(AddressError::DuplicateId(1)));
        let duplicate = AddressError::DuplicateAddress("a:1".parse().expect("valid address"));
        assert_eq!("1=a:1,2=a:1".parse::<InitialCluster>(), Err(duplicate));
        assert_eq!(" , ".parse::<InitialCluster>(), Err(AddressError::Empty));
        for text in ["a:1", "0=a:1", "x=a:1", "-1=a:1"] {
            assert_eq!(text.parse::<InitialCluster>(), Err(AddressError::InvalidMember(text.to_owned())));
        }
    }
}
