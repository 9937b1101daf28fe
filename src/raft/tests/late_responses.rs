//! A response that a follower sent before it lost its disk must not raise its match index.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, TryFutureExt};
use hyper_util::rt::TokioIo;
use openraft::raft::AppendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::*;
use crate::config::Config;
use crate::peers::{AddressBook, ClusterIdentity, PeerConnector, peer};
use crate::raft::consensus::{RaftHandle, openraft_config};
use crate::raft::metrics_reader::MetricsReader;
use crate::raft::transport::{LogRetention, NetworkFactory};
use crate::raft::types::{Node, RaftLogId};
use crate::raft::{NodeId, rpc};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const FOLLOWER: NodeId = 2;

#[derive(Debug, PartialEq)]
enum TransferKind {
    FirstEntry,
    LaterEntry,
    Snapshot,
}

/// A request that waits for the test. Dropping it fails the request.
struct Transfer {
    kind: TransferKind,
    acknowledge: oneshot::Sender<()>,
}

/// Responds to empty appends immediately, and passes entries and snapshots to the test.
#[derive(Debug, Clone)]
struct ScriptedFollower {
    has_first_entry: Arc<AtomicBool>,
    has_lost_disk: Arc<AtomicBool>,
    transfers: mpsc::UnboundedSender<Transfer>,
}

impl ScriptedFollower {
    async fn transfer(&self, kind: TransferKind) -> Result<(), Status> {
        let (acknowledge, acknowledged) = oneshot::channel();
        drop(self.transfers.send(Transfer { kind, acknowledge }));
        acknowledged.await.map_err(|_| Status::unavailable("the test failed this request"))
    }

    async fn append(
        self,
        request: Result<peer::AppendRequest, Status>,
    ) -> Result<peer::AppendResponse, Status> {
        let request = rpc::append_from_message(request?, StorageFormatRange::SUPPORTED).unwrap();
        let mut response = Ok(None);
        match (request.prev_log_id, request.entries.is_empty()) {
            (None, false) => {
                self.transfer(TransferKind::FirstEntry).await?;
                self.has_first_entry.store(true, Ordering::SeqCst);
            }
            (Some(log_id), _) if !self.has_first_entry.load(Ordering::SeqCst) => {
                response = Err(AppendError::Conflict { log_id, hint: None });
            }
            (Some(_), false) => self.transfer(TransferKind::LaterEntry).await?,
            (Some(log_id), true) if self.has_lost_disk.load(Ordering::SeqCst) => {
                response = Err(AppendError::Conflict { log_id, hint: None });
            }
            (_, true) => {}
        }
        Ok(rpc::append_response_to_message(&response))
    }

    async fn install_snapshot(
        self,
        request: Request<Streaming<peer::SnapshotChunk>>,
    ) -> Result<Response<peer::InstallSnapshotResponse>, Status> {
        let first = request.into_inner().message().await?.and_then(|chunk| chunk.part);
        let Some(peer::snapshot_chunk::Part::Head(head)) = first else { panic!("expected the header") };
        self.transfer(TransferKind::Snapshot).await?;
        Ok(Response::new(peer::InstallSnapshotResponse { vote: head.vote }))
    }

    async fn serve(self, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        Ok(match request.uri().path().rsplit('/').next() {
            Some("AppendStream") => {
                let handler = service_fn(move |requests: Request<Streaming<peer::AppendRequest>>| {
                    let follower = self.clone();
                    let responses = requests.into_inner().then(move |it| follower.clone().append(it));
                    std::future::ready(Ok::<_, Status>(Response::new(responses.boxed())))
                });
                Grpc::new(ProstCodec::default()).streaming(handler, request).await
            }
            Some("Append") => {
                let handler = service_fn(move |request: Request<peer::AppendRequest>| {
                    self.clone().append(Ok(request.into_inner())).map_ok(Response::new)
                });
                Grpc::new(ProstCodec::default()).unary(handler, request).await
            }
            Some("InstallSnapshot") => {
                let handler = service_fn(move |chunks| self.clone().install_snapshot(chunks));
                Grpc::new(ProstCodec::default()).client_streaming(handler, request).await
            }
            _ => Status::unimplemented("not scripted").into_http(),
        })
    }
}

#[tonic::async_trait]
impl PeerConnector for ScriptedFollower {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
        let follower = self.clone();
        let connect = move |_| {
            let (client_io, server_io) = tokio::io::duplex(1 << 16);
            let incoming = stream::iter([Ok::<_, io::Error>(server_io)]).chain(stream::pending());
            let follower = follower.clone();
            let service = service_fn(move |request| follower.clone().serve(request));
            tokio::spawn(Server::builder().serve_with_incoming(service, incoming));
            std::future::ready(Ok::<_, io::Error>(TokioIo::new(client_io)))
        };
        endpoint.connect_with_connector(service_fn(connect)).await
    }
}

/// A real leader that replicates to a [`ScriptedFollower`].
struct Fixture {
    leader: RaftHandle,
    has_lost_disk: Arc<AtomicBool>,
    transfers: mpsc::UnboundedReceiver<Transfer>,
}

impl Fixture {
    async fn start(dir: &Path) -> Self {
        let (transfers_tx, transfers) = mpsc::unbounded_channel();
        let has_lost_disk = Arc::new(AtomicBool::new(false));
        let network = NetworkFactory {
            node_id: 1,
            links: Default::default(),
            identity: ClusterIdentity::named("test"),
            addresses: AddressBook::default(),
            connector: Arc::new(ScriptedFollower {
                has_first_entry: Arc::default(),
                has_lost_disk: has_lost_disk.clone(),
                transfers: transfers_tx,
            }),
            metrics: Arc::default(),
            retention: LogRetention::default(),
            election_timing: Default::default(),
            quorum_contact: Default::default(),
        };
        // With one entry per append, the first response leaves more to send.
        let config = openraft::Config {
            max_payload_entries: 1,
            ..openraft_config(&Config::single_node(dir)).unwrap()
        };
        let leader = RaftHandle::new(1, Arc::new(config), network, log(dir), machine(dir)).await.unwrap();
        let node = |id| Node { peer_addr: format!("node{id}.test:1") };
        leader.initialize(BTreeMap::from([(1, node(1))])).await.unwrap();
        leader.wait(Some(TEST_TIMEOUT)).applied_index_at_least(Some(1), "elected").await.unwrap();
        leader.add_learner(FOLLOWER, node(FOLLOWER), false).await.unwrap();
        Self { leader, has_lost_disk, transfers }
    }

    async fn next_transfer(&mut self) -> Transfer {
        timeout(TEST_TIMEOUT, self.transfers.recv()).await.unwrap().unwrap()
    }

    /// Acknowledges the first entry, and returns the request for the second.
    async fn replicate_first_entry(&mut self) -> Transfer {
        loop {
            match self.next_transfer().await {
                Transfer { kind: TransferKind::FirstEntry, acknowledge } => _ = acknowledge.send(()),
                later => return later,
            }
        }
    }

    fn matched(&self) -> Option<RaftLogId> {
        MetricsReader::new(&self.leader).snapshot().replication.unwrap()[&FOLLOWER]
    }

    /// Wipes the follower, and delivers its response to `in_flight` after the leader has noticed. Returns
    /// what the leader sends next.
    async fn acknowledge_after_disk_loss(&mut self, in_flight: Transfer) -> TransferKind {
        let noticed = async {
            while self.matched().is_none() {
                sleep(Duration::from_millis(10)).await;
            }
            self.has_lost_disk.store(true, Ordering::SeqCst);
            while self.matched().is_some() {
                self.leader.trigger().heartbeat().await.unwrap();
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TEST_TIMEOUT, noticed).await.unwrap();
        _ = in_flight.acknowledge.send(());
        let mut next = self.next_transfer().await;
        // These were in flight behind it.
        while next.kind == TransferKind::LaterEntry {
            _ = next.acknowledge.send(());
            next = self.next_transfer().await;
        }
        assert_eq!(self.matched(), None);
        self.leader.shutdown().await.unwrap();
        next.kind
    }
}

#[tokio::test]
async fn late_append_response_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path()).await;
    let second_entry = fixture.replicate_first_entry().await;
    assert_eq!(fixture.acknowledge_after_disk_loss(second_entry).await, TransferKind::FirstEntry);
}

#[tokio::test]
async fn late_snapshot_response_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path()).await;
    let mut transfer = fixture.replicate_first_entry().await;
    let last = fixture.leader.write_blank().await.unwrap().log_id;
    fixture.leader.trigger().snapshot().await.unwrap();
    fixture.leader.wait(Some(TEST_TIMEOUT)).snapshot(last, "built").await.unwrap();
    fixture.leader.trigger().purge_log(last.index).await.unwrap();
    while transfer.kind != TransferKind::Snapshot {
        drop(transfer);
        transfer = fixture.next_transfer().await;
    }
    // If the leader accepted the response, it would continue with this entry.
    fixture.leader.write_blank().await.unwrap();
    assert_eq!(fixture.acknowledge_after_disk_loss(transfer).await, TransferKind::Snapshot);
}
