//! Measures the cost of xDS clients, each on its own connection to one of three nodes, and how quickly a
//! change reaches all of them. `FIGURES_STREAMS` sets the number of clients (default 10,000); `ulimit -n`
//! must allow that many open files.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use futures_util::stream;
use rs_registry::xds::message::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use rs_registry::xds::message::{DiscoveryRequest, Node};
use rs_registry_testkit::{Document, cpu_time, resident_kib, until};
use serde_json::json;
use tokio::sync::mpsc;
use tonic::transport::Endpoint;

use super::figure::{BenchReport, cluster, runtime, setting};
use super::latency::LatencyHistogram;

const TYPE_URLS: [&str; 3] = [
    "type.googleapis.com/envoy.config.listener.v3.Listener",
    "type.googleapis.com/envoy.config.cluster.v3.Cluster",
    "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
];
const CHANGES: usize = 50;
/// How long to measure the nodes while nothing changes.
const IDLE_DURATION: Duration = Duration::from_secs(5);
const APP: &str = "ORDERS";

#[test]
#[ignore = "benchmark; takes minutes"]
fn xds_streams() {
    let streams: usize = setting("FIGURES_STREAMS", 10_000);
    let mut report = BenchReport::new("xds_streams");
    let (runtime, cluster) = (runtime(), cluster());
    let addrs = cluster.addrs();
    assert_eq!(Document::new(APP, "first").lease_secs(3600).register().expect(addrs[0]).status, 204);
    let memory = || cluster.nodes.iter().map(|node| resident_kib(node.pid())).collect::<Vec<u64>>();
    let before = memory();

    let (arrived, mut arrivals) = mpsc::unbounded_channel();
    for stream in 0..streams {
        runtime.spawn(subscribe(addrs[stream % addrs.len()], stream, arrived.clone()));
        // Stagger the connections, since real clients do not start simultaneously.
        thread::sleep(Duration::from_micros(500));
    }
    wait_for_all_clients(streams, &arrivals);
    while arrivals.try_recv().is_ok() {}
    let added = memory().into_iter().zip(before).map(|(now, before)| now.saturating_sub(before));
    let added: Vec<u64> = added.collect();
    report.row("memory of the streams at each node", format!("{added:?} KiB"));
    report.row("memory of a stream", format!("{} KiB", added.iter().sum::<u64>() / streams as u64));

    let cpu_times = || cluster.nodes.iter().map(|node| cpu_time(node.pid())).collect::<Vec<Duration>>();
    let cpu_times_since = |baseline: &[Duration]| {
        cpu_times()
            .into_iter()
            .zip(baseline)
            .map(|(now, baseline)| now - *baseline)
            .collect::<Vec<Duration>>()
    };
    let baseline = cpu_times();
    thread::sleep(IDLE_DURATION);
    report.row(
        "processor time of each node in 5 s without a change",
        format!("{:?}", cpu_times_since(&baseline)),
    );

    let (mut latency, baseline) = (LatencyHistogram::default(), cpu_times());
    for change in 0..CHANGES {
        // Use a distinct port: endpoints with the same address and port are deduplicated.
        let port = json!({"$": 9000 + change, "@enabled": "true"});
        let document = Document::new(APP, &format!("i-{change}")).set("port", port).lease_secs(3600);
        assert_eq!(document.register().expect(addrs[change % addrs.len()]).status, 204);
        let acknowledged_at = Instant::now();
        wait_for_all_clients(streams, &arrivals);
        while let Ok(at) = arrivals.try_recv() {
            latency.record(at.saturating_duration_since(acknowledged_at));
        }
    }
    let busy = cpu_times_since(&baseline);
    report.row(format!("processor time of each node for {CHANGES} changes"), format!("{busy:?}"));
    let secs_per_stream = busy.iter().sum::<Duration>().as_secs_f64() / (CHANGES * streams) as f64;
    report.row("processor time of a change for one stream", format!("{:.0} µs", secs_per_stream * 1e6));
    report.row("a change was confirmed → a client has it", latency);
    report.print();
}

/// Waits until each client has received endpoints.
fn wait_for_all_clients(streams: usize, arrivals: &mpsc::UnboundedReceiver<Instant>) {
    until("all clients have the endpoints", || match arrivals.len() {
        all if all >= streams => Ok(()),
        some => Err(format!("{some} of {streams}")),
    });
}

/// Subscribes the way a gRPC client does, and reports the arrival time of each endpoints response.
async fn subscribe(addr: SocketAddr, id: usize, arrived: mpsc::UnboundedSender<Instant>) {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).expect("a valid URI");
    let channel = endpoint.connect().await.expect("a connection");
    let (requests, received) = mpsc::channel(TYPE_URLS.len() + 1);
    let node =
        Node { id: format!("client-{id}"), user_agent_name: "gRPC test".to_owned(), ..Node::default() };
    let request_for = |type_index: usize, nonce: String| DiscoveryRequest {
        node: Some(node.clone()),
        resource_names: vec![APP.to_lowercase()],
        type_url: TYPE_URLS[type_index].to_owned(),
        response_nonce: nonce,
        ..DiscoveryRequest::default()
    };
    requests.send(request_for(0, String::new())).await.expect("ports in range");
    let mut client = AggregatedDiscoveryServiceClient::new(channel);
    let received = stream::unfold(received, |mut received: mpsc::Receiver<DiscoveryRequest>| async move {
        received.recv().await.map(|request| (request, received))
    });
    let result = client.stream_aggregated_resources(received).await;
    let mut responses = result.expect("a stream").into_inner();
    let mut requested_types = 1;
    while let Ok(Some(response)) = responses.message().await {
        let type_index = TYPE_URLS.iter().position(|url| *url == response.type_url).expect("a known type");
        if type_index == TYPE_URLS.len() - 1 && arrived.send(Instant::now()).is_err() {
            return;
        }
        if requests.send(request_for(type_index, response.nonce)).await.is_err() {
            return;
        }
        if type_index + 1 == requested_types && requested_types < TYPE_URLS.len() {
            requested_types += 1;
            if requests.send(request_for(type_index + 1, String::new())).await.is_err() {
                return;
            }
        }
    }
}
