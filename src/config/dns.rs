//! DNS settings: the served domain and the mapping from networks to zones.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::Deserialize;
use thiserror::Error;

/// A lowercase domain without a trailing dot.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct DnsDomain(String);

/// Leaves space for subdomains within the 253-character limit on DNS names.
const MAX_DOMAIN_LEN: usize = 128;
const MAX_LABEL_LEN: usize = 63;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "invalid domain {0:?}: use dot-separated labels of a-z 0-9 - _, with at most {MAX_LABEL_LEN} characters \
     per label and {MAX_DOMAIN_LEN} in total (for example eureka.internal)"
)]
pub struct DnsDomainError(String);

impl DnsDomain {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for DnsDomain {
    type Err = DnsDomainError;

    fn from_str(text: &str) -> Result<Self, DnsDomainError> {
        let domain = text.trim().trim_start_matches("*.").trim_matches('.').to_ascii_lowercase();
        let is_label = |label: &str| {
            (1..=MAX_LABEL_LEN).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        if domain.len() <= MAX_DOMAIN_LEN && domain.split('.').all(is_label) {
            Ok(Self(domain))
        } else {
            Err(DnsDomainError(text.to_owned()))
        }
    }
}

impl TryFrom<String> for DnsDomain {
    type Error = DnsDomainError;

    fn try_from(text: String) -> Result<Self, DnsDomainError> {
        text.parse()
    }
}

impl fmt::Display for DnsDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Maps a network to an availability zone. A zone may have several networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneNetwork {
    pub zone: String,
    pub network: IpNetwork,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{0:?} is not ZONE=NETWORK (for example eu-west-1a=10.1.0.0/16); separate multiple entries with commas"
)]
pub struct ZoneNetworkError(String);

impl FromStr for ZoneNetwork {
    type Err = ZoneNetworkError;

    fn from_str(text: &str) -> Result<Self, ZoneNetworkError> {
        let malformed = || ZoneNetworkError(text.to_owned());
        let (zone, network) = text.split_once('=').ok_or_else(malformed)?;
        let network = network.trim().parse().map_err(|_| malformed())?;
        match zone.trim() {
            "" => Err(malformed()),
            zone => Ok(Self { zone: zone.to_owned(), network }),
        }
    }
}

/// A network in CIDR notation, or a single address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpNetwork(IpNet);

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid network {0:?}: use CIDR notation (172.17.0.0/16, ::1/128) or a single address")]
pub struct IpNetworkError(String);

impl IpNetwork {
    pub fn prefix_len(&self) -> u8 {
        self.0.prefix_len()
    }

    /// An IPv4-mapped address counts as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for IpNetwork {
    type Err = IpNetworkError;

    fn from_str(text: &str) -> Result<Self, IpNetworkError> {
        let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(Self).map_err(|_| IpNetworkError(text.to_owned()))
    }
}

/// Warns about what looks like a network's address, but stands for one host because it has no prefix length.
pub(crate) fn missing_prefix_warning(network: &str) -> Option<String> {
    let address: IpAddr = network.trim().parse().ok()?;
    let example_len = match address {
        IpAddr::V4(address) => match address.octets() {
            [0, 0, 0, 0] => 0,
            [_, 0, 0, 0] => 8,
            [_, _, 0, 0] => 16,
            [_, _, _, 0] => 24,
            _ => return None,
        },
        IpAddr::V6(address) if address.segments().ends_with(&[0; 4]) => 64,
        IpAddr::V6(_) => return None,
    };
    Some(format!(
        "{address} matches only that one address; for a network, add its prefix length, as in {address}/{example_len}"
    ))
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::required_flags;
    use crate::config::{Config, ConfigFlags};

    #[test]
    fn normalizes_and_validates_domains() {
        for text in ["eureka.internal", "Eureka.Internal.", " .eureka.internal", "*.eureka.internal"] {
            assert_eq!(text.parse(), Ok(DnsDomain("eureka.internal".to_owned())), "{text}");
        }
        for text in ["", ".", "a..b", "http://a", "a b", "ä.internal", &"a".repeat(64), &"a.".repeat(65)] {
            assert_eq!(text.parse::<DnsDomain>(), Err(DnsDomainError(text.to_owned())));
        }
    }

    #[test]
    fn dns_settings_accept_units_and_lists() {
        let flags = [
            ("dns_addr", "localhost:8600"),
            ("dns_ttl", "2m"),
            ("dns_zone_networks", "a=10.1.0.0/16, b = 10.2.0.0/16, a=::1"),
        ];
        let flags = ConfigFlags::from_pairs(required_flags().iter().chain(&flags).copied());
        let config = Config::load(&flags, None, []).expect("valid config");
        assert_eq!(config.dns_addr, Some("127.0.0.1:8600".parse().unwrap()));
        assert_eq!(config.dns_ttl, 120);
        let zones: Vec<&str> = config.dns_zone_networks.iter().map(|it| it.zone.as_str()).collect();
        assert_eq!(zones, ["a", "b", "a"]);
        for text in ["10.1.0.0/16", "=10.1.0.0/16", "a=10.1", "a"] {
            assert_eq!(text.parse::<ZoneNetwork>(), Err(ZoneNetworkError(text.to_owned())));
        }
    }

    #[test]
    fn contains_addresses_with_the_same_prefix() {
        for (network, inside, outside) in [
            ("127.0.0.0/8", "127.255.0.1", "128.0.0.1"),
            ("172.17.0.1/16", "172.17.255.255", "172.18.0.0"),
            ("10.1.2.3", "10.1.2.3", "10.1.2.2"),
            ("0.0.0.0/0", "255.1.1.1", "::1"),
            ("::1/128", "::1", "::2"),
            ("fe80::/10", "febf::1", "fec0::1"),
            ("127.0.0.0/8", "::ffff:127.0.0.1", "::7f00:1"),
        ] {
            let parsed: IpNetwork = network.parse().expect(network);
            assert!(parsed.contains(inside.parse().unwrap()), "{inside} in {network}");
            assert!(!parsed.contains(outside.parse().unwrap()), "{outside} in {network}");
        }
    }

    #[test]
    fn rejects_invalid_networks() {
        for text in ["", "docker0", "172.17.0.0/33", "::/129", "172.17/16", "10.0.0.0/", "10.0.0.0/-1"] {
            assert_eq!(text.parse::<IpNetwork>(), Err(IpNetworkError(text.to_owned())));
        }
    }
}
