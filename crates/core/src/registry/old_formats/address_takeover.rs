//! The rule of formats 5 and 6 that the newest instance at a socket address owns it, and the index that it needs.

use std::collections::hash_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::encoding::message;
use crate::registry::address::{ip_address, usable_ports};
use crate::registry::{Change, ChangeCause, EncodedInstance, InstanceKey, Registration, Registry};

impl Registry {
    /// Flags the previous holder of the address.
    pub(in crate::registry) fn take_over_address(
        &mut self,
        key: &InstanceKey,
        new: &Registration,
        existing: Option<&Registration>,
        changes: &mut Vec<Change>,
    ) {
        let already_owned = existing.is_some_and(|existing| {
            !existing.lost_address && existing.instance.socket_addrs().eq(new.instance.socket_addrs())
        });
        if already_owned {
            return;
        }
        for socket_addr in new.instance.socket_addrs() {
            let holders = self.instances.takeover_candidates(socket_addr).into_iter();
            let mut holders =
                holders.filter(|(other, entry)| other != key && !entry.registration.lost_address);
            // If two instances are still renewing at this address, it is shared, for example by a proxy.
            let (Some((other, entry)), None) = (holders.next(), holders.next()) else {
                continue;
            };
            if !entry.registration.is_same_process(new, self.now_ms) {
                let other = other.clone();
                drop(holders);
                self.mark_address_lost(&other, changes);
            }
        }
    }

    /// Flags an instance whose address was taken over. This does not renew the lease or change its document.
    fn mark_address_lost(&mut self, key: &InstanceKey, changes: &mut Vec<Change>) {
        let Registry { instances, hash, .. } = self;
        let Some(entry) = instances.get_mut(key) else {
            return;
        };
        hash.remove(entry.hash());
        let previous = entry.registration.clone();
        Arc::make_mut(&mut entry.registration).lost_address = true;
        hash.add(entry.hash());
        let registration = entry.registration.clone();
        let cause = ChangeCause::AddressLost;
        changes.push(Change::Put { key: key.clone(), registration, previous: Some(previous), cause });
    }
}

impl Registration {
    /// Whether `self` and `new` come from the same process, which may register several names on one port.
    fn is_same_process(&self, new: &Registration, now_ms: i64) -> bool {
        /// A process registers all of its names within this window; a replacement process takes longer to
        /// start.
        const SAME_PROCESS_WINDOW_MS: i64 = 10_000;
        now_ms.saturating_sub(self.lease.registered_ms) < SAME_PROCESS_WINDOW_MS
            && self.instance.host_name() == new.instance.host_name()
    }
}

impl EncodedInstance {
    /// The socket addresses that identify this instance. Excludes loopback, which is not unique across hosts.
    pub(in crate::registry) fn socket_addrs(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        let addresses = message::InstanceAddresses::decode(self.bytes()).unwrap_or_default();
        let ip = ip_address(&addresses.ip_addr, &addresses.host_name);
        let ip = ip.filter(|ip| !ip.is_loopback() && !ip.is_multicast());
        let ports = usable_ports(&addresses);
        ip.into_iter().flat_map(move |ip| ports.clone().map(move |port| SocketAddr::new(ip, port)))
    }

    fn host_name(&self) -> String {
        message::InstanceAddresses::decode(self.bytes()).unwrap_or_default().host_name
    }
}

/// Above this many instances, an address counts as shared (such as a proxy's) and is exempt from takeover.
const MAX_TAKEOVER_CANDIDATES: usize = 8;

/// Indexes instances by socket address. Stores only hashes, because full addresses would double the memory of
/// each entry.
#[derive(Debug, Clone, Default)]
pub(in crate::registry) struct AddressIndex {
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
