//! IP networks in CIDR notation, such as `172.17.0.0/16`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use thiserror::Error;

/// An IP network: all addresses that share the first `prefix_len` bits of `address`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpNetwork {
    address: IpAddr,
    prefix_len: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid network {0:?}: use CIDR notation (172.17.0.0/16, ::1/128) or a single address")]
pub struct IpNetworkError(String);

impl IpNetwork {
    pub fn prefix_len(&self) -> u32 {
        self.prefix_len
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let common_prefix_len = match (self.address, address.to_canonical()) {
            (IpAddr::V4(network), IpAddr::V4(other)) => (network.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(network), IpAddr::V6(other)) => (network.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_prefix_len >= self.prefix_len
    }
}

impl FromStr for IpNetwork {
    type Err = IpNetworkError;

    fn from_str(text: &str) -> Result<Self, IpNetworkError> {
        let malformed = || IpNetworkError(text.to_owned());
        let (address, prefix_len) = match text.split_once('/') {
            Some((address, prefix_len)) => (address, Some(prefix_len)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| malformed())?;
        let max_prefix_len = if address.is_ipv4() { 32 } else { 128 };
        let prefix_len = prefix_len.map_or(Ok(max_prefix_len), str::parse).map_err(|_| malformed())?;
        if prefix_len > max_prefix_len { Err(malformed()) } else { Ok(Self { address, prefix_len }) }
    }
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix_len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
