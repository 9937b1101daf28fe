//! Builds the registration document for the wrapped command.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use anyhow::Context;
use rs_registry_support::http_client::ServerUrl;
use serde_json::{Value, json};
use tokio::net::{UdpSocket, lookup_host};

use super::health::Status;
use super::registration::{LEASE, RENEWAL_INTERVAL};

#[derive(Debug, Clone)]
pub struct Instance {
    pub app: String,
    pub id: String,
    pub vip: String,
    pub address: Address,
    pub port: u16,
    /// Whether the command serves TLS on its port.
    pub is_secure: bool,
    pub metadata: BTreeMap<String, String>,
}

/// The address to advertise for the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Address {
    /// The local address that routes to the registry.
    Auto,
    Fixed(IpAddr),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is neither an IP address nor auto")]
pub struct AddressError;

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        match text {
            "auto" => Ok(Address::Auto),
            text => text.parse().map(Address::Fixed).map_err(|_| AddressError),
        }
    }
}

impl Address {
    /// Returns the fixed address, or the source address of the route to `registry`.
    pub async fn towards(self, registry: &ServerUrl) -> anyhow::Result<IpAddr> {
        match self {
            Address::Fixed(ip) => Ok(ip),
            Address::Auto => own_address(registry).await.with_context(|| {
                format!(
                    "cannot determine the local address that routes to {}; pass --ip",
                    registry.authority()
                )
            }),
        }
    }
}

/// Lets the kernel pick a route. Connecting a UDP socket sends no packets.
async fn own_address(registry: &ServerUrl) -> anyhow::Result<IpAddr> {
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

impl Instance {
    /// Builds the registration document. The registry stores `dirty_ms` with it.
    pub fn document(&self, ip: IpAddr, status: Status, dirty_ms: i64) -> Value {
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
                "durationInSecs": LEASE.as_secs(),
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
    use rs_registry_core::eureka::{RequestFormat, decode_document_in};

    use super::*;

    #[test]
    fn a_node_accepts_the_document() {
        let mut instance = Instance {
            app: "orders".to_owned(),
            id: "host:orders:8000".to_owned(),
            vip: "orders".to_owned(),
            address: Address::Auto,
            port: 8000,
            is_secure: false,
            metadata: BTreeMap::from([("zone".to_owned(), "eu-1a".to_owned())]),
        };
        let ip = "10.0.0.7".parse().expect("an address");
        let registration = |instance: &Instance| {
            let document = instance.document(ip, Status::Down, 7).to_string();
            let document = decode_document_in(RequestFormat::Json, None, document.as_bytes());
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
    async fn the_address_is_the_one_that_leads_to_the_registry() {
        for (url, ip) in [("http://127.0.0.1:8761", "127.0.0.1"), ("http://localhost", "127.0.0.1")] {
            let found = Address::Auto.towards(&url.parse().expect("a URL")).await.expect("a route");
            assert!(found.to_string() == ip || found.is_loopback(), "{found}");
        }
        assert_eq!("10.0.0.7".parse(), Ok(Address::Fixed(Ipv4Addr::new(10, 0, 0, 7).into())));
        assert_eq!("auto".parse(), Ok(Address::Auto));
        assert_eq!("eth0".parse::<Address>(), Err(AddressError));
    }
}
