//! A write load generator. Like a Eureka client, each client holds a keep-alive connection to one node and
//! fails over to the next.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::client::{Call, Client};
use super::tally::Tally;

/// A running load. Dropping it stops the clients.
pub struct Load {
    _clients: JoinSet<()>,
    pub tally: Tally,
}

/// One client's workload.
pub struct Job {
    /// The nodes in failover order. The client sticks to the first one that responds.
    pub nodes: Vec<SocketAddr>,
    /// The requests, which are sent in a cycle.
    pub calls: Vec<Call>,
    /// Interval between request starts. Zero sends the next request as soon as the previous one completes.
    pub interval: Duration,
    /// Delay before the first request.
    pub delay: Duration,
}

/// Distributes `calls` over connections to all nodes, at a total rate of `per_sec`.
pub fn spread(addrs: &[SocketAddr], calls: &[Call], connections: usize, per_sec: f64) -> Vec<Job> {
    let interval = Duration::from_secs_f64(connections as f64 / per_sec);
    let job = |(place, share): (usize, &[Call])| Job {
        nodes: vec![addrs[place % addrs.len()]],
        calls: share.to_vec(),
        interval,
        delay: interval.mul_f64(place as f64 / connections as f64),
    };
    calls.chunks(calls.len().div_ceil(connections)).enumerate().map(job).collect()
}

impl Load {
    pub fn start(runtime: &Runtime, jobs: impl IntoIterator<Item = Job>) -> Self {
        let tally = Tally::default();
        let mut clients = JoinSet::new();
        for job in jobs {
            clients.spawn_on(run(job, tally.clone()), runtime.handle());
        }
        Self { _clients: clients, tally }
    }
}

async fn run(job: Job, tally: Tally) {
    let mut nodes: Vec<Client> = job.nodes.into_iter().map(Client::new).collect();
    let mut due = Instant::now() + job.delay;
    for call in job.calls.iter().cycle() {
        tokio::time::sleep_until(due.into()).await;
        // Measure latency from the scheduled time, to avoid coordinated omission.
        write(&mut nodes, call, due, &tally).await;
        due = if job.interval.is_zero() { Instant::now() } else { due + job.interval };
    }
}

/// Sends a write, trying each node at most once.
async fn write(nodes: &mut [Client], call: &Call, due: Instant, tally: &Tally) {
    let mut reasons = Vec::new();
    for _ in 0..nodes.len() {
        match nodes[0].send(call).await {
            Ok(answer) if answer.status == 200 || answer.status == 204 => return tally.acknowledged(due),
            // Do not fail over: every node would return the same response.
            Ok(answer) if answer.status == 404 => return tally.failed(format!("{call:?} returned 404")),
            Ok(answer) => reasons.push(format!("{} returned {}", nodes[0].addr(), answer.status)),
            Err(error) => reasons.push(format!("{}: {error}", nodes[0].addr())),
        }
        nodes.rotate_left(1);
        tally.retried();
    }
    tally.failed(reasons.join(", "));
}
