//! The networks in which a node may probe instances whose heartbeats come from another address.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use thiserror::Error;

use super::{CommaList, IpNetwork};

const PRIVATE: &str = "private";
const NONE: &str = "none";

/// The clouds' metadata services that are not link-local.
const METADATA_ADDRESSES: [IpAddr; 10] = [
    // Akamai
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1)),
    // Alibaba Cloud
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x100, 0, 0, 0, 0, 0x100, 0x200)),
    // AWS: EC2, and EKS Pod Identity
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    // Azure
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    // Google Cloud
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    // Oracle Cloud
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe)),
    // Scaleway
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42)),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeNetwork {
    /// The ranges of RFC 1918 and RFC 4193.
    Private,
    Range(IpNetwork),
    /// Turns probes off, whatever else is listed.
    None,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "invalid network {0:?}: use CIDR notation (10.0.0.0/8, fd00::/8), a single address, \"private\" or \"none\""
)]
pub struct ProbeNetworkError(String);

impl ProbeNetwork {
    fn contains(self, address: IpAddr) -> bool {
        match (self, address) {
            (Self::Private, IpAddr::V4(address)) => address.is_private(),
            (Self::Private, IpAddr::V6(address)) => address.is_unique_local(),
            (Self::Range(network), _) => network.contains(address),
            (Self::None, _) => false,
        }
    }
}

impl CommaList<ProbeNetwork> {
    pub fn enables_probes(&self) -> bool {
        !self.contains(&ProbeNetwork::None)
    }

    pub fn permits(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.iter().any(|network| network.contains(address)) && is_probeable(address)
    }
}

/// False for the addresses that are never probed: they reach a cloud's metadata service, many hosts, or this one.
pub fn is_probeable(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_unicast = match address {
        // Linux treats all of 0.0.0.0/8 as "this network".
        IpAddr::V4(address) => {
            !address.is_link_local() && !address.is_broadcast() && address.octets()[0] != 0
        }
        IpAddr::V6(address) => !address.is_unicast_link_local() && !address.is_unspecified(),
    };
    is_unicast && !address.is_multicast() && !METADATA_ADDRESSES.contains(&address)
}

impl FromStr for ProbeNetwork {
    type Err = ProbeNetworkError;

    fn from_str(text: &str) -> Result<Self, ProbeNetworkError> {
        if text.eq_ignore_ascii_case(PRIVATE) {
            return Ok(Self::Private);
        }
        if text.eq_ignore_ascii_case(NONE) {
            return Ok(Self::None);
        }
        text.parse().map(Self::Range).map_err(|_| ProbeNetworkError(text.to_owned()))
    }
}

impl fmt::Display for ProbeNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => f.write_str(PRIVATE),
            Self::Range(network) => network.fmt(f),
            Self::None => f.write_str(NONE),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permitted<'a>(networks: &str, addresses: &'a str) -> Vec<&'a str> {
        let networks: CommaList<ProbeNetwork> = networks.parse().unwrap();
        addresses.split(' ').filter(|address| networks.permits(address.parse().unwrap())).collect()
    }

    #[test]
    fn private_stands_for_the_private_ranges_only() {
        let private = "10.1.2.3 172.16.0.1 172.31.255.254 192.168.0.1 fd12::1 ::ffff:10.0.0.1";
        assert_eq!(permitted(" Private ", private).join(" "), private);
        let others = "127.0.0.1 ::1 172.32.0.1 100.64.0.1 192.0.2.1 2001:db8::1 ::ffff:127.0.0.1 ::10.0.0.1";
        assert_eq!(permitted("private", others), [""; 0]);
        assert_eq!(permitted("private, 100.64.0.0/10", others), ["100.64.0.1"]);
        assert_eq!(permitted("", private), [""; 0]);
    }

    #[test]
    fn special_addresses_are_never_permitted() {
        let special = "169.254.1.1 ::ffff:169.254.1.1 fe80::1 224.0.0.1 ff02::1 0.0.0.0 0.1.2.3 :: ::ffff:0.0.0.0 255.255.255.255";
        assert_eq!(permitted("0.0.0.0/0,::/0,169.254.0.0/16", special), [""; 0]);
    }

    #[test]
    fn metadata_addresses_are_never_permitted() {
        let metadata = "169.254.169.254 fd00:ec2::254 fd00:ec2::23 fd20:ce::254 fd00:c1::a9fe:a9fe fd00:42::42 \
                        fd00:a9fe:a9fe::1 fd00:100::100:200 100.100.100.200 ::ffff:100.100.100.200 168.63.129.16 \
                        192.0.0.192";
        for networks in ["private", "0.0.0.0/0,::/0", &metadata.replace(' ', ",")] {
            assert_eq!(permitted(networks, metadata), [""; 0], "{networks}");
        }
        let neighbors = "fd00:ec3::254 fd00:42::43 100.100.100.201";
        assert_eq!(permitted("private,100.64.0.0/10", neighbors).join(" "), neighbors);
    }

    #[test]
    fn only_none_turns_probes_off() {
        for (list, expected) in [("", true), ("private", true), ("None", false), ("private,none", false)] {
            assert_eq!(list.parse::<CommaList<ProbeNetwork>>().unwrap().enables_probes(), expected, "{list}");
        }
    }

    #[test]
    fn error_names_the_forms() {
        let error = "10.0.0/8".parse::<ProbeNetwork>().unwrap_err().to_string();
        assert!(error.contains("\"10.0.0/8\"") && error.contains("\"private\""), "{error}");
    }
}
