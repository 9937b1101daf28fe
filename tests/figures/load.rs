//! A write load generator. Like a Eureka client, each client holds a keep-alive connection to one node and
//! fails over to the next.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::client::{Client, RequestTemplate};
use super::tally::WriteStats;

/// A running load. Dropping it stops the clients.
pub struct WriteLoad {
    _clients: JoinSet<()>,
    pub stats: WriteStats,
}

/// One client's workload.
pub struct ClientJob {
    /// The nodes in failover order. The client sticks to the first one that responds.
    pub nodes: Vec<SocketAddr>,
    /// The requests, which are sent in a cycle.
    pub calls: Vec<RequestTemplate>,
    /// Interval between request starts. Zero sends the next request as soon as the previous one completes.
    pub interval: Duration,
    /// Delay before the first request.
    pub delay: Duration,
}

/// Distributes `calls` over connections to all nodes, at a total rate of `per_sec`.
pub fn spread(
    addrs: &[SocketAddr],
    calls: &[RequestTemplate],
    connections: usize,
    per_sec: f64,
) -> Vec<ClientJob> {
    let interval = Duration::from_secs_f64(connections as f64 / per_sec);
    let job = |(index, chunk): (usize, &[RequestTemplate])| ClientJob {
        nodes: vec![addrs[index % addrs.len()]],
        calls: chunk.to_vec(),
        interval,
        delay: interval.mul_f64(index as f64 / connections as f64),
    };
    calls.chunks(calls.len().div_ceil(connections)).enumerate().map(job).collect()
}

impl WriteLoad {
    pub fn start(runtime: &Runtime, jobs: impl IntoIterator<Item = ClientJob>) -> Self {
        let stats = WriteStats::default();
        let mut clients = JoinSet::new();
        for job in jobs {
            clients.spawn_on(run(job, stats.clone()), runtime.handle());
        }
        Self { _clients: clients, stats }
    }
}

async fn run(job: ClientJob, stats: WriteStats) {
    let mut nodes: Vec<Client> = job.nodes.into_iter().map(Client::new).collect();
    let mut due = Instant::now() + job.delay;
    for call in job.calls.iter().cycle() {
        tokio::time::sleep_until(due.into()).await;
        // Measure latency from the scheduled time, to avoid coordinated omission.
        write(&mut nodes, call, due, &stats).await;
        due = if job.interval.is_zero() { Instant::now() } else { due + job.interval };
    }
}

/// Sends a write, trying each node at most once.
async fn write(nodes: &mut [Client], call: &RequestTemplate, due: Instant, stats: &WriteStats) {
    let mut errors = Vec::new();
    for _ in 0..nodes.len() {
        match nodes[0].send(call).await {
            Ok(response) if response.status == 200 || response.status == 204 => {
                return stats.record_success(due);
            }
            // Do not fail over: every node would return the same response.
            Ok(response) if response.status == 404 => {
                return stats.record_failure(format!("{call:?} returned 404"));
            }
            Ok(response) => errors.push(format!("{} returned {}", nodes[0].addr(), response.status)),
            Err(error) => errors.push(format!("{}: {error}", nodes[0].addr())),
        }
        nodes.rotate_left(1);
        stats.record_retry();
    }
    stats.record_failure(errors.join(", "));
}
