//! xDS streams. A drain waits until gRPC clients have acknowledged the change.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use hyper_util::rt::TokioIo;
use prost::Message;
use rs_registry::xds::message::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use rs_registry::xds::message::{ClusterLoadAssignment, DiscoveryRequest, DiscoveryResponse, Node};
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

const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
const LIMIT: Duration = Duration::from_secs(60);

/// An ADS client that subscribes to the endpoints of one resource and only acknowledges on request.
pub struct Client {
    runtime: Runtime,
    name: &'static str,
    channel: Channel,
    requests: mpsc::UnboundedSender<DiscoveryRequest>,
    responses: Streaming<DiscoveryResponse>,
}

/// TLS and authorization settings for connecting to a node.
#[derive(Debug, Clone, Default)]
pub struct Access {
    pub tls: Option<Arc<ClientConfig>>,
    pub authorization: Option<String>,
}

impl Client {
    pub fn open(addr: SocketAddr, name: &'static str, access: &Access) -> Result<Self, Status> {
        let runtime = Runtime::new().expect("build runtime");
        let (requests, received) = mpsc::unbounded_channel();
        let node = Node { id: "billing-1".to_owned(), user_agent_name: "gRPC".to_owned(), ..Node::default() };
        let first = DiscoveryRequest { node: Some(node), ..request(name, "") };
        requests.send(first).expect("receiver is alive");
        let received = stream::unfold(received, |mut received: mpsc::UnboundedReceiver<_>| async {
            received.recv().await.map(|request| (request, received))
        });
        let mut request = Request::new(received);
        if let Some(authorization) = &access.authorization {
            let value = authorization.parse().expect("ASCII");
            request.metadata_mut().insert("authorization", value);
        }
        let opened = runtime.block_on(async {
            let channel = connect(addr, access.tls.clone()).await;
            let mut client = AggregatedDiscoveryServiceClient::new(channel.clone());
            client.stream_aggregated_resources(request).await.map(|responses| (channel, responses))
        });
        let (channel, responses) = opened?;
        Ok(Self { runtime, name, channel, requests, responses: responses.into_inner() })
    }

    /// Opens a second stream, reconnecting if the node closed the connection. Returns the error code, if any.
    fn refusal_of_another(&self) -> Option<Code> {
        let mut client = AggregatedDiscoveryServiceClient::new(self.channel.clone());
        let opened = client.stream_aggregated_resources(stream::pending());
        self.runtime.block_on(opened).err().map(|status| status.code())
    }

    /// Returns the endpoint ports and the nonce of the next response.
    pub fn next(&mut self) -> Result<(Vec<u32>, String), Status> {
        let next = async { timeout(LIMIT, self.responses.message()).await };
        let response = self.runtime.block_on(next).expect("response timed out")?.expect("stream ended");
        let found = response.resources.iter().map(|found| ClusterLoadAssignment::decode(&*found.value));
        let ports = found.flat_map(|assignment| {
            let localities = assignment.expect("endpoints").endpoints;
            let endpoints = localities.into_iter().flat_map(|locality| locality.lb_endpoints);
            endpoints.filter_map(|endpoint| Some(endpoint.endpoint?.address?.socket_address?.port_value))
        });
        Ok((ports.collect(), response.nonce))
    }

    pub fn confirm(&self, nonce: &str) {
        self.requests.send(request(self.name, nonce)).expect("the stream is open");
    }
}

fn request(name: &str, nonce: &str) -> DiscoveryRequest {
    DiscoveryRequest {
        resource_names: vec![name.to_owned()],
        type_url: ENDPOINTS.to_owned(),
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
fn a_drain_waits_until_a_grpc_program_has_confirmed_it() {
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let (old, new) = (instance("ORDERS", "o-1", 8001), instance("ORDERS", "o-2", 8002));
    for document in [&old, &new, &instance("BILLING", "b-1", 8003)] {
        assert_eq!(document.register().expect(addrs[0]).status, 204);
    }
    let mut caller = Client::open(addrs[1], "orders", &Access::default()).expect("open stream");
    let mut nonce = String::new();
    // The client may subscribe before this node has both instances.
    while let Ok((ports, number)) = caller.next() {
        caller.confirm(&number);
        nonce = number;
        if ports == [8001, 8002] {
            break;
        }
    }
    // A client of another service does not block the drain, even though it never acknowledges.
    let mut other = Client::open(addrs[2], "billing", &Access::default()).expect("open stream");
    other.next().expect("endpoints");

    let late = drain(&old, "&settle=0s&timeout=2s").expect(addrs[0]);
    assert_eq!(late.status, 504, "{}", late.text());
    let behind = &late.value()["behind"];
    assert_eq!(behind.as_array().map(Vec::len), Some(1), "{behind}");
    assert_eq!(behind[0]["name"], "127.0.0.1 (gRPC billing-1)", "{behind}");

    let (_, number) = caller.next().expect("endpoint update");
    assert_ne!(number, nonce);
    caller.confirm(&number);
    let drained = drain(&old, "&settle=0s&timeout=20s").expect(addrs[0]);
    assert_eq!(drained.status, 200, "{}", drained.text());
}

/// Python, C++, Ruby and PHP clients open one stream per service, all on a single connection.
#[test]
fn a_program_may_call_many_services() {
    const STREAMS: usize = 40;
    let cluster = Cluster::start(1);
    let first = Client::open(cluster.addrs()[0], "orders", &Access::default()).expect("open stream");
    let answers = (0..STREAMS).map(|n| {
        let mut client = AggregatedDiscoveryServiceClient::new(first.channel.clone());
        async move {
            let requests = stream::iter([request(&format!("service-{n}"), "")]).chain(stream::pending());
            let mut responses = client.stream_aggregated_resources(requests).await?.into_inner();
            let answer = responses.message().await?;
            Ok::<_, Status>((responses, answer.is_some()))
        }
    });
    let answers = first.runtime.block_on(async { timeout(LIMIT, join_all(answers)).await });
    let answers = answers.expect("responses timed out");
    assert!(answers.into_iter().all(|answer| answer.is_ok_and(|(_, has_come)| has_come)));
}

#[test]
fn a_node_without_places_sends_grpc_programs_to_others() {
    let cluster = Cluster::start_with(1, &["--max-xds-streams=1"]);
    let addr = cluster.addrs()[0];
    let open = || Client::open(addr, "orders", &Access::default());
    let mut first = open().expect("open stream");
    assert!(first.next().expect("response").0.is_empty());
    assert_eq!(first.refusal_of_another(), Some(Code::ResourceExhausted));
    // The client would retry this node forever if it could reuse the connection or open a new one.
    until("the connection is closed", || match first.refusal_of_another() {
        Some(code) if code != Code::ResourceExhausted => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_ne!(open().err().map(|status| status.code()), Some(Code::ResourceExhausted));

    assert_eq!(instance("ORDERS", "o-1", 8001).register().expect(addr).status, 204);
    first.confirm("1");
    assert_eq!(first.next().expect("existing stream stays open").0, [8001]);
    drop(first);
    until("a stream slot is free", || open().map(drop).map_err(|status| status.to_string()));
}
