//! The instances and clients of a scenario. `rs-registry bench` does not fit here: these clients fail over like
//! Eureka's, run until they are dropped, and are sampled while nodes are being killed.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rs_registry_testkit::{ClientResponse, Document, FailoverClient, Request};
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::LatencyHistogram;

/// Longer than a node may take for a write.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed probe. One request in flight is enough, because batches commit sequentially.
const RETRY_DELAY: Duration = Duration::from_millis(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
const INSTANCES_PER_APP: usize = 100;
const REGISTRATION_CONNECTIONS: usize = 256;
/// A lease that outlasts any scenario.
pub const LONG_LEASE_SECS: u32 = 24 * 3600;

/// Creates minimal instance documents, 100 per application.
pub fn minimal_documents(name: &str, count: usize, lease_secs: u32) -> Vec<Document> {
    (0..count).map(|number| minimal_document(name, number, lease_secs)).collect()
}

fn minimal_document(name: &str, number: usize, lease_secs: u32) -> Document {
    let app = format!("{name}-{}", number / INSTANCES_PER_APP);
    Document::new(&app, &format!("i-{number}")).lease_secs(lease_secs)
}

/// Like [`minimal_documents`], with the fields that Spring Cloud clients send (about 1 KB each).
pub fn spring_documents(name: &str, count: usize, lease_secs: u32) -> Vec<Document> {
    (0..count).map(|number| spring_document(name, number, lease_secs)).collect()
}

pub fn spring_document(name: &str, number: usize, lease_secs: u32) -> Document {
    spring_instance(&format!("{name}-{}", number / INSTANCES_PER_APP), number, lease_secs)
}

pub fn spring_instance(app: &str, number: usize, lease_secs: u32) -> Document {
    let document = Document::new(app, &format!("i-{number}")).lease_secs(lease_secs);
    let address = [10, 2 + number / 62_500, number / 250 % 250, number % 250].map(|part| part.to_string());
    let host = format!("{}.pods.example.internal", address.join("-"));
    let (home, vip) = (format!("http://{host}:8080/"), document.app.to_lowercase());
    let string_fields = [
        ("hostName", host.clone()),
        ("ipAddr", address.join(".")),
        ("statusPageUrl", format!("{home}actuator/info")),
        ("healthCheckUrl", format!("{home}actuator/health")),
        ("homePageUrl", home),
        ("vipAddress", vip.clone()),
        ("secureVipAddress", vip),
    ];
    let document =
        string_fields.into_iter().fold(document, |document, (name, text)| document.set(name, text.into()));
    document.set("securePort", json!({"$": 443, "@enabled": "false"})).set("countryId", 1.into()).set(
        "metadata",
        json!({"management.port": "8080", "zone": format!("zone-{}", number % 3), "version": "2.31.0"}),
    )
}

pub fn client() -> FailoverClient {
    FailoverClient::new(REQUEST_TIMEOUT)
}

/// Sends a request and panics if there is no response.
pub async fn send(client: &FailoverClient, addr: SocketAddr, request: &Request) -> ClientResponse {
    let response = client.send(addr, request).await;
    response.unwrap_or_else(|error| panic!("{} {} at {addr}: {error}", request.method(), request.path()))
}

/// Registers all documents concurrently across all nodes. Panics unless every response is 204.
pub fn register(runtime: &Runtime, addrs: &[SocketAddr], documents: &[Document]) {
    let mut connections = JoinSet::new();
    for job in spread(addrs, documents, Document::register, REGISTRATION_CONNECTIONS, UNTHROTTLED) {
        let task = async move {
            let client = client();
            for request in &job.requests {
                assert_eq!(send(&client, job.nodes[0], request).await.status, 204, "{request:?}");
            }
        };
        connections.spawn_on(task, runtime.handle());
    }
    runtime.block_on(connections.join_all());
}

/// Sends a registration to every node and returns the time of the first acknowledgment.
pub fn wait_for_first_write(runtime: &Runtime, addrs: &[SocketAddr], id: &str) -> Instant {
    let register = |addr: &SocketAddr| retry_until_success(*addr, Document::new("PROBE", id).register());
    runtime.block_on(async {
        let mut nodes: JoinSet<_> = addrs.iter().map(register).collect();
        let first = tokio::time::timeout(PROBE_TIMEOUT, nodes.join_next()).await;
        first.expect("no registration was acknowledged").expect("at least one node").expect("probe failed")
    })
}

/// Retries a request until it succeeds, and returns the time of the response.
pub async fn retry_until_success(addr: SocketAddr, request: Request) -> Instant {
    let client = client();
    loop {
        match client.send(addr, &request).await {
            Ok(response) if matches!(response.status, 200 | 204) => return Instant::now(),
            Ok(response) => assert_eq!(response.status, 503, "{request:?} at {addr}"),
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// One client's workload.
pub struct ClientJob {
    /// The nodes in failover order. The client sticks to the first one that responds.
    pub nodes: Vec<SocketAddr>,
    /// The requests, which are sent in a cycle.
    pub requests: Vec<Request>,
    /// Interval between request starts. Zero sends the next request as soon as the previous one completes.
    pub interval: Duration,
    /// Delay before the first request.
    pub delay: Duration,
}

pub const UNTHROTTLED: f64 = f64::INFINITY;

/// Distributes one request per document over connections that are each pinned to a node, at a total rate of
/// `per_sec`.
pub fn spread(
    addrs: &[SocketAddr],
    documents: &[Document],
    request: fn(&Document) -> Request,
    connections: usize,
    per_sec: f64,
) -> Vec<ClientJob> {
    let interval = Duration::from_secs_f64(connections as f64 / per_sec);
    let job = |(index, chunk): (usize, &[Document])| ClientJob {
        nodes: vec![addrs[index % addrs.len()]],
        requests: chunk.iter().map(request).collect(),
        interval,
        delay: interval.mul_f64(index as f64 / connections as f64),
    };
    documents.chunks(documents.len().div_ceil(connections).max(1)).enumerate().map(job).collect()
}

/// Running clients. Dropping this stops them.
pub struct BackgroundLoad {
    _clients: JoinSet<()>,
    stats: Arc<Mutex<LoadStats>>,
}

pub struct LoadStats {
    /// Latency of successful requests, including retries.
    pub latency: LatencyHistogram,
    /// The number of successful requests that failed over to another node.
    pub failovers: u64,
    /// The errors of requests that succeeded on no node.
    pub failures: Vec<String>,
    /// The longest time without a successful request.
    pub max_gap: Duration,
    since: Instant,
    last: Instant,
}

impl LoadStats {
    fn new() -> Self {
        let (latency, now) = (LatencyHistogram::default(), Instant::now());
        Self { latency, failovers: 0, failures: Vec::new(), max_gap: Duration::ZERO, since: now, last: now }
    }

    pub fn per_second(&self) -> f64 {
        self.latency.count() as f64 / self.last.duration_since(self.since).as_secs_f64().max(1e-9)
    }

    pub fn assert_no_lease_lost(&self) {
        let lost = self.failures.iter().find(|reason| reason.ends_with("returned 404"));
        assert_eq!(lost, None, "a live lease was lost");
    }
}

impl BackgroundLoad {
    pub fn start(runtime: &Runtime, jobs: impl IntoIterator<Item = ClientJob>) -> Self {
        let (mut clients, stats) = (JoinSet::new(), Arc::new(Mutex::new(LoadStats::new())));
        for job in jobs {
            clients.spawn_on(run_job(job, stats.clone()), runtime.handle());
        }
        Self { _clients: clients, stats }
    }

    /// Returns the statistics so far and resets them.
    pub fn take_stats(&self) -> LoadStats {
        let mut stats = std::mem::replace(&mut *self.stats.lock().expect("lock poisoned"), LoadStats::new());
        stats.max_gap = stats.max_gap.max(stats.last.elapsed());
        stats
    }
}

async fn run_job(job: ClientJob, stats: Arc<Mutex<LoadStats>>) {
    let (client, mut node, mut due) = (client(), 0, Instant::now() + job.delay);
    for request in job.requests.iter().cycle() {
        tokio::time::sleep_until(due.into()).await;
        let first_node = node;
        let result = client.send_with_failover(&job.nodes, &mut node, request).await;
        let mut stats = stats.lock().expect("lock poisoned");
        match result.map(|response| response.status) {
            Ok(200 | 204) => {
                // Measure latency from the scheduled time, to avoid coordinated omission.
                stats.latency.record(due.elapsed());
                stats.failovers += u64::from(node != first_node);
                stats.max_gap = stats.max_gap.max(stats.last.elapsed());
                stats.last = Instant::now();
            }
            Ok(status) => stats.failures.push(format!("{} returned {status}", request.path())),
            Err(error) => stats.failures.push(error),
        }
        due = if job.interval.is_zero() { Instant::now() } else { due + job.interval };
    }
}

pub fn addrs_except(addrs: &[SocketAddr], index: usize) -> Vec<SocketAddr> {
    addrs.iter().copied().filter(|addr| *addr != addrs[index]).collect()
}
