//! Resolves a name relative to the DNS domain:
//!
//! ```text
//! orders                         an application or VIP (may contain dots)
//! _orders._tcp                   the same, in RFC 2782 SRV form
//! _http._tcp.orders              the same, in Kubernetes form with a named port
//! orders.zone-a                  only the instances in zone a (also _orders._tcp.zone-a)
//! i-0a000001-1f90                the SRV target for the instance at 10.0.0.1:8080
//! ```

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use domain::base::Name;
use domain::base::name::NameBuilder;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rs_registry_core::registry::{Endpoint, Host};
use rs_registry_core::view::{View, normalized};

/// `_tcp` after `normalized`, like every label in this module.
const TCP_LABEL: &str = "-tcp";
const ZONE_PREFIX: &str = "zone-";
const TARGET_PREFIX: &str = "i-";

#[derive(Debug)]
pub(crate) enum LookupResult<'v> {
    /// The `UP` instances of an application or VIP. May be empty.
    Service {
        endpoints: Vec<&'v Endpoint>,
        /// Set if the name is in one of the SRV forms.
        port: Option<ServicePort>,
    },
    /// The target of an SRV record.
    SrvTarget(IpAddr),
    /// The name has no records of its own, but has subdomains.
    EmptyNonTerminal,
    NotFound,
}

/// The port that a query selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServicePort {
    /// The port that clients use unless they request a specific one.
    Default,
    Secure,
    Grpc,
}

impl ServicePort {
    /// Parses a normalized port label such as `_https`. Unknown labels select the default port, because its
    /// name varies (`_http`, `_web`).
    fn from_label(label: &str) -> Self {
        match label {
            "-https" => Self::Secure,
            "-grpc" => Self::Grpc,
            _ => Self::Default,
        }
    }

    pub(crate) fn select(self, endpoint: &Endpoint) -> Option<u16> {
        match self {
            Self::Default => endpoint.port,
            Self::Secure => endpoint.secure_port,
            Self::Grpc => endpoint.grpc_port,
        }
    }
}

/// Resolves a name from its labels, which must have passed through `normalized`.
pub(crate) fn resolve<'v>(view: &'v View, labels: &[String]) -> LookupResult<'v> {
    let name = labels.join(".");
    if let Some(endpoints) = view.endpoints(&name) {
        return LookupResult::Service { endpoints, port: None };
    }
    match labels {
        [] => return LookupResult::EmptyNonTerminal,
        [service @ .., last] if last == TCP_LABEL => return resolve_srv_name(view, service),
        [service @ .., last] if last.starts_with(ZONE_PREFIX) => {
            return resolve(view, service).filter_by_zone(last);
        }
        [port, protocol, service @ ..] if port.starts_with('-') && protocol == TCP_LABEL => {
            return match view.endpoints(&service.join(".")) {
                Some(endpoints) => {
                    LookupResult::Service { endpoints, port: Some(ServicePort::from_label(port)) }
                }
                None => LookupResult::NotFound,
            };
        }
        // `_tcp.orders`: the parent of the named-port records.
        [protocol, service @ ..] if protocol == TCP_LABEL && view.endpoints(&service.join(".")).is_some() => {
            return LookupResult::EmptyNonTerminal;
        }
        [label] => {
            if let Some(address) = parse_target_label(label) {
                return LookupResult::SrvTarget(address);
            }
        }
        _ => {}
    }
    if view.has_subdomains(&name) { LookupResult::EmptyNonTerminal } else { LookupResult::NotFound }
}

/// Resolves the part before `._tcp`: a name such as `_orders`, or a suffix of one.
fn resolve_srv_name<'v>(view: &'v View, labels: &[String]) -> LookupResult<'v> {
    let joined = labels.join(".");
    let name = joined.strip_prefix('-').unwrap_or(&joined);
    match view.endpoints(name) {
        Some(endpoints) => LookupResult::Service { endpoints, port: Some(ServicePort::Default) },
        None if labels.is_empty() || view.has_subdomains(&joined) => LookupResult::EmptyNonTerminal,
        None => LookupResult::NotFound,
    }
}

impl LookupResult<'_> {
    /// Keeps only the instances in the zone that `label` names. `zone-a` matches both `a` and `zone-a`.
    fn filter_by_zone(mut self, label: &str) -> Self {
        if let LookupResult::Service { endpoints, .. } = &mut self {
            endpoints.retain(|endpoint| {
                let zone = endpoint.zone.as_deref().map(normalized);
                zone.is_some_and(|zone| label == zone || label.strip_prefix(ZONE_PREFIX) == Some(&zone))
            });
        }
        self
    }
}

/// Builds the label of an instance's SRV target.
///
/// The label encodes the address, so a client with a cached SRV record can still resolve the target after the
/// instance has deregistered. It includes the port because HAProxy merges instances with the same target.
pub(crate) fn target_label(address: IpAddr, port: u16) -> String {
    match address {
        IpAddr::V4(address) => format!("{TARGET_PREFIX}{:08x}-{port:x}", address.to_bits()),
        IpAddr::V6(address) => format!("{TARGET_PREFIX}{:032x}-{port:x}", address.to_bits()),
    }
}

fn parse_target_label(label: &str) -> Option<IpAddr> {
    let (address, port) = label.strip_prefix(TARGET_PREFIX)?.split_once('-')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let bits = u128::from_str_radix(address, 16).ok()?;
    let parsed = match address.len() {
        8 => Ipv4Addr::from_bits(bits as u32).into(),
        32 => Ipv6Addr::from_bits(bits).into(),
        _ => return None,
    };
    (target_label(parsed, port) == label).then_some(parsed)
}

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
