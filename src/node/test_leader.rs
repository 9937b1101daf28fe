//! Test helper that starts the leader of a single-node cluster without binding ports.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::WallClock;
use tonic::transport::{Channel, Endpoint, Error};

use super::{NodeCore, NodeDependencies};
use crate::config::Config;
use crate::leases::lessor::Lessor;
use crate::outgoing::Outgoing;
use crate::peers::PeerConnector;
use crate::raft::{LOG_FILE_BYTES, Leader, LogStore};
use crate::state_machine::StateMachine;
use crate::storage::{SnapshotDir, StateStore};

#[derive(Debug)]
struct NoPeers;

#[tonic::async_trait]
impl PeerConnector for NoPeers {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        endpoint.connect().await
    }
}

pub async fn single_node_leader(dir: &Path) -> NodeCore {
    let config = Config::single_node(dir);
    let lessor = Arc::new(Lessor::new(
        Duration::from_secs(1),
        config.expiry_policy(),
        config.self_preservation_settings(),
    ));
    let path = |name| dir.join(name);
    let store = StateStore::open(&path("state"), StorageFormatRange::SUPPORTED).unwrap();
    let snapshots = SnapshotDir::open(&path("snapshot"), StorageFormatRange::SUPPORTED).unwrap();
    let metrics: Arc<Metrics> = Arc::default();
    let log = LogStore::open(&path("log"), LOG_FILE_BYTES, StorageFormatRange::SUPPORTED, &metrics).unwrap();
    let dependencies = NodeDependencies {
        initial_source: Default::default(),
        addresses: Default::default(),
        issuers: None,
        accounts: None,
        log,
        state_machine: StateMachine::open(store, None, snapshots, lessor.clone(), metrics).unwrap(),
        lessor,
        outgoing: Outgoing::default(),
        connector: Arc::new(NoPeers),
        instance_connector: Arc::new(
            crate::leases::probes::TcpInstanceConnector::new().expect("a connector"),
        ),
        wall_clock: WallClock::new(|| 1_700_000_000_000),
    };
    let node = NodeCore::start(&config, dependencies).await.unwrap();
    node.context().consensus.wait_until_leader(|leader| leader == Leader::ThisNode).await;
    node
}
