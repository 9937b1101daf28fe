//! The cost of many connected readers: long polls, watches and xDS streams.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::stream;
use rs_registry::readers::{CacheBehavior, Interest, ReadRequester, ReaderId, ReaderTracker};
use rs_registry::xds::message::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use rs_registry::xds::message::{DiscoveryRequest, Node};
use rs_registry_core::view::View;
use rs_registry_testkit::{
    Cluster, Document, MetricSamples, ReaderPool, Request, env_value, until, until_within,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::transport::Endpoint;

use super::clients::{client, register, send, spring_documents};
use super::{LatencyHistogram, report, total_cpu_time, total_rss_kib};

const INSTANCES: usize = 1000;
/// Java clients sleep for their fetch interval after each response.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
const LONG_POLL_PATH: &str = "/eureka/hold-900ms/apps/delta";
/// Long enough that all clients wait at the same time.
const WAITING_PATH: &str = "/eureka/hold-60s/apps/delta";
const DELTA_PATH: &str = "/eureka/apps/delta";
/// Longer than any measurement, so the connections stay idle.
const IDLE_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The delta retains changes for three minutes.
const EMPTY_DELTA_TIMEOUT: Duration = Duration::from_secs(300);
const TRACKED_READS: u32 = 1_000_000;

/// The cost of a load, summed over all nodes.
struct LoadCost {
    per_sec: f64,
    /// CPU usage as a percentage of one core.
    cpu_percent: f64,
}

impl LoadCost {
    fn micros_per_fetch(&self) -> f64 {
        self.cpu_percent * 10_000.0 / self.per_sec
    }
}

/// Starts the clients, lets each complete two reads as a warm-up, and then measures.
fn measure(cluster: &Cluster, readers: usize, path: &str) -> LoadCost {
    let load = ReaderPool::start(&cluster.addrs(), readers, path, FETCH_INTERVAL);
    until("all readers have started", || load.all_reached(1));
    thread::sleep(2 * FETCH_INTERVAL);
    let (start, responses, before) = (Instant::now(), load.responses(), total_cpu_time(cluster));
    thread::sleep(Duration::from_secs(env_value("BENCH_SECONDS").unwrap_or(20)));
    let (seconds, cpu_time) = (start.elapsed().as_secs_f64(), total_cpu_time(cluster) - before);
    LoadCost {
        per_sec: (load.responses() - responses) as f64 / seconds,
        cpu_percent: cpu_time.as_secs_f64() / seconds * 100.0,
    }
}

/// The RSS of all nodes once all clients are connected, and `waiting` of them are in a long poll.
fn rss_kib_with_readers(
    cluster: &Cluster,
    readers: usize,
    path: &str,
    interval: Duration,
    waiting: usize,
) -> u64 {
    let load = ReaderPool::start(&cluster.addrs(), readers, path, interval);
    // A long poll can wait from its first request on, so it may not have read anything.
    until("all readers have started", || load.all_reached(u64::from(waiting == 0)));
    until("the long polls are waiting", || {
        let scrape = |addr| MetricSamples::scrape(addr).value("rs_registry_held_requests");
        let held: f64 = cluster.addrs().into_iter().map(scrape).sum();
        if held == waiting as f64 { Ok(()) } else { Err(format!("{held} of {waiting}")) }
    });
    thread::sleep(FETCH_INTERVAL);
    total_rss_kib(cluster)
}

/// The CPU time to record one read in the reader list, in microseconds.
fn tracking_micros(readers: usize) -> f64 {
    let list = ReaderTracker::new(|| Arc::new(View::default()), false);
    let cpu_time = || {
        let time = clock_gettime(ClockId::ThreadCPUTime);
        Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or_default())
    };
    let start = cpu_time();
    for number in 0..TRACKED_READS {
        let requester = ReadRequester {
            address: [10, 0, 0, 7].into(),
            agent: "Apache-HttpClient/5.4.4 (Java/21.0.7)",
            cookie: Some(ReaderId::from_u64(u64::from(number) % readers as u64)),
        };
        let now = tokio::time::Instant::now();
        list.begin(requester, Interest::Everything, CacheBehavior::HasCache, now)
            .delivered(u64::from(number), now);
    }
    (cpu_time() - start).as_secs_f64() * 1e6 / f64::from(TRACKED_READS)
}

/// Compares the cost of long polling with plain polling on an idle registry, and measures the cost of reader
/// tracking. `BENCH_READERS` sets the number of clients (default 10,000).
///
/// Costs are CPU times, so other processes have little effect. `BENCH_SECONDS` sets each run's duration.
pub fn long_polls(cluster: &mut Cluster, runtime: &Runtime) {
    let count: usize = env_value("BENCH_READERS").unwrap_or(10_000);
    register(runtime, &cluster.addrs(), &spring_documents("POLLED", INSTANCES, 3600));
    let renewed = Document::new("RENEWED", "i-1");
    assert_eq!(renewed.register().expect(cluster.nodes[0].spec.http).status, 204);
    until_within(EMPTY_DELTA_TIMEOUT, "the delta is empty", || {
        // Log time advances only when entries are appended.
        assert_eq!(renewed.renew().expect(cluster.nodes[0].spec.http).status, 200);
        let delta = Request::get(DELTA_PATH).accept_json().expect(cluster.nodes[0].spec.http).text();
        if delta.contains("POLLED-") { Err(format!("{} bytes", delta.len())) } else { Ok(()) }
    });
    let baseline_kib = total_rss_kib(cluster);
    let idle_kib = rss_kib_with_readers(cluster, count, DELTA_PATH, IDLE_INTERVAL, 0);
    let waiting_kib = rss_kib_with_readers(cluster, count, WAITING_PATH, FETCH_INTERVAL, count);
    let long_polling = measure(cluster, count, LONG_POLL_PATH);
    let polling = measure(cluster, count, DELTA_PATH);
    let tracking = tracking_micros(count);

    let row = |label: &str, cost: &LoadCost| {
        let each = cost.micros_per_fetch();
        let (per_sec, cpu_percent) = (cost.per_sec, cost.cpu_percent);
        report(
            format!("{count} clients that {label}"),
            format!("{per_sec:.0} fetches/s, {cpu_percent:.1} % of one core, {each:.1} µs each"),
        );
    };
    row("poll every second", &polling);
    row("long-poll for 0.9 s, then sleep for 1 s", &long_polling);
    let each = |kib: u64| kib.saturating_sub(baseline_kib) as f64 / count as f64;
    report("memory per idle connection", format!("{:.1} KiB", each(idle_kib)));
    report("memory per waiting long poll", format!("{:.1} KiB", each(waiting_kib)));
    report(
        "reader tracking per read",
        format!("{tracking:.2} µs, {:.1} % of a fetch", tracking / polling.micros_per_fetch() * 100.0),
    );
}

/// Fewer than a node's accept queue holds.
const MAX_CONNECTING_WATCHERS: u64 = 100;
/// The JSON key that precedes the change's timestamp in an event.
const TIMESTAMP_KEY: &[u8] = b"\"updated_ms\":";
#[derive(Default)]
struct WatchStats {
    delays: Mutex<LatencyHistogram>,
    active_watchers: AtomicU64,
}

async fn watch(addr: SocketAddr, query: String, stats: Arc<WatchStats>) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(addr).await?;
    let request = Request::get(&format!("/api/watch{query}")).header("Accept", "text/event-stream");
    stream.write_all(&request.bytes(addr)).await?;
    let (mut buffer, mut is_watching) = (Vec::with_capacity(16 * 1024), false);
    loop {
        if stream.read_buf(&mut buffer).await? == 0 {
            return Ok(());
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        while let Some(end) = buffer.windows(2).position(|end| end == b"\n\n") {
            let event = &buffer[..end];
            if is_watching
                && let Some(at) = event.windows(TIMESTAMP_KEY.len()).position(|part| part == TIMESTAMP_KEY)
            {
                let digits =
                    event[at + TIMESTAMP_KEY.len()..].iter().take_while(|digit| digit.is_ascii_digit());
                let changed_ms = digits.fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
                let delay = Duration::from_millis(now.saturating_sub(changed_ms));
                stats.delays.lock().expect("lock poisoned").record(delay);
            }
            if !is_watching && event.windows(10).any(|part| part == b"event: end") {
                is_watching = true;
                stats.active_watchers.fetch_add(1, Ordering::Relaxed);
            }
            buffer.drain(..end + 2);
        }
    }
}

/// Measures watch latency and its CPU cost with thousands of watchers.
///
/// `BENCH_WATCHERS` clients (default 10,000) each watch one of `BENCH_APPS` applications (100), or all of them if
/// `BENCH_APPS=0`, while `BENCH_CHANGES` instances per second (100) change for `BENCH_SECONDS` (20). CPU time covers only the
/// nodes, so it is meaningful on a busy machine; the latencies are not.
pub fn watchers(cluster: &mut Cluster, runtime: &Runtime) {
    let (watchers, apps) =
        (env_value("BENCH_WATCHERS").unwrap_or(10_000_u64), env_value("BENCH_APPS").unwrap_or(100_usize));
    let (changes, seconds) =
        (env_value("BENCH_CHANGES").unwrap_or(100_u32), env_value("BENCH_SECONDS").unwrap_or(20_u32));
    // Each watcher needs a file descriptor.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("raise the open file limit");
    let addrs = cluster.addrs();
    let documents = spring_documents("WATCHED", apps.max(1) * 100, 3600);
    register(runtime, &addrs, &documents);
    let stats = Arc::new(WatchStats::default());
    let mut streams = JoinSet::new();
    for number in 0..watchers as usize {
        let query = if apps == 0 { String::new() } else { format!("?app=WATCHED-{}", number % apps) };
        streams.spawn_on(watch(addrs[number % 3], query, stats.clone()), runtime.handle());
        let started = number as u64 + 1;
        let max_connecting = if started == watchers { 0 } else { MAX_CONNECTING_WATCHERS };
        while started - stats.active_watchers.load(Ordering::Relaxed) > max_connecting {
            thread::sleep(Duration::from_millis(5));
            assert_none_closed(&mut streams);
        }
    }
    let cpu_time = || total_cpu_time(cluster);
    let idle = (cpu_time(), Instant::now());
    std::thread::sleep(Duration::from_secs(5));
    let idle = (cpu_time() - idle.0).as_secs_f64() / idle.1.elapsed().as_secs_f64();

    let (start, used) = (Instant::now(), cpu_time());
    runtime.block_on(async {
        let client = client();
        for number in 0..changes * seconds {
            tokio::time::sleep_until((start + Duration::from_secs(1) * number / changes).into()).await;
            let document = &documents[number as usize * 101 % documents.len()];
            let status =
                if (number as usize / documents.len()).is_multiple_of(2) { "OUT_OF_SERVICE" } else { "DOWN" };
            let change = Request::put(&format!("{}/status?value={status}", document.path()));
            assert_eq!(send(&client, addrs[0], &change).await.status, 200);
        }
    });
    let elapsed_secs = start.elapsed().as_secs_f64();
    let used = (cpu_time() - used).as_secs_f64() / elapsed_secs;
    std::thread::sleep(Duration::from_secs(1));
    report("watchers, applications", format!("{watchers}, {apps}"));
    report("changes per second", format!("{:.0}", f64::from(changes * seconds) / elapsed_secs));
    report("CPU cores used while idle", format!("{idle:.2}"));
    report("CPU cores used under load", format!("{used:.2}"));
    report("event delay", stats.delays.lock().expect("lock poisoned"));
    assert_none_closed(&mut streams);
}

fn assert_none_closed(streams: &mut JoinSet<std::io::Result<()>>) {
    if let Some(ended) = streams.try_join_next() {
        panic!("a watch stream closed unexpectedly: {ended:?}");
    }
}

const TYPE_URLS: [&str; 3] = [
    "type.googleapis.com/envoy.config.listener.v3.Listener",
    "type.googleapis.com/envoy.config.cluster.v3.Cluster",
    "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
];
const CHANGES: usize = 50;
/// How long to measure the nodes while nothing changes.
const IDLE_DURATION: Duration = Duration::from_secs(5);
const APP: &str = "ORDERS";

/// Measures the cost of xDS clients, each on its own connection to one of three nodes, and how quickly a
/// change reaches all of them. `BENCH_STREAMS` sets the number of clients (default 10,000); `ulimit -n`
/// must allow that many open files.
pub fn xds_streams(cluster: &mut Cluster, runtime: &Runtime) {
    let streams: usize = env_value("BENCH_STREAMS").unwrap_or(10_000);
    let addrs = cluster.addrs();
    assert_eq!(Document::new(APP, "first").lease_secs(3600).register().expect(addrs[0]).status, 204);
    let before = total_rss_kib(cluster);

    let (arrived, mut arrivals) = mpsc::unbounded_channel();
    for stream in 0..streams {
        runtime.spawn(subscribe(addrs[stream % addrs.len()], APP, stream, arrived.clone()));
        // Stagger the connections, since real clients do not start simultaneously.
        thread::sleep(Duration::from_micros(500));
    }
    wait_for_all_clients(streams, &arrivals);
    while arrivals.try_recv().is_ok() {}
    report(
        "memory per stream",
        format!("{} KiB", total_rss_kib(cluster).saturating_sub(before) / streams as u64),
    );

    let baseline = total_cpu_time(cluster);
    thread::sleep(IDLE_DURATION);
    let idle = (total_cpu_time(cluster) - baseline).div_duration_f64(IDLE_DURATION);
    report("CPU cores used while idle", format!("{idle:.2}"));

    let (mut latency, baseline) = (LatencyHistogram::default(), total_cpu_time(cluster));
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
    let secs_per_stream = (total_cpu_time(cluster) - baseline).as_secs_f64() / (CHANGES * streams) as f64;
    report("CPU time per change and stream", format!("{:.0} µs", secs_per_stream * 1e6));
    report("write acknowledged -> client updated", latency);
}

/// Waits until each client has received endpoints.
fn wait_for_all_clients(streams: usize, arrivals: &mpsc::UnboundedReceiver<Instant>) {
    until("all clients have the endpoints", || match arrivals.len() {
        all if all >= streams => Ok(()),
        some => Err(format!("{some} of {streams}")),
    });
}

/// Subscribes the way a gRPC client does, and reports the arrival time of each endpoints response.
pub async fn subscribe(addr: SocketAddr, app: &str, id: usize, arrived: mpsc::UnboundedSender<Instant>) {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).expect("a valid URI");
    let channel = endpoint.connect().await.expect("a connection");
    let (requests, received) = mpsc::channel(TYPE_URLS.len() + 1);
    let node =
        Node { id: format!("client-{id}"), user_agent_name: "gRPC test".to_owned(), ..Node::default() };
    let request_for = |type_index: usize, nonce: String| DiscoveryRequest {
        node: Some(node.clone()),
        resource_names: vec![app.to_lowercase()],
        type_url: TYPE_URLS[type_index].to_owned(),
        response_nonce: nonce,
        ..DiscoveryRequest::default()
    };
    requests.send(request_for(0, String::new())).await.expect("channel has capacity");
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
