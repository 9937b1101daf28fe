//! Resolves a name relative to the DNS domain:
//!
//! ```text
//! orders                         an application or VIP (may contain dots)
//! _orders._tcp                   the same, in RFC 2782 SRV form
//! _http._tcp.orders              the same, in Kubernetes form with a named port
//! orders.zone-a                  only the instances in zone a (also _orders._tcp.zone-a)
//! i-0a000001-1f90                the SRV target for the instance at 10.0.0.1:8080
//! ```

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rs_registry_core::registry::Endpoint;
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
        [label] if let Some(address) = parse_target_label(label) => return LookupResult::SrvTarget(address),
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
