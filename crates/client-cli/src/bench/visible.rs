//! The `visible` workload: registers new instances and polls the other servers until they return them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::connection::{BenchConnection, RequestFailure, ResponseSummary};
use super::drive::{FAILURE_BACKOFF, MeasurementWindow};
use super::fleet::Fleet;
use super::pace::{Pacer, PreciseTimer};
use super::report::{ReportRow, RequestStats};
use super::{BenchError, connection, join_tasks};

/// Delay between polls for an instance that is not visible yet.
const POLL_INTERVAL: Duration = Duration::from_micros(200);
/// Exceeds Eureka's worst-case replication delay, including retries.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(30);

/// Tracks one instance at a time, with connections to every server.
struct VisibilityWorker {
    fleet: Arc<Fleet>,
    window: MeasurementWindow,
    writers: Vec<BenchConnection>,
    readers: Vec<VisibilityPoller>,
    counts: VisibilityStats,
}

struct VisibilityPoller {
    connection: BenchConnection,
    timer: PreciseTimer,
}

struct VisibilityStats {
    registered: RequestStats,
    /// Propagation delay to each server.
    seen_at: Vec<RequestStats>,
    seen_at_all: RequestStats,
}

/// Checks that there are at least two servers, and at least one connection per server.
pub(crate) fn check(fleet: &Fleet) -> Result<(), BenchError> {
    match fleet.targets().len() {
        ..2 => Err(BenchError::TooFewUrls),
        servers if servers > fleet.connections => Err(BenchError::TooFewConnections),
        _ => Ok(()),
    }
}

/// Runs the workload until the window ends.
pub(crate) async fn run(
    fleet: &Arc<Fleet>,
    rate: Option<f64>,
    window: &MeasurementWindow,
) -> Result<Vec<ReportRow>, BenchError> {
    let mut tasks = JoinSet::new();
    let workers = (fleet.connections / fleet.targets().len()).max(1);
    for index in 0..workers {
        let worker = VisibilityWorker::new(Arc::clone(fleet), window.clone());
        tasks.spawn(worker.run(Pacer::new(rate, index, workers, window)));
    }
    let mut sum = VisibilityStats::new(fleet.targets().len());
    for counts in join_tasks(&mut tasks).await? {
        sum.merge(&counts);
    }
    let mut rows = vec![ReportRow::new("register", sum.registered)];
    for (target, stats) in fleet.targets().iter().zip(sum.seen_at) {
        rows.push(ReportRow::new(&format!("seen at {}", target.authority()), stats));
    }
    rows.push(ReportRow::new("seen at all others", sum.seen_at_all));
    Ok(rows)
}

impl VisibilityWorker {
    fn new(fleet: Arc<Fleet>, window: MeasurementWindow) -> Self {
        let connect = |target: &Arc<_>| BenchConnection::new(Arc::clone(target));
        let reader =
            |target| VisibilityPoller { connection: connect(target), timer: PreciseTimer::high_resolution() };
        let writers = fleet.targets().iter().map(connect).collect();
        let readers = fleet.targets().iter().map(reader).collect();
        let counts = VisibilityStats::new(fleet.targets().len());
        Self { fleet, window, writers, readers, counts }
    }

    async fn run(mut self, mut pace: Pacer) -> VisibilityStats {
        while let Some(due) = pace.next(&self.window).await {
            self.measure_propagation(due).await;
        }
        self.counts.registered.not_sent = pace.not_sent(&self.window);
        self.counts.registered.reconnects = self.writers.iter().map(BenchConnection::reconnects).sum();
        for (stats, reader) in self.counts.seen_at.iter_mut().zip(&self.readers) {
            stats.reconnects = reader.connection.reconnects();
        }
        self.counts
    }

    async fn measure_propagation(&mut self, due: Instant) {
        let number = self.fleet.allocate_index();
        let home = self.fleet.home_target(number);
        let writer = &mut self.writers[home];
        let register = connection::register(writer.target(), &self.fleet.documents, number);
        let outcome = writer.exchange(&register).await.and_then(ResponseSummary::error_for_status);
        let acknowledged = Instant::now();
        self.counts.registered.record(&self.window, due, &outcome);
        if outcome.is_err() {
            sleep(FAILURE_BACKOFF).await;
            return;
        }
        let (fleet, window) = (&self.fleet, &self.window);
        let others = self.readers.iter_mut().enumerate().filter(|(index, _)| *index != home);
        let polls = others.map(|(index, reader)| async move {
            (index, reader.poll_until_visible(fleet, number, acknowledged, window).await)
        });
        let mut latest = Some(acknowledged);
        for (index, seen) in join_all(polls).await {
            let stats = &mut self.counts.seen_at[index];
            match seen {
                Ok(seen) => {
                    stats.record_success(&self.window, acknowledged, seen, 0);
                    latest = latest.map(|latest| latest.max(seen));
                }
                Err(message) => {
                    latest = None;
                    if self.window.contains(acknowledged) {
                        stats.record_failure(message);
                    }
                }
            }
        }
        if let Some(latest) = latest {
            self.counts.seen_at_all.record_success(&self.window, acknowledged, latest, 0);
        }
    }
}

impl VisibilityPoller {
    /// Polls until this server returns the instance, and returns the time at which it did.
    async fn poll_until_visible(
        &mut self,
        fleet: &Fleet,
        number: usize,
        acknowledged: Instant,
        window: &MeasurementWindow,
    ) -> Result<Instant, String> {
        let read = connection::read_instance(self.connection.target(), &fleet.documents, number, false);
        loop {
            match self.connection.exchange(&read).await.and_then(ResponseSummary::error_for_status) {
                Ok(_) => return Ok(Instant::now()),
                Err(RequestFailure::Status(404)) => {}
                Err(failure) => return Err(failure.to_string()),
            }
            if window.is_stopped() || acknowledged.elapsed() > VISIBILITY_TIMEOUT {
                return Err(format!("not seen within {} s", VISIBILITY_TIMEOUT.as_secs()));
            }
            self.timer.sleep(POLL_INTERVAL).await;
        }
    }
}

impl VisibilityStats {
    fn new(targets: usize) -> Self {
        let seen_at = vec![RequestStats::default(); targets];
        Self { registered: RequestStats::default(), seen_at, seen_at_all: RequestStats::default() }
    }

    fn merge(&mut self, other: &Self) {
        self.registered.merge(&other.registered);
        for (stats, other) in self.seen_at.iter_mut().zip(&other.seen_at) {
            stats.merge(other);
        }
        self.seen_at_all.merge(&other.seen_at_all);
    }
}
