//! Client settings that Eureka accepts but that are almost certainly mistakes. They are only reported: the registration is
//! accepted and served unchanged.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use super::instance::{Instance, Port};
use super::lease::LeaseTerms;
use super::summary::InstanceSummary;

/// A mistake in a single registration. `Display` describes it, and [`Self::advice`] says how to fix it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Misconfiguration {
    IntervalTooLong(LeaseTerms),
    /// An enabled port is outside 1 to 65535. Like Eureka, the JSON decoder reads `"${PORT}"` and `""` as 0.
    InvalidPort {
        field: &'static str,
        number: i32,
    },
}

impl Misconfiguration {
    pub fn of(instance: &Instance) -> impl Iterator<Item = Self> + use<> {
        let enabled = |port: Port| port.enabled.then_some(port.number);
        Self::find(instance.lease_terms(), enabled(instance.port), enabled(instance.secure_port))
    }

    /// Like [`Self::of`], but avoids decoding the whole document.
    pub fn from_instance_summary(summary: &InstanceSummary<'_>) -> impl Iterator<Item = Self> + use<> {
        let terms = LeaseTerms::from_secs(summary.renewal_interval_secs, summary.duration_secs);
        Self::find(terms, summary.port, summary.secure_port)
    }

    fn find(terms: LeaseTerms, port: Option<i32>, secure_port: Option<i32>) -> impl Iterator<Item = Self> {
        let invalid_ports =
            [("port", port), ("securePort", secure_port)].into_iter().filter_map(|(field, number)| {
                number
                    .filter(|number| !(1..=65_535).contains(number))
                    .map(|number| Self::InvalidPort { field, number })
            });
        invalid_ports.chain(terms.is_interval_too_long().then_some(Self::IntervalTooLong(terms)))
    }

    pub fn advice(self) -> &'static str {
        match self {
            Self::IntervalTooLong(_) => {
                "Set the lease duration (eureka.instance.lease-expiration-duration-in-seconds) to three times the \
                 renewal interval."
            }
            Self::InvalidPort { .. } => "Configure the client with a port from 1 to 65535.",
        }
    }
}

impl fmt::Display for Misconfiguration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::IntervalTooLong(terms) => {
                let (interval, duration) = (terms.interval_ms / 1000, terms.duration_ms / 1000);
                let effect = if terms.expires_between_heartbeats() {
                    "the lease expires between heartbeats"
                } else {
                    "one lost heartbeat expires the lease"
                };
                write!(
                    f,
                    "renewal interval of {interval} s is too long for a lease duration of {duration} s: \
                     {effect}"
                )
            }
            Self::InvalidPort { field, number: 0 } => {
                write!(f, "{field} is 0, empty or not a number, such as an unresolved ${{PORT}} placeholder")
            }
            Self::InvalidPort { field, number } => write!(f, "{field} {number} is out of range"),
        }
    }
}

impl InstanceSummary<'_> {
    /// The IP address and port that no other instance should have.
    ///
    /// Ignores loopback addresses, which are not unique across hosts. Also ignores the secure port if the plain
    /// port is enabled, because it is often left at the default of 443.
    pub fn exclusive_address(&self) -> Option<SocketAddr> {
        let ip = self.ip().filter(|ip| !ip.is_loopback())?;
        Some(SocketAddr::new(ip, self.usable_port()?))
    }
}

/// Groups instances by [address](InstanceSummary::exclusive_address) and returns the groups with more than one member.
pub fn duplicate_addresses<'s, T>(
    instances: impl IntoIterator<Item = (T, &'s InstanceSummary<'s>)>,
) -> BTreeMap<SocketAddr, Vec<T>> {
    let mut by_address: BTreeMap<SocketAddr, Vec<T>> = BTreeMap::new();
    for (instance, summary) in instances {
        if let Some(address) = summary.exclusive_address() {
            by_address.entry(address).or_default().push(instance);
        }
    }
    by_address.retain(|_, instances| instances.len() > 1);
    by_address
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eureka::{RequestFormat, decode_document};

    fn reported(members: &str) -> Vec<String> {
        let json = format!(
            r#"{{"instance":{{"hostName":"h","app":"A","ipAddr":"10.0.0.1","dataCenterInfo":{{"name":"MyOwn"}},{members}}}}}"#
        );
        let document = decode_document(RequestFormat::Json, json.as_bytes()).unwrap();
        Misconfiguration::of(&document.into_registration("A").unwrap().instance)
            .map(|it| it.to_string())
            .collect()
    }

    #[test]
    fn invalid_ports_are_accepted_and_reported() {
        let not_a_number = "port is 0, empty or not a number, such as an unresolved ${PORT} placeholder";
        assert_eq!(reported(r#""port":{"$":"${PORT}","@enabled":"true"}"#), [not_a_number]);
        assert_eq!(reported(r#""port":{"$":"","@enabled":"true"}"#), [not_a_number]);
        assert_eq!(reported(r#""port":70000"#), ["port 70000 is out of range"]);
        assert_eq!(reported(r#""securePort":{"$":-1,"@enabled":"true"}"#), ["securePort -1 is out of range"]);
        assert!(reported(r#""port":65535,"securePort":{"$":0,"@enabled":"false"}"#).is_empty());
    }

    #[test]
    fn renewal_interval_without_margin_is_reported() {
        let lease = |interval, duration| {
            reported(&format!(
                r#""leaseInfo":{{"renewalIntervalInSecs":{interval},"durationInSecs":{duration}}}"#
            ))
        };
        assert!(lease(5, 5)[0].ends_with("one lost heartbeat expires the lease"));
        assert!(lease(30, 10)[0].ends_with("the lease expires between heartbeats"));
        assert!(lease(30, 40).is_empty());
    }

    #[test]
    fn duplicate_detection_uses_only_the_effective_endpoint() {
        let summary = |ip_addr, port| InstanceSummary {
            ip_addr,
            port: Some(port),
            secure_port: Some(443),
            ..InstanceSummary::default()
        };
        let summaries =
            [("10.0.0.1", 80), ("10.0.0.1", 81), ("10.0.0.1", 80), ("127.0.0.1", 80), ("127.0.0.1", 80)]
                .map(|(ip_addr, port)| summary(ip_addr, port));
        let expected = BTreeMap::from([("10.0.0.1:80".parse().unwrap(), vec![0, 2])]);
        assert_eq!(duplicate_addresses(summaries.iter().enumerate()), expected);
    }
}
