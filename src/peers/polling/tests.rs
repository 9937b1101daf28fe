//! Polls a scripted peer, whose responses take as long as each test needs.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::{StreamExt, stream};
use hyper_util::rt::TokioIo;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::*;
use crate::peers::{ClusterIdentity, PeerConnector, peer};

const SLOW: Duration = Duration::from_millis(500);

/// Node 2. It reports the number of each request as its quota.
#[derive(Debug, Clone, Default)]
struct ScriptedPeer {
    requests: Arc<AtomicU64>,
    delays: Arc<Mutex<VecDeque<Duration>>>,
    not_ready: Option<String>,
}

impl ScriptedPeer {
    async fn describe(self) -> Result<Response<peer::DescribeResponse>, Status> {
        let number = self.requests.fetch_add(1, Ordering::Relaxed) + 1;
        let delay = lock(&self.delays).pop_front();
        sleep(delay.unwrap_or_default()).await;
        Ok(Response::new(peer::DescribeResponse {
            node_id: 2,
            max_registry_bytes: Some(number),
            report: Some(peer::NodeReport { not_ready: self.not_ready, ..Default::default() }),
            ..Default::default()
        }))
    }

    async fn serve(self, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        let handler = service_fn(move |_: Request<peer::DescribeRequest>| self.clone().describe());
        Ok(Grpc::new(ProstCodec::default()).unary(handler, request).await)
    }

    fn peers(&self, delays: &[Duration]) -> Peers {
        lock(&self.delays).extend(delays);
        let peers = Peers::new(ClusterIdentity::named("test"), 1, "", Arc::new(self.clone()));
        peers.set([(2, "node2.test:1".to_owned())]);
        peers
    }
}

#[tonic::async_trait]
impl PeerConnector for ScriptedPeer {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
        let peer = self.clone();
        let connect = move |_| {
            let (client_io, server_io) = tokio::io::duplex(1 << 16);
            let incoming = stream::iter([Ok::<_, io::Error>(server_io)]).chain(stream::pending());
            let peer = peer.clone();
            let service = service_fn(move |request| peer.clone().serve(request));
            tokio::spawn(Server::builder().serve_with_incoming(service, incoming));
            std::future::ready(Ok::<_, io::Error>(TokioIo::new(client_io)))
        };
        endpoint.connect_with_connector(service_fn(connect)).await
    }
}

#[tokio::test(start_paused = true)]
async fn response_counts_only_if_its_peer_is_still_a_member() {
    for (members, expected) in [(vec![(2, "node2.test:1".to_owned())], vec![(2, 1)]), (vec![], vec![])] {
        let peers = ScriptedPeer::default().peers(&[SLOW]);
        let change_membership = async {
            sleep(SLOW / 2).await;
            peers.set(members);
        };
        tokio::join!(peers.poll_all(), change_membership);
        assert_eq!(peers.quotas(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_response_does_not_replace_a_newer_one() {
    let peers = ScriptedPeer::default().peers(&[SLOW]);
    let poll_again = async {
        sleep(SLOW / 2).await;
        peers.poll(2).await;
    };
    tokio::join!(peers.poll(2), poll_again);
    assert_eq!(peers.quotas(), [(2, 2)]);
}

#[tokio::test(start_paused = true)]
async fn polls_are_frequent_only_without_a_leader_or_a_ready_peer() {
    for (knows_leader, not_ready, expected) in
        [(true, None, 2), (false, None, 8), (true, Some("starting"), 8)]
    {
        let peer = ScriptedPeer { not_ready: not_ready.map(str::to_owned), ..ScriptedPeer::default() };
        let peers = peer.peers(&[]);
        timeout(Duration::from_millis(7500), peers.run_poller(|| knows_leader)).await.unwrap_err();
        assert_eq!(peer.requests.load(Ordering::Relaxed), expected);
    }
}
