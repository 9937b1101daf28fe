//! Builds the registration document for the wrapped command, and determines which process owns the stored
//! one.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use anyhow::Context;
use rs_registry_support::http_client::ServerUrl;
use serde_json::{Value, json};
use tokio::net::{UdpSocket, lookup_host};

use super::check::CommandStatus;
use super::host::ServiceHost;
use super::registration::{LEASE_DURATION, RENEWAL_INTERVAL};
use crate::cli::instances::listing::ListedInstance;

#[derive(Debug, Clone)]
pub(crate) struct CommandInstance {
    pub app: String,
    pub id: String,
    pub vip: String,
    pub address: AdvertiseAddress,
    /// Advertised instead of `address`.
    pub host: Option<ServiceHost>,
    pub port: u16,
    /// Whether the command serves TLS on its port.
    pub is_secure: bool,
    pub metadata: BTreeMap<String, String>,
}

/// The address to advertise for the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdvertiseAddress {
    /// The local address that routes to the registry.
    Auto,
    Fixed(IpAddr),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is neither an IP address nor auto")]
pub(crate) struct AddressError;

impl FromStr for AdvertiseAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        match text {
            "auto" => Ok(AdvertiseAddress::Auto),
            text => text.parse().map(AdvertiseAddress::Fixed).map_err(|_| AddressError),
        }
    }
}

impl AdvertiseAddress {
    /// Returns the fixed address, or the source address of the route to `registry`.
    pub(crate) async fn resolve(self, registry: &ServerUrl) -> anyhow::Result<IpAddr> {
        match self {
            AdvertiseAddress::Fixed(ip) => Ok(ip),
            AdvertiseAddress::Auto => source_address(registry).await.with_context(|| {
                format!(
                    "cannot determine the local address that routes to {}; pass --ip",
                    registry.authority()
                )
            }),
        }
    }
}

pub(super) async fn source_address(registry: &ServerUrl) -> anyhow::Result<IpAddr> {
    let authority = registry.authority();
    let has_port = authority.rsplit_once(':').is_some_and(|(_, rest)| !rest.ends_with(']'));
    let authority = if has_port { authority.to_owned() } else { format!("{authority}:80") };
    let addr = lookup_host(authority).await?.next().context("the host name resolved to no addresses")?;
    Ok(route_source(addr).await?)
}

/// Lets the kernel pick a route. Connecting a UDP socket sends no packets.
pub(super) async fn route_source(addr: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if addr.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(addr).await?;
    Ok(socket.local_addr()?.ip())
}

impl CommandInstance {
    /// The IP address to advertise at `registry`.
    pub(crate) async fn ip(&self, registry: &ServerUrl) -> anyhow::Result<IpAddr> {
        match &self.host {
            Some(host) => host.reached_ip().context("no health check has reached the service yet"),
            None => self.address.resolve(registry).await,
        }
    }

    /// Whether the address is the source of the route to the registry, rather than the user's choice.
    pub(crate) fn uses_route(&self) -> bool {
        self.host.is_none() && self.address == AdvertiseAddress::Auto
    }

    /// Builds the registration document. The registry stores `dirty_ms` with it.
    pub(crate) fn document(&self, ip: IpAddr, status: CommandStatus, dirty_ms: i64) -> Value {
        // Callers connect to this name, and often cannot resolve this machine's host name.
        let host_name = self.host.as_ref().map_or_else(|| ip.to_string(), |host| host.name().to_owned());
        let mut document = json!({"instance": {
            "instanceId": self.id,
            "app": self.app,
            "hostName": host_name,
            "ipAddr": ip.to_string(),
            "vipAddress": self.vip,
            "status": status.name(),
            "lastDirtyTimestamp": dirty_ms.to_string(),
            "port": {"$": self.port, "@enabled": "true"},
            "dataCenterInfo": {
                "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
                "name": "MyOwn",
            },
            "leaseInfo": {
                "renewalIntervalInSecs": RENEWAL_INTERVAL.as_secs(),
                "durationInSecs": LEASE_DURATION.as_secs(),
            },
            "metadata": self.metadata,
        }});
        if self.is_secure {
            let instance = &mut document["instance"];
            // Keep the port number for clients that ignore `@enabled`.
            instance["port"]["@enabled"] = "false".into();
            instance["securePort"] = json!({"$": self.port, "@enabled": "true"});
            instance["secureVipAddress"] = self.vip.as_str().into();
        }
        document
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LeaseHolder {
    /// There is no registration, or only one that this process may replace.
    Vacant,
    /// The latest registration of this process.
    ThisProcess,
    /// Same address, but not this process's latest registration: it is from a previous process, or is a
    /// delayed earlier write from this one.
    SameAddress,
    /// A process at the given address registered after this one.
    Newer(String),
}

/// The registration currently stored in the registry.
#[derive(Debug)]
pub(crate) struct StoredRegistration {
    pub holder: LeaseHolder,
    /// Its `lastDirtyTimestamp`; 0 if there is none.
    pub dirty_ms: i64,
    pub is_overridden: bool,
    pub ip: Option<IpAddr>,
}

impl StoredRegistration {
    pub(crate) const NONE: StoredRegistration =
        StoredRegistration { holder: LeaseHolder::Vacant, dirty_ms: 0, is_overridden: false, ip: None };

    /// Classifies a Eureka instance document. `address` is this process's address, and `registered_ms` is the
    /// `lastDirtyTimestamp` of its latest registration, or 0 before the first.
    pub(crate) fn from_document(
        instance: &ListedInstance,
        address: (IpAddr, u16),
        registered_ms: i64,
    ) -> Self {
        let dirty_ms = instance.last_dirty_ms();
        let (ip, port) = (instance.ip_addr.clone().unwrap_or_default(), instance.port());
        let holder = if dirty_ms == registered_ms {
            LeaseHolder::ThisProcess
        } else if (ip.as_str(), port.as_str()) == (&*address.0.to_string(), &*address.1.to_string()) {
            LeaseHolder::SameAddress
        } else if registered_ms != 0 && dirty_ms > registered_ms {
            LeaseHolder::Newer(format!("{ip}:{port}"))
        } else {
            LeaseHolder::Vacant
        };
        Self { holder, dirty_ms, is_overridden: instance.is_overridden(), ip: ip.parse().ok() }
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::eureka::{RequestFormat, decode_document_with_charset};
    use serde_json::json;

    use super::*;

    #[test]
    fn document_is_a_valid_registration() {
        let mut instance = CommandInstance {
            app: "orders".to_owned(),
            id: "host:orders:8000".to_owned(),
            vip: "orders".to_owned(),
            address: AdvertiseAddress::Auto,
            host: None,
            port: 8000,
            is_secure: false,
            metadata: BTreeMap::from([("zone".to_owned(), "eu-1a".to_owned())]),
        };
        let ip = "10.0.0.7".parse().expect("an address");
        let registration = |instance: &CommandInstance| {
            let document = instance.document(ip, CommandStatus::Down, 7).to_string();
            let document = decode_document_with_charset(RequestFormat::Json, None, document.as_bytes());
            document.expect("a document").into_registration("orders").expect("a registration")
        };
        let accepted = registration(&instance);
        assert_eq!(accepted.key.to_string(), "ORDERS(host:orders:8000)");
        assert_eq!((accepted.instance.port.number, accepted.instance.duration_secs), (8000, 30));
        assert_eq!(
            (accepted.instance.status, accepted.last_dirty_ms),
            (rs_registry_core::registry::Status::Down, Some(7))
        );
        assert!(accepted.instance.port.enabled && !accepted.instance.secure_port.enabled);
        instance.is_secure = true;
        let secure = registration(&instance).instance;
        assert!(!secure.port.enabled && secure.secure_port.enabled && secure.secure_port.number == 8000);
        assert_eq!(secure.secure_vip_address.as_deref(), Some("orders"));
    }

    #[tokio::test]
    async fn auto_address_routes_to_the_registry() {
        for (url, ip) in [("http://127.0.0.1:8761", "127.0.0.1"), ("http://localhost", "127.0.0.1")] {
            let resolved =
                AdvertiseAddress::Auto.resolve(&url.parse().expect("a URL")).await.expect("a route");
            assert!(resolved.to_string() == ip || resolved.is_loopback(), "{resolved}");
        }
        assert_eq!("10.0.0.7".parse(), Ok(AdvertiseAddress::Fixed(Ipv4Addr::new(10, 0, 0, 7).into())));
        assert_eq!("auto".parse(), Ok(AdvertiseAddress::Auto));
        assert_eq!("eth0".parse::<AdvertiseAddress>(), Err(AddressError));
    }

    #[test]
    fn holder_is_identified_by_timestamp_and_address() {
        let holder = |port: u16, dirty_ms: i64, registered_ms| {
            let instance = json!({
                "ipAddr": "10.0.0.7", "port": {"$": port, "@enabled": "true"},
                "lastDirtyTimestamp": dirty_ms.to_string(),
            });
            let instance = serde_json::from_value(instance).unwrap();
            StoredRegistration::from_document(&instance, ([10, 0, 0, 7].into(), 8000), registered_ms).holder
        };
        let elsewhere = || LeaseHolder::Newer("10.0.0.7:9000".to_owned());
        // A previous process may have had a different address. The first registration still replaces it.
        assert_eq!((holder(8000, 5, 0), holder(9000, 5, 0)), (LeaseHolder::SameAddress, LeaseHolder::Vacant));
        assert_eq!(
            (holder(8000, 5, 5), holder(9000, 5, 5)),
            (LeaseHolder::ThisProcess, LeaseHolder::ThisProcess)
        );
        assert_eq!((holder(8000, 6, 5), holder(9000, 6, 5)), (LeaseHolder::SameAddress, elsewhere()));
        assert_eq!((holder(8000, 4, 5), holder(9000, 4, 5)), (LeaseHolder::SameAddress, LeaseHolder::Vacant));
    }
}
