//! Records in the log which instances send their heartbeats from the address that they registered. That address may be
//! probed without a setting, because its client could connect to it anyway.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{InstanceKey, parse_address};
use rs_registry_core::view::InstanceView;
use rs_registry_support::runtime::{lock, run_blocking};
use tokio::time::sleep;

use super::Prober;
use crate::propose::Submission;
use crate::raft::RaftStatus;

const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
const LOCAL_ADDRESS_INTERVAL: Duration = Duration::from_secs(30);
/// Bounds the size of a log entry.
const MAX_PER_ENTRY: usize = 500;

#[derive(Debug, Default)]
pub(super) struct Sources {
    pub local_addresses: Vec<IpAddr>,
    /// The entries of the next [`Command::SetDirect`].
    unrecorded: BTreeMap<InstanceKey, Option<IpAddr>>,
}

impl Sources {
    fn is_local(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.local_addresses.contains(&address)
    }

    /// Spring registers an address of its machine even if it connects through loopback.
    fn is_direct(&self, source: IpAddr, registered: IpAddr) -> bool {
        let source = source.to_canonical();
        source == registered || (self.is_local(source) && self.is_local(registered))
    }

    /// Whether a loopback address means the same machine to every node.
    pub(super) fn is_cluster_local(&self, status: &RaftStatus) -> bool {
        let mut others = status.nodes.iter().filter(|(id, _)| **id != status.node_id);
        others.all(|(_, node)| {
            let host = node.peer_addr.rsplit_once(':').map_or("", |(host, _)| host);
            host == "localhost" || parse_address(host).is_some_and(|address| self.is_local(address))
        })
    }
}

impl Prober {
    /// Call this after a client has registered. `source` is `None` behind a proxy.
    pub fn record_registration(&self, key: &InstanceKey, registered: Option<IpAddr>, source: Option<IpAddr>) {
        // A follower may not have applied the registration yet.
        let view = self.machine.view();
        let instance = view.application(&key.app).and_then(|app| app.instance(key.id.as_str()));
        let instance = instance.filter(|instance| instance.registration().instance.probe_ip() == registered);
        self.record_source(key, registered, source, instance.is_some_and(InstanceView::is_direct));
    }

    /// Returns whether the registered address may be probed.
    pub(super) fn record_source(
        &self,
        key: &InstanceKey,
        registered: Option<IpAddr>,
        source: Option<IpAddr>,
        was_direct: bool,
    ) -> bool {
        let Some(registered) = registered else { return false };
        let is_direct = source.is_some_and(|source| lock(&self.sources).is_direct(source, registered));
        if is_direct != was_direct {
            lock(&self.sources).unrecorded.insert(key.clone(), is_direct.then_some(registered));
        }
        is_direct || self.networks.permits(registered)
    }

    /// Runs until dropped.
    pub(super) async fn replicate_sources(&self) {
        loop {
            sleep(FLUSH_INTERVAL).await;
            let unrecorded = std::mem::take(&mut lock(&self.sources).unrecorded);
            let unrecorded = Vec::from_iter(unrecorded);
            for leases in unrecorded.chunks(MAX_PER_ENTRY) {
                let command = Command::SetDirect { leases: leases.to_vec() };
                if let Err(error) = self.proposer.propose(Submission::Observation(&[command])).await {
                    // Their next heartbeats queue them again.
                    tracing::debug!(%error, "sources of heartbeats were not recorded");
                    break;
                }
            }
        }
    }

    /// Runs until dropped.
    pub(super) async fn refresh_local_addresses(&self) {
        loop {
            sleep(LOCAL_ADDRESS_INTERVAL).await;
            let connector = self.connector.clone();
            match run_blocking(move || connector.local_addresses()).await {
                Ok(addresses) => lock(&self.sources).local_addresses = addresses,
                Err(error) => tracing::debug!(%error, "cannot list this machine's addresses"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_client_may_register_another_address_than_its_source() {
        let sources = Sources { local_addresses: vec!["10.0.0.1".parse().unwrap()], ..Sources::default() };
        for (source, registered, expected) in [
            ("10.0.0.2", "10.0.0.2", true),
            ("::ffff:10.0.0.2", "10.0.0.2", true),
            ("127.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "127.0.0.5", true),
            ("10.0.0.2", "10.0.0.3", false),
            ("10.0.0.2", "10.0.0.1", false),
            ("10.0.0.2", "127.0.0.1", false),
            ("127.0.0.1", "10.0.0.2", false),
        ] {
            let is_direct = sources.is_direct(source.parse().unwrap(), registered.parse().unwrap());
            assert_eq!(is_direct, expected, "{registered} from {source}");
        }
    }
}
