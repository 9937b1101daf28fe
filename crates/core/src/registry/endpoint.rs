//! Derives an instance's address, ports and weight. DNS, xDS, Prometheus service discovery and instance
//! warnings all use this one definition.

use std::net::{IpAddr, Ipv6Addr};

use super::address::ip_address;
use super::summary::InstanceSummary;

/// The metadata keys under which grpc-spring publishes the gRPC port.
const GRPC_PORT_KEYS: [&str; 2] = ["gRPC_port", "gRPC.port"];

#[derive(Debug, Clone, PartialEq)]
pub struct Endpoint {
    pub host: Host,
    /// The plain port, falling back to the secure port; `None` if neither is enabled.
    pub port: Option<u16>,
    /// Whether `port` is the secure port.
    pub is_secure: bool,
    pub secure_port: Option<u16>,
    pub grpc_port: Option<u16>,
    pub region: Option<Box<str>>,
    pub zone: Option<Box<str>>,
    /// Relative load-balancing weight. An endpoint with weight 0 receives no traffic.
    pub weight: f64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    Address(IpAddr),
    /// A host name, used if the instance declares no IP address.
    Name(Box<str>),
}

impl InstanceSummary<'_> {
    /// The address of [`Endpoint::host`], if it is not a name.
    pub fn ip(&self) -> Option<IpAddr> {
        // A link-local address is only usable on its own link, so the host name takes precedence over it.
        let ip_addr = scoped_ipv6(self.ip_addr).filter(|address| !address.is_unicast_link_local());
        match ip_addr.filter(|address| !address.is_unspecified()) {
            Some(address) => Some(address.to_canonical()),
            None => ip_address(self.ip_addr, self.host_name)
                .or_else(|| scoped_ipv6(self.host_name).map(|address| address.to_canonical())),
        }
    }

    /// See [`Endpoint::port`].
    pub fn usable_port(&self) -> Option<u16> {
        self.port.and_then(port).or_else(|| self.secure_port.and_then(port))
    }

    pub fn endpoint(&self) -> Endpoint {
        let (plain, secure) = (self.port.and_then(port), self.secure_port.and_then(port));
        Endpoint {
            host: self.ip().map_or_else(|| Host::Name(self.host_name.trim().into()), Host::Address),
            port: self.usable_port(),
            is_secure: plain.is_none() && secure.is_some(),
            secure_port: secure,
            grpc_port: GRPC_PORT_KEYS.iter().find_map(|name| port(self.metadata_value(name)?.parse().ok()?)),
            region: self.metadata_value("region").map(Box::from),
            zone: self.zone.map(Box::from),
            weight: self.metadata_value("weight").and_then(weight).unwrap_or(1.0),
        }
    }
}

/// Parses an IPv6 address with a zone, as Java formats it: `2001:db8::7%eth0`. The zone is dropped, because
/// it names an interface of the instance's own host. Returns `None` if there is no zone.
pub fn scoped_ipv6(text: &str) -> Option<Ipv6Addr> {
    let (address, _zone) = text.trim().trim_start_matches('[').split_once('%')?;
    address.parse().ok()
}

fn port(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port > 0)
}

/// Parses a weight, which must be finite and non-negative.
fn weight(text: &str) -> Option<f64> {
    text.parse::<f64>().ok().filter(|weight| weight.is_finite() && *weight >= 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::arbitrary::{key_of, plain_instance};
    use crate::registry::{DataCenter, EncodedInstance, Instance, Metadata, Port};

    fn endpoint(change: impl FnOnce(&mut Instance)) -> Endpoint {
        let mut instance = plain_instance(&key_of("ORDERS", "a"));
        instance.metadata = Metadata::default();
        change(&mut instance);
        EncodedInstance::from(instance).summary().endpoint()
    }

    #[test]
    fn first_enabled_port_is_used() {
        let (on, off) = (|number| Port { number, enabled: true }, |number| Port { number, enabled: false });
        for (port, secure_port, expected) in [
            (on(80), on(443), (Some(80), false)),
            (off(80), on(443), (Some(443), true)),
            (on(0), on(443), (Some(443), true)),
            (on(70_000), off(443), (None, false)),
            (off(80), off(443), (None, false)),
        ] {
            let actual = endpoint(|instance| (instance.port, instance.secure_port) = (port, secure_port));
            assert_eq!((actual.port, actual.is_secure), expected, "{port:?} {secure_port:?}");
        }
    }

    #[test]
    fn metadata_is_parsed_leniently() {
        for (weight, expected) in [
            ("2", 2.0),
            (" 0.1 ", 0.1),
            ("0", 0.0),
            ("", 1.0),
            ("-1", 1.0),
            ("much", 1.0),
            ("NaN", 1.0),
            ("inf", 1.0),
        ] {
            let actual = endpoint(|instance| instance.metadata = Metadata::from_pairs([("weight", weight)]));
            assert_eq!(actual.weight.to_bits(), f64::to_bits(expected), "{weight}");
        }
        for (name, value, port) in
            [("gRPC_port", " 9090 ", Some(9090)), ("gRPC.port", "9090", Some(9090)), ("gRPC_port", "0", None)]
        {
            let actual = endpoint(|instance| instance.metadata = Metadata::from_pairs([(name, value)]));
            assert_eq!(actual.grpc_port, port, "{name} {value}");
        }
        let amazon = Metadata::from_pairs([("availability-zone", "eu-1a")]);
        let in_zone = |zone: &str| {
            endpoint(|instance| {
                instance.data_center = DataCenter::Amazon(amazon.clone());
                instance.metadata = Metadata::from_pairs([("zone", zone)]);
            })
        };
        assert_eq!(in_zone(" b ").zone.as_deref(), Some("b"));
        assert_eq!(in_zone(" ").zone.as_deref(), Some("eu-1a"), "a blank zone falls back to the AWS zone");
    }

    #[test]
    fn host_name_is_used_only_without_an_ip_address() {
        let host = |ip_addr: &str, host_name: &str| {
            endpoint(|instance| (instance.ip_addr, instance.host_name) = (ip_addr.into(), host_name.into()))
                .host
        };
        assert_eq!(
            host("[fd00::1]", "a.example"),
            Host::Address("fd00::1".parse().expect("valid IP address"))
        );
        assert_eq!(host("a", " a.example "), Host::Name("a.example".into()));
    }

    #[test]
    fn ipv6_zones_are_dropped() {
        let address = |text: &str| Host::Address(text.parse().expect("valid IP address"));
        for (ip_addr, host_name, expected) in [
            ("2001:db8::7%eth0", "a.example", address("2001:db8::7")),
            ("2001:db8:0:0:0:0:0:7%2", "2001:db8:0:0:0:0:0:7%2", address("2001:db8::7")),
            (" [2001:db8::7%25eth0] ", "a.example", address("2001:db8::7")),
            ("", "2001:db8::7%eth0", address("2001:db8::7")),
            ("fe80::1%eth0", "fe80::1%eth0", address("fe80::1")),
            ("fe80::1%eth0", "10.0.0.1", address("10.0.0.1")),
            ("fe80::1%eth0", "a.example", Host::Name("a.example".into())),
            ("::%0", "a.example", Host::Name("a.example".into())),
            ("10.0.0.1%eth0", "a.example", Host::Name("a.example".into())),
        ] {
            let actual = endpoint(|instance| {
                (instance.ip_addr, instance.host_name) = (ip_addr.into(), host_name.into())
            });
            assert_eq!(actual.host, expected, "{ip_addr} {host_name}");
        }
    }
}
