//! Builds the registration document for the wrapped command.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use anyhow::Context;
use rs_registry_support::http_client::ServerUrl;
use serde_json::{Value, json};
use tokio::net::{UdpSocket, lookup_host};

use super::health::CommandStatus;
use super::registration::{LEASE_DURATION, RENEWAL_INTERVAL};

#[derive(Debug, Clone)]
pub(crate) struct CommandInstance {
    pub app: String,
    pub id: String,
    pub vip: String,
    pub address: AdvertiseAddress,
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

/// Lets the kernel pick a route. Connecting a UDP socket sends no packets.
async fn source_address(registry: &ServerUrl) -> anyhow::Result<IpAddr> {
    let authority = registry.authority();
    let has_port = authority.rsplit_once(':').is_some_and(|(_, rest)| !rest.ends_with(']'));
    let authority = if has_port { authority.to_owned() } else { format!("{authority}:80") };
    let addr = lookup_host(authority).await?.next().context("the host name resolved to no addresses")?;
    let any: IpAddr =
        if addr.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(addr).await?;
    Ok(socket.local_addr()?.ip())
}

impl CommandInstance {
    /// Builds the registration document. The registry stores `dirty_ms` with it.
    pub(crate) fn document(&self, ip: IpAddr, status: CommandStatus, dirty_ms: i64) -> Value {
        let mut document = json!({"instance": {
            "instanceId": self.id,
            "app": self.app,
            // Callers connect to this name, and often cannot resolve the machine's host name.
            "hostName": ip.to_string(),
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

#[cfg(test)]
mod tests {
    use rs_registry_core::eureka::{RequestFormat, decode_document_with_charset};

    use super::*;

    #[test]
    fn document_is_a_valid_registration() {
        let mut instance = CommandInstance {
            app: "orders".to_owned(),
            id: "host:orders:8000".to_owned(),
            vip: "orders".to_owned(),
            address: AdvertiseAddress::Auto,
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
}
