//! A drain sends each node two requests. A node that misses the second must not count as having no readers.

use std::convert::Infallible;
use std::io;

use futures_util::{StreamExt, stream};
use hyper_util::rt::TokioIo;
use rs_registry_core::view::View;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::*;
use crate::peers::{ClusterIdentity, PeerConnector, Peers, peer};
use crate::readers::{ReaderQuery, ReaderTracker};

/// Has a reader that it cannot judge without the fetches at the other nodes.
#[derive(Debug, Clone, Copy)]
struct ScriptedPeer {
    sends_fetches: bool,
}

impl ScriptedPeer {
    fn readers(self, request: &peer::ReadersRequest) -> Result<peer::ReadersResponse, Status> {
        if request.fetches_of.is_empty() {
            return Ok(peer::ReadersResponse { undecided: vec![7], ..Default::default() });
        }
        if self.sends_fetches { Ok(Default::default()) } else { Err(Status::unavailable("scripted")) }
    }

    async fn serve(self, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        let handler = service_fn(move |request: Request<peer::ReadersRequest>| {
            std::future::ready(self.readers(request.get_ref()).map(Response::new))
        });
        Ok(Grpc::new(ProstCodec::default()).unary(handler, request).await)
    }
}

#[tonic::async_trait]
impl PeerConnector for ScriptedPeer {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
        let peer = *self;
        let connect = move |_| {
            let (client_io, server_io) = tokio::io::duplex(1 << 16);
            let incoming = stream::iter([Ok::<_, io::Error>(server_io)]).chain(stream::pending());
            let service = service_fn(move |request| peer.serve(request));
            tokio::spawn(Server::builder().serve_with_incoming(service, incoming));
            std::future::ready(Ok::<_, io::Error>(TokioIo::new(client_io)))
        };
        endpoint.connect_with_connector(service_fn(connect)).await
    }
}

#[tokio::test]
async fn node_is_unresponsive_only_if_its_fetches_are_missing() {
    for (sends_fetches, expected) in [(true, vec![]), (false, vec![(2, None)])] {
        let connector: Arc<dyn PeerConnector> = Arc::new(ScriptedPeer { sends_fetches });
        let peers = Peers::new(ClusterIdentity::named("test"), 1, "", connector);
        peers.set([(2, "node2.test:1".to_owned())]);
        let view = Arc::new(View::from_registry(&Default::default(), 1));
        let local = Arc::new(ReaderTracker::new(move || view.clone(), false));
        let query = ReaderQuery { behind: Some(1), ..ReaderQuery::default() };
        assert_eq!(peers.readers_behind(&local, query).await.unresponsive, expected);
    }
}

#[test]
fn restarted_node_is_incomplete_until_readers_poll_again() {
    let mut result = ClusterReaders::default();
    let secs = Duration::from_secs;
    for (node, listed_for, max_poll_interval) in [
        (1, None, None),
        (2, Some(secs(34)), None),
        (3, Some(secs(35)), None),
        (4, Some(secs(2)), Some(secs(10))),
        (5, Some(secs(2)), Some(Duration::ZERO)),
    ] {
        let selected = ReaderSelection { readers: Vec::new(), total: 0 };
        result.add(node, NodeReaders { selected, undecided: Vec::new(), listed_for }, max_poll_interval);
    }
    assert_eq!(result.restarted, [(2, secs(1)), (4, secs(13)), (5, secs(3))]);
}
