//! IP addresses of instances.

use std::net::IpAddr;

use prost::Message;

use super::encoded_instance::EncodedInstance;
use super::endpoint::scoped_ipv6;
use super::raw_fields::text_fields;
use super::summary::IP_ADDR_FIELD;
use crate::encoding::message;

/// The secure one first.
const HEALTH_CHECK_URL_FIELDS: [u32; 2] = [20, 19];
const PROBE_KEY: &str = "probe";

/// Parses an IP address leniently: ignores whitespace and brackets, and unwraps IPv4-mapped addresses.
pub fn parse_address(text: &str) -> Option<IpAddr> {
    let plain = text.trim().trim_start_matches('[').trim_end_matches(']');
    plain.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// An instance's address: `ipAddr`, falling back to `hostName` if that is an IP literal.
pub(super) fn ip_address(ip_addr: &str, host_name: &str) -> Option<IpAddr> {
    let specified = |text: &str| parse_address(text).filter(|address| !address.is_unspecified());
    specified(ip_addr).or_else(|| specified(host_name))
}

impl EncodedInstance {
    /// `ipAddr` as declared, and the plain port or else the secure one.
    pub fn ip_addr_and_port(&self) -> (String, Option<u16>) {
        let addresses = message::InstanceAddresses::decode(self.bytes()).unwrap_or_default();
        let port = usable_ports(&addresses).next();
        (addresses.ip_addr, port)
    }

    /// `ipAddr` without an IPv6 zone. Allocates nothing.
    pub fn probe_ip(&self) -> Option<IpAddr> {
        let [text] = text_fields(self.bytes(), [IP_ADDR_FIELD]);
        let text = text?;
        parse_address(text).or_else(|| scoped_ipv6(text).map(|address| address.to_canonical()))
    }

    /// Whether its metadata has `probe=http`.
    pub fn wants_health_check(&self) -> bool {
        // Few documents have the key, and searching for it is much cheaper than decoding.
        memchr::memmem::find(self.bytes(), PROBE_KEY.as_bytes()).is_some()
            && self
                .metadata()
                .any(|(key, value)| key == PROBE_KEY && value.trim().eq_ignore_ascii_case("http"))
    }

    /// As registered, the secure one first.
    pub fn health_check_urls(&self) -> impl Iterator<Item = &str> {
        let urls = text_fields(self.bytes(), HEALTH_CHECK_URL_FIELDS).into_iter().flatten();
        urls.map(str::trim).filter(|url| !url.is_empty())
    }

    pub fn probe_address(&self) -> Option<ProbeAddress> {
        let addresses = message::InstanceAddresses::decode(self.bytes()).ok()?;
        let ip_addr = self.probe_ip()?;
        let mut ports = usable_ports(&addresses);
        Some(ProbeAddress { ip_addr, ports: [ports.clone().last()?, ports.next()?] })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeAddress {
    pub ip_addr: IpAddr,
    /// The secure port, which Spring's callers prefer, and the plain one. They are equal if only one is enabled.
    pub ports: [u16; 2],
}

pub(super) fn usable_ports(
    addresses: &message::InstanceAddresses,
) -> impl Iterator<Item = u16> + Clone + use<> {
    let ports = [addresses.port, addresses.secure_port].into_iter().flatten().filter(|port| port.enabled);
    ports.filter_map(|port| u16::try_from(port.number).ok()).filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_leniently() {
        for (ip_addr, host_name, address) in [
            ("10.0.0.1", "a.example", Some("10.0.0.1")),
            (" 10.0.0.1 ", "", Some("10.0.0.1")),
            ("[fd00::1]", "", Some("fd00::1")),
            ("::ffff:10.0.0.1", "", Some("10.0.0.1")),
            ("", "10.0.0.1", Some("10.0.0.1")),
            ("0.0.0.0", "10.0.0.1", Some("10.0.0.1")),
            ("0.0.0.0", "a.example", None),
            ("a.example", "a.example", None),
        ] {
            let expected = address.map(|text| text.parse().expect("valid IP address"));
            assert_eq!(ip_address(ip_addr, host_name), expected, "{ip_addr} {host_name}");
        }
    }
}
