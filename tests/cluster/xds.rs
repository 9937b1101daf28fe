//! xDS streams. A drain waits until gRPC clients have acknowledged the change.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use self::message::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use self::message::{ClusterLoadAssignment, DiscoveryRequest, DiscoveryResponse, Node};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use hyper_util::rt::TokioIo;
use prost::Message;
use rs_registry_testkit::{Cluster, Document, until};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Request, Status, Streaming};
use tower::service_fn;

use super::drain::drain;

#[expect(dead_code, reason = "the tests use only the endpoint messages and the client")]
#[path = "../../src/xds/message.rs"]
mod message;

const ENDPOINTS_TYPE_URL: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// An ADS client that subscribes to the endpoints of one resource and only acknowledges on request.
pub struct XdsClient {
    runtime: Runtime,
    name: &'static str,
    channel: Channel,
    requests: mpsc::UnboundedSender<DiscoveryRequest>,
    responses: Streaming<DiscoveryResponse>,
}

/// TLS and authorization settings for connecting to a node.
#[derive(Debug, Clone, Default)]
pub struct XdsConnectOptions {
    pub tls: Option<Arc<ClientConfig>>,
    pub authorization: Option<String>,
}

impl XdsClient {
    pub fn open(addr: SocketAddr, name: &'static str, options: &XdsConnectOptions) -> Result<Self, Status> {
        Self::open_as("gRPC", addr, name, options)
    }

    pub fn open_as(
        user_agent: &str,
        addr: SocketAddr,
        name: &'static str,
        options: &XdsConnectOptions,
    ) -> Result<Self, Status> {
        let runtime = Runtime::new().expect("build runtime");
        let (requests, received) = mpsc::unbounded_channel();
        let node =
            Node { id: "billing-1".to_owned(), user_agent_name: user_agent.to_owned(), ..Node::default() };
        let first = DiscoveryRequest { node: Some(node), ..request(name, "") };
        requests.send(first).expect("receiver is alive");
        let received = stream::unfold(received, |mut received: mpsc::UnboundedReceiver<_>| async {
            received.recv().await.map(|request| (request, received))
        });
        let mut request = Request::new(received);
        if let Some(authorization) = &options.authorization {
            let value = authorization.parse().expect("ASCII");
            request.metadata_mut().insert("authorization", value);
        }
        let opened = runtime.block_on(async {
            let channel = connect(addr, options.tls.clone()).await;
            let mut client = AggregatedDiscoveryServiceClient::new(channel.clone());
            client.stream_aggregated_resources(request).await.map(|responses| (channel, responses))
        });
        let (channel, responses) = opened?;
        Ok(Self { runtime, name, channel, requests, responses: responses.into_inner() })
    }

    /// Opens a second stream, reconnecting if the node closed the connection. Returns the error code, if any.
    fn second_stream_error(&self) -> Option<Code> {
        let mut client = AggregatedDiscoveryServiceClient::new(self.channel.clone());
        let opened = client.stream_aggregated_resources(stream::pending());
        self.runtime.block_on(opened).err().map(|status| status.code())
    }

    /// Returns the endpoint ports and the nonce of the next response.
    pub fn next(&mut self) -> Result<(Vec<u32>, String), Status> {
        let next = async { timeout(RESPONSE_TIMEOUT, self.responses.message()).await };
        let response = self.runtime.block_on(next).expect("response timed out")?.expect("stream ended");
        let decoded = response.resources.iter().map(|decoded| ClusterLoadAssignment::decode(&*decoded.value));
        let ports = decoded.flat_map(|assignment| {
            let localities = assignment.expect("endpoints").endpoints;
            let endpoints = localities.into_iter().flat_map(|locality| locality.lb_endpoints);
            endpoints.filter_map(|endpoint| Some(endpoint.endpoint?.address?.socket_address?.port_value))
        });
        Ok((ports.collect(), response.nonce))
    }

    pub fn ack(&self, nonce: &str) {
        self.requests.send(request(self.name, nonce)).expect("the stream is open");
    }
}

fn request(name: &str, nonce: &str) -> DiscoveryRequest {
    DiscoveryRequest {
        resource_names: vec![name.to_owned()],
        type_url: ENDPOINTS_TYPE_URL.to_owned(),
        response_nonce: nonce.to_owned(),
        ..DiscoveryRequest::default()
    }
}

async fn connect(addr: SocketAddr, tls: Option<Arc<ClientConfig>>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).expect("valid URI");
    let Some(tls) = tls else {
        return endpoint.connect().await.expect("connect");
    };
    let connector = service_fn(move |_: Uri| {
        let tls = TlsConnector::from(tls.clone());
        async move {
            let stream = TcpStream::connect(addr).await?;
            Ok::<_, io::Error>(TokioIo::new(tls.connect(ServerName::from(addr.ip()), stream).await?))
        }
    });
    endpoint.connect_with_connector(connector).await.expect("connect")
}

fn instance(app: &str, id: &str, port: u16) -> Document {
    let port = serde_json::json!({"$": port, "@enabled": "true"});
    Document::new(app, id).set("port", port).lease_secs(600)
}

#[test]
fn drain_waits_for_xds_ack() {
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let (old, new) = (instance("ORDERS", "o-1", 8001), instance("ORDERS", "o-2", 8002));
    for document in [&old, &new, &instance("BILLING", "b-1", 8003)] {
        assert_eq!(document.register().expect(addrs[0]).status, 204);
    }
    let mut caller = XdsClient::open(addrs[1], "orders", &XdsConnectOptions::default()).expect("open stream");
    let mut nonce = String::new();
    // The client may subscribe before this node has both instances.
    while let Ok((ports, new_nonce)) = caller.next() {
        caller.ack(&new_nonce);
        nonce = new_nonce;
        if ports == [8001, 8002] {
            break;
        }
    }
    // A client of another service does not block the drain, even though it never acknowledges.
    let mut other = XdsClient::open(addrs[2], "billing", &XdsConnectOptions::default()).expect("open stream");
    other.next().expect("endpoints");

    let timed_out = drain(&old, "&settle=0s&timeout=2s").expect(addrs[0]);
    assert_eq!(timed_out.status, 504, "{}", timed_out.text());
    let behind = &timed_out.value()["behind"];
    assert_eq!(behind.as_array().map(Vec::len), Some(1), "{behind}");
    assert_eq!(behind[0]["name"], "127.0.0.1 (gRPC billing-1)", "{behind}");

    let (_, new_nonce) = caller.next().expect("endpoint update");
    assert_ne!(new_nonce, nonce);
    caller.ack(&new_nonce);
    let drained = drain(&old, "&settle=0s&timeout=20s").expect(addrs[0]);
    assert_eq!(drained.status, 200, "{}", drained.text());
}

/// Python, C++, Ruby and PHP clients open one stream per service, all on a single connection.
#[test]
fn client_can_open_many_streams_on_one_connection() {
    const STREAMS: usize = 40;
    let cluster = Cluster::start(1);
    let first =
        XdsClient::open(cluster.addrs()[0], "orders", &XdsConnectOptions::default()).expect("open stream");
    let results = (0..STREAMS).map(|n| {
        let mut client = AggregatedDiscoveryServiceClient::new(first.channel.clone());
        async move {
            let requests = stream::iter([request(&format!("service-{n}"), "")]).chain(stream::pending());
            let mut responses = client.stream_aggregated_resources(requests).await?.into_inner();
            let reply = responses.message().await?;
            Ok::<_, Status>((responses, reply.is_some()))
        }
    });
    let results = first.runtime.block_on(async { timeout(RESPONSE_TIMEOUT, join_all(results)).await });
    let results = results.expect("responses timed out");
    assert!(results.into_iter().all(|reply| reply.is_ok_and(|(_, received)| received)));
}

#[test]
fn node_at_stream_limit_forces_clients_to_fail_over() {
    let cluster = Cluster::start_with(1, &["--max-xds-streams=1"]);
    let addr = cluster.addrs()[0];
    let open = || XdsClient::open(addr, "orders", &XdsConnectOptions::default());
    let mut first = open().expect("open stream");
    assert!(first.next().expect("response").0.is_empty());
    assert_eq!(first.second_stream_error(), Some(Code::ResourceExhausted));
    // The client would retry this node forever if it could reuse the connection or open a new one.
    until("the connection is closed", || match first.second_stream_error() {
        Some(code) if code != Code::ResourceExhausted => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_ne!(open().err().map(|status| status.code()), Some(Code::ResourceExhausted));

    assert_eq!(instance("ORDERS", "o-1", 8001).register().expect(addr).status, 204);
    first.ack("1");
    assert_eq!(first.next().expect("existing stream stays open").0, [8001]);
    drop(first);
    until("a stream slot is free", || open().map(drop).map_err(|status| status.to_string()));
}
