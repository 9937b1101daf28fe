//! The `paced` workload: simulates clients that renew and fetch the delta at Eureka's intervals.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::connection::{BenchConnection, RawRequest, ResponseSummary};
use super::drive::{FAILURE_BACKOFF, MeasurementWindow};
use super::fleet::Fleet;
use super::pace::{ClientSchedule, PreciseTimer};
use super::report::{ReportRow, RequestStats};
use super::{BenchError, connection, join_tasks};

/// Clients that share a connection for one kind of request. Each client uses one connection for renewals and
/// another for fetches.
pub(crate) struct PacedWorker {
    kind: PacedRequestKind,
    connection: BenchConnection,
    /// One request per client, or a single shared request.
    requests: Vec<RawRequest>,
    clients: usize,
    index: usize,
    worker_count: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PacedRequestKind {
    Renew,
    Fetch,
}

/// Schedules a client's fetch halfway between its renewal and the next client's.
const FETCH_OFFSET: f64 = 0.5;

/// Creates a renewal worker and a fetch worker per connection, skipping connections with no clients.
pub(crate) fn workers(fleet: &Fleet) -> Vec<PacedWorker> {
    let count = fleet.connections.min(fleet.instances);
    let worker = |index: usize, kind: PacedRequestKind| {
        let target = fleet.target_of(index);
        let renew = |number| connection::renew(target, &fleet.documents, number);
        PacedWorker {
            kind,
            connection: BenchConnection::new(Arc::clone(target)),
            requests: match kind {
                PacedRequestKind::Renew => fleet.assigned_to(index, fleet.instances).map(renew).collect(),
                PacedRequestKind::Fetch => vec![connection::delta(target, true)],
            },
            clients: fleet.instances,
            index,
            worker_count: count,
        }
    };
    (0..count)
        .flat_map(|index| [worker(index, PacedRequestKind::Renew), worker(index, PacedRequestKind::Fetch)])
        .collect()
}

/// Runs all workers until the window ends. `renew` and `fetch` are the per-client intervals.
pub(crate) async fn run(
    workers: Vec<PacedWorker>,
    renew: Duration,
    fetch: Duration,
    window: &MeasurementWindow,
) -> Result<Vec<ReportRow>, BenchError> {
    let mut tasks = JoinSet::new();
    for worker in workers {
        let interval = if worker.kind == PacedRequestKind::Renew { renew } else { fetch };
        tasks.spawn(worker.run(interval, window.clone()));
    }
    let (mut renewals, mut fetches) = (RequestStats::default(), RequestStats::default());
    for (kind, stats) in join_tasks(&mut tasks).await? {
        match kind {
            PacedRequestKind::Renew => renewals.merge(&stats),
            PacedRequestKind::Fetch => fetches.merge(&stats),
        }
    }
    Ok(vec![ReportRow::new("renew", renewals), ReportRow::new("delta", fetches).with_bytes()])
}

impl PacedWorker {
    async fn run(
        mut self,
        interval: Duration,
        window: MeasurementWindow,
    ) -> (PacedRequestKind, RequestStats) {
        let offset = if self.kind == PacedRequestKind::Fetch { FETCH_OFFSET } else { 0.0 };
        let mut schedule =
            ClientSchedule::new(window.start, interval, self.clients, self.index, self.worker_count, offset);
        let mut stats = RequestStats::default();
        let timer = PreciseTimer::high_resolution();
        while let Some((due, client)) = schedule.due() {
            if due >= window.end || !timer.sleep_until(due, &window).await {
                break;
            }
            schedule.advance();
            if window.is_past_grace(Instant::now()) {
                stats.not_sent += u64::from(window.contains(due));
                continue;
            }
            let request = &self.requests[client % self.requests.len()];
            let outcome = self.connection.exchange(request).await.and_then(ResponseSummary::error_for_status);
            stats.record(&window, due, &outcome);
            if outcome.is_err() {
                sleep(FAILURE_BACKOFF).await;
            }
        }
        stats.reconnects = self.connection.reconnects();
        (self.kind, stats)
    }
}
