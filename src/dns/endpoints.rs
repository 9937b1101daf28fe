//! Converts instances into DNS record data.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::str::FromStr;

use domain::base::Name;
use domain::base::name::NameBuilder;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rs_registry_core::registry::{Endpoint, Host};
use rs_registry_core::view::normalized;

use super::lookup::{ServicePort, target_label};

pub(crate) type OwnedName = Name<Vec<u8>>;

/// HAProxy divides the weights of SRV records by this.
const WEIGHT_SCALE: f64 = 256.0;

/// SRV record data, plus the target's IP address if known.
#[derive(Debug)]
pub(crate) struct SrvRecord {
    pub priority: u16,
    pub weight: u16,
    pub port: u16,
    pub target: OwnedName,
    pub address: Option<IpAddr>,
}

/// Returns the distinct addresses of one family, shuffled by `seed`.
pub(crate) fn addresses(
    endpoints: &[&Endpoint],
    matches_family: fn(&IpAddr) -> bool,
    seed: u64,
) -> Vec<IpAddr> {
    let addresses = endpoints.iter().filter_map(|endpoint| match endpoint.host {
        Host::Address(address) => Some(address).filter(matches_family),
        Host::Name(_) => None,
    });
    let mut addresses: Vec<IpAddr> = addresses.collect::<BTreeSet<_>>().into_iter().collect();
    addresses.shuffle(&mut SmallRng::seed_from_u64(seed));
    addresses
}

/// Returns the CNAME target if all instances share one host name and have no IP address. A CNAME must be the
/// only record for its name, so no other case qualifies.
pub(crate) fn cname_target(endpoints: &[&Endpoint]) -> Option<OwnedName> {
    let (first, others) = endpoints.split_first()?;
    match &first.host {
        Host::Name(name) if others.iter().all(|other| other.host == first.host) => parse_host_name(name),
        _ => None,
    }
}

/// Returns SRV records for the instances that expose `port`, shuffled by `seed`, with the client's zone
/// first.
pub(crate) fn srv_records(
    endpoints: &[&Endpoint],
    port: ServicePort,
    domain: &OwnedName,
    client_zone: Option<&str>,
    seed: u64,
) -> Vec<SrvRecord> {
    let client_zone = client_zone.map(normalized);
    let is_other_zone = |endpoint: &Endpoint| {
        client_zone.is_some() && endpoint.zone.as_deref().map(normalized) != client_zone
    };
    let to_record = |endpoint: &&Endpoint| {
        let port = port.select(endpoint)?;
        let (target, address) = match &endpoint.host {
            Host::Address(address) => (subdomain(&target_label(*address, port), domain)?, Some(*address)),
            Host::Name(name) => (parse_host_name(name)?, None),
        };
        Some(SrvRecord {
            priority: u16::from(is_other_zone(endpoint)),
            weight: weight(endpoint.weight),
            port,
            target,
            address,
        })
    };
    let mut srv_records: Vec<SrvRecord> = endpoints.iter().filter_map(to_record).collect();
    // A crashed instance may still be registered next to its replacement, and records must be unique.
    srv_records.sort_by(|one, other| (&one.target, one.port).cmp(&(&other.target, other.port)));
    srv_records.dedup_by(|one, other| (&one.target, one.port) == (&other.target, other.port));
    srv_records.shuffle(&mut SmallRng::seed_from_u64(seed));
    srv_records.sort_by_key(|to_record| to_record.priority);
    srv_records
}

/// Scales a weight for SRV. Never returns 0, which would stop all traffic to the instance.
fn weight(weight: f64) -> u16 {
    // The cast saturates at `u16::MAX`.
    ((weight * WEIGHT_SCALE).round() as u16).max(1)
}

/// Returns `None` if `name` is not a valid DNS host name.
fn parse_host_name(name: &str) -> Option<OwnedName> {
    OwnedName::from_str(name.trim()).ok().filter(|name| !name.is_root())
}

/// Prepends `label` to `domain`. Returns `None` if the result is too long.
pub(crate) fn subdomain(label: &str, domain: &OwnedName) -> Option<OwnedName> {
    let mut name = NameBuilder::new_vec();
    name.append_label(label.as_bytes()).ok()?;
    name.append_origin(domain).ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn weights_are_scaled_for_haproxy() {
        for (weight, scaled) in [(1.0, 256), (3.0, 768), (0.5, 128), (0.0001, 1), (300.0, u16::MAX)] {
            assert_eq!(super::weight(weight), scaled, "{weight}");
        }
    }
}
