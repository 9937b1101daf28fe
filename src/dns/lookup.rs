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
use rs_registry_core::view::{View, folded};

/// `_tcp` as normalized by `folded`, like every label in this module.
const TCP: &str = "-tcp";
const ZONE: &str = "zone-";
const TARGET: &str = "i-";

#[derive(Debug)]
pub enum Found<'v> {
    /// The `UP` instances of an application or VIP. May be empty.
    Service {
        endpoints: Vec<&'v Endpoint>,
        /// Set if the name is in one of the SRV forms.
        port: Option<ServicePort>,
    },
    /// The target of an SRV record.
    Target(IpAddr),
    /// The name has no records of its own, but has subdomains.
    Between,
    Unknown,
}

/// The port that a query selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServicePort {
    /// The port that clients use unless they request a specific one.
    Usual,
    Secure,
    Grpc,
}

impl ServicePort {
    /// Parses a normalized port label such as `_https`. Unknown labels select the default port, because its
    /// name varies (`_http`, `_web`).
    fn named(label: &str) -> Self {
        match label {
            "-https" => Self::Secure,
            "-grpc" => Self::Grpc,
            _ => Self::Usual,
        }
    }

    pub fn of(self, endpoint: &Endpoint) -> Option<u16> {
        match self {
            Self::Usual => endpoint.port,
            Self::Secure => endpoint.secure_port,
            Self::Grpc => endpoint.grpc_port,
        }
    }
}

/// Resolves a name from its labels, which must be normalized with `folded`.
pub fn find<'v>(view: &'v View, labels: &[String]) -> Found<'v> {
    let name = labels.join(".");
    if let Some(endpoints) = view.endpoints(&name) {
        return Found::Service { endpoints, port: None };
    }
    match labels {
        [] => return Found::Between,
        [service @ .., last] if last == TCP => return find_underscored(view, service),
        [service @ .., last] if last.starts_with(ZONE) => return find(view, service).in_zone(last),
        [port, protocol, service @ ..] if port.starts_with('-') && protocol == TCP => {
            return match view.endpoints(&service.join(".")) {
                Some(endpoints) => Found::Service { endpoints, port: Some(ServicePort::named(port)) },
                None => Found::Unknown,
            };
        }
        // `_tcp.orders`: the parent of the named-port records.
        [protocol, service @ ..] if protocol == TCP && view.endpoints(&service.join(".")).is_some() => {
            return Found::Between;
        }
        [label] if let Some(address) = address_of(label) => return Found::Target(address),
        _ => {}
    }
    if view.has_names_below(&name) { Found::Between } else { Found::Unknown }
}

/// Resolves the part before `._tcp`: a name such as `_orders`, or a suffix of one.
fn find_underscored<'v>(view: &'v View, labels: &[String]) -> Found<'v> {
    let written = labels.join(".");
    let name = written.strip_prefix('-').unwrap_or(&written);
    match view.endpoints(name) {
        Some(endpoints) => Found::Service { endpoints, port: Some(ServicePort::Usual) },
        None if labels.is_empty() || view.has_names_below(&written) => Found::Between,
        None => Found::Unknown,
    }
}

impl Found<'_> {
    /// Keeps only the instances in the zone that `label` names. `zone-a` matches both `a` and `zone-a`.
    fn in_zone(mut self, label: &str) -> Self {
        if let Found::Service { endpoints, .. } = &mut self {
            endpoints.retain(|endpoint| {
                let zone = endpoint.zone.as_deref().map(folded);
                zone.is_some_and(|zone| label == zone || label.strip_prefix(ZONE) == Some(&zone))
            });
        }
        self
    }
}

/// Builds the label of an instance's SRV target.
///
/// The label encodes the address, so a client with a cached SRV record can still resolve the target after the
/// instance has deregistered. It includes the port because HAProxy merges instances with the same target.
pub fn target_label(address: IpAddr, port: u16) -> String {
    match address {
        IpAddr::V4(address) => format!("{TARGET}{:08x}-{port:x}", address.to_bits()),
        IpAddr::V6(address) => format!("{TARGET}{:032x}-{port:x}", address.to_bits()),
    }
}

fn address_of(label: &str) -> Option<IpAddr> {
    let (address, port) = label.strip_prefix(TARGET)?.split_once('-')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let bits = u128::from_str_radix(address, 16).ok()?;
    let found = match address.len() {
        8 => Ipv4Addr::from_bits(bits as u32).into(),
        32 => Ipv6Addr::from_bits(bits).into(),
        _ => return None,
    };
    (target_label(found, port) == label).then_some(found)
}
