//! IP addresses of instances, and the index that formats 5 and 6 need to replay their address takeover rule.

use std::collections::hash_map::Entry;
use std::net::{IpAddr, SocketAddr};

use foldhash::{HashMap, HashSet};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::encoded_instance::EncodedInstance;
use super::endpoint::scoped_ipv6;
use crate::encoding::message;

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
    /// The socket addresses that identify this instance. Excludes loopback, which is not unique across hosts.
    pub(super) fn socket_addrs(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        let addresses = message::InstanceAddresses::decode(self.bytes()).unwrap_or_default();
        let ip = ip_address(&addresses.ip_addr, &addresses.host_name);
        let ip = ip.filter(|ip| !ip.is_loopback() && !ip.is_multicast());
        let ports = usable_ports(&addresses);
        ip.into_iter().flat_map(move |ip| ports.clone().map(move |port| SocketAddr::new(ip, port)))
    }

    pub(super) fn host_name(&self) -> String {
        message::InstanceAddresses::decode(self.bytes()).unwrap_or_default().host_name
    }

    /// `ipAddr` as declared, and the plain port or else the secure one.
    pub fn ip_addr_and_port(&self) -> (String, Option<u16>) {
        let addresses = message::InstanceAddresses::decode(self.bytes()).unwrap_or_default();
        let port = usable_ports(&addresses).next();
        (addresses.ip_addr, port)
    }

    pub fn probe_address(&self) -> Option<ProbeAddress> {
        let addresses = message::InstanceAddresses::decode(self.bytes()).ok()?;
        let scoped = scoped_ipv6(&addresses.ip_addr).map(|address| address.to_canonical());
        let ip_addr = scoped.or_else(|| parse_address(&addresses.ip_addr))?;
        let mut ports = usable_ports(&addresses);
        Some(ProbeAddress { ip_addr, ports: [ports.clone().last()?, ports.next()?] })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeAddress {
    /// `ipAddr` without an IPv6 zone.
    pub ip_addr: IpAddr,
    /// The secure port, which Spring's callers prefer, and the plain one. They are equal if only one is enabled.
    pub ports: [u16; 2],
}

fn usable_ports(addresses: &message::InstanceAddresses) -> impl Iterator<Item = u16> + Clone + use<> {
    let ports = [addresses.port, addresses.secure_port].into_iter().flatten().filter(|port| port.enabled);
    ports.filter_map(|port| u16::try_from(port.number).ok()).filter(|port| *port > 0)
}

/// Above this many instances, an address counts as shared (such as a proxy's) and is exempt from takeover.
const MAX_TAKEOVER_CANDIDATES: usize = 8;

/// Indexes instances by socket address. Stores only hashes, because full addresses would double the memory of
/// each entry.
#[derive(Debug, Clone, Default)]
pub(super) struct AddressIndex {
    /// Never iterate over this: the order differs between nodes.
    by_hash: HashMap<u64, AddressSlots>,
    is_retired: bool,
}

#[derive(Debug, Clone)]
enum AddressSlots {
    One(usize),
    Many(Box<HashSet<usize>>),
}

impl AddressIndex {
    /// Frees the index and ignores later updates. The format is never lowered, so it is not needed again.
    pub(crate) fn retire(&mut self) {
        *self = Self { by_hash: HashMap::default(), is_retired: true };
    }

    pub(crate) fn reserve(&mut self, instances: usize) {
        if !self.is_retired {
            self.by_hash.reserve(instances);
        }
    }

    pub(crate) fn add(&mut self, instance: &EncodedInstance, slot: usize) {
        if self.is_retired {
            return;
        }
        for socket_addr in instance.socket_addrs() {
            match self.by_hash.entry(hash(socket_addr)) {
                Entry::Vacant(vacant) => drop(vacant.insert(AddressSlots::One(slot))),
                Entry::Occupied(mut occupied) => match occupied.get_mut() {
                    AddressSlots::Many(slots) => drop(slots.insert(slot)),
                    AddressSlots::One(first) => {
                        let both = HashSet::from_iter([*first, slot]);
                        *occupied.get_mut() = AddressSlots::Many(Box::new(both));
                    }
                },
            }
        }
    }

    pub(crate) fn replace(&mut self, old: &EncodedInstance, new: &EncodedInstance, slot: usize) {
        if !self.is_retired && !old.socket_addrs().eq(new.socket_addrs()) {
            self.remove(old, slot);
            self.add(new, slot);
        }
    }

    pub(crate) fn remove(&mut self, instance: &EncodedInstance, slot: usize) {
        if self.is_retired {
            return;
        }
        for socket_addr in instance.socket_addrs() {
            let Entry::Occupied(mut occupied) = self.by_hash.entry(hash(socket_addr)) else {
                continue;
            };
            let is_empty = match occupied.get_mut() {
                AddressSlots::One(only) => *only == slot,
                AddressSlots::Many(slots) => {
                    slots.remove(&slot);
                    slots.is_empty()
                }
            };
            if is_empty {
                occupied.remove();
            }
        }
    }

    /// The slots of instances that may use this address, in arbitrary order. Empty if the address is shared.
    pub(crate) fn takeover_candidates(&self, socket_addr: SocketAddr) -> Vec<usize> {
        match self.by_hash.get(&hash(socket_addr)) {
            None => Vec::new(),
            Some(AddressSlots::One(only)) => vec![*only],
            Some(AddressSlots::Many(slots)) if slots.len() <= MAX_TAKEOVER_CANDIDATES => {
                slots.iter().copied().collect()
            }
            Some(AddressSlots::Many(_)) => Vec::new(),
        }
    }
}

/// Must be deterministic, so that hash collisions and thus bucket sizes are the same on every node.
fn hash(socket_addr: SocketAddr) -> u64 {
    match socket_addr.ip() {
        IpAddr::V4(ip) => xxh3_64_with_seed(&ip.octets(), socket_addr.port().into()),
        IpAddr::V6(ip) => xxh3_64_with_seed(&ip.octets(), socket_addr.port().into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::arbitrary::{key_of, plain_instance};
    use crate::registry::{Instance, Port};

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

    #[test]
    fn socket_addrs_exclude_disabled_ports_and_loopback() {
        let on = |number| Port { number, enabled: true };
        let off = Port { number: 8080, enabled: false };
        for (ip_addr, port, secure_port, socket_addrs) in [
            ("10.0.0.1", on(80), on(443), &["10.0.0.1:80", "10.0.0.1:443"][..]),
            ("10.0.0.1", off, on(443), &["10.0.0.1:443"]),
            ("10.0.0.1", on(0), on(-1), &[]),
            ("127.0.0.1", on(80), off, &[]),
            ("::1", on(80), off, &[]),
            ("somewhere", on(80), off, &[]),
        ] {
            let plain = plain_instance(&key_of("APP", "a"));
            let instance = Instance { ip_addr: ip_addr.into(), port, secure_port, ..plain };
            let actual: Vec<String> = EncodedInstance::from(instance)
                .socket_addrs()
                .map(|socket_addr| socket_addr.to_string())
                .collect();
            assert_eq!(actual, socket_addrs, "{ip_addr}");
        }
    }
}
