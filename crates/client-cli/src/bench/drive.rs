//! Sends requests sequentially on each connection, either back to back or at a fixed rate.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::connection::{BenchConnection, BenchTarget, RawRequest, ResponseSummary};
use super::documents::InstanceGenerator;
use super::fleet::Fleet;
use super::pace::Pacer;
use super::plan::Resource;
use super::report::RequestStats;
use super::{BenchError, connection, join_tasks};

/// Delay after a failure, to avoid flooding a server that is refusing connections.
pub(crate) const FAILURE_BACKOFF: Duration = Duration::from_millis(20);

/// A connection and the requests that it cycles through.
pub(crate) struct LoadWorker {
    pub connection: BenchConnection,
    /// Never empty.
    pub requests: Vec<RawRequest>,
}

/// Repeatedly sends one request per instance, such as its registration or its renewal.
pub(crate) fn instance_workers(
    fleet: &Fleet,
    request: impl Fn(&BenchTarget, &InstanceGenerator, usize) -> RawRequest,
) -> Vec<LoadWorker> {
    workers(fleet, |index| {
        let request = |number| request(fleet.target_of(index), &fleet.documents, number);
        fleet.assigned_to(index, fleet.instances).map(request).collect()
    })
}

pub(crate) fn fetch_workers(fleet: &Fleet, resource: Resource, gzip: bool) -> Vec<LoadWorker> {
    match resource {
        Resource::Apps => workers(fleet, |index| vec![connection::read_all(fleet.target_of(index), gzip)]),
        Resource::App => workers(fleet, |index| {
            let (target, documents) = (fleet.target_of(index), &fleet.documents);
            let read = |app| connection::read_app(target, documents, documents.first_instance_of(app), gzip);
            fleet.assigned_to(index, documents.apps(fleet.instances)).map(read).collect()
        }),
        Resource::Instance => instance_workers(fleet, |target, documents, number| {
            connection::read_instance(target, documents, number, gzip)
        }),
    }
}

pub(crate) fn delta_workers(fleet: &Fleet, gzip: bool) -> Vec<LoadWorker> {
    workers(fleet, |index| vec![connection::delta(fleet.target_of(index), gzip)])
}

/// Creates one worker per connection. `requests` builds the requests for a connection index.
pub(crate) fn workers(fleet: &Fleet, requests: impl Fn(usize) -> Vec<RawRequest>) -> Vec<LoadWorker> {
    let worker = |index: usize| LoadWorker {
        connection: BenchConnection::new(Arc::clone(fleet.target_of(index))),
        requests: requests(index),
    };
    (0..fleet.connections).map(worker).collect()
}

/// Runs all workers until the window ends. If a rate is set, they share it round-robin.
pub(crate) async fn run_workers(
    workers: Vec<LoadWorker>,
    rate: Option<f64>,
    window: &MeasurementWindow,
) -> Result<RequestStats, BenchError> {
    let mut tasks = JoinSet::new();
    let count = workers.len();
    for (index, worker) in workers.into_iter().enumerate() {
        tasks.spawn(worker.run(Pacer::new(rate, index, count, window), window.clone()));
    }
    let mut total = RequestStats::default();
    for stats in join_tasks(&mut tasks).await? {
        total.merge(&stats);
    }
    Ok(total)
}

impl LoadWorker {
    async fn run(mut self, mut pace: Pacer, window: MeasurementWindow) -> RequestStats {
        let mut stats = RequestStats::default();
        for request in self.requests.iter().cycle() {
            let Some(started) = pace.next(&window).await else { break };
            let outcome = self.connection.exchange(request).await.and_then(ResponseSummary::error_for_status);
            stats.record(&window, started, &outcome);
            if outcome.is_err() {
                sleep(FAILURE_BACKOFF).await;
            }
        }
        stats.not_sent = pace.not_sent(&window);
        stats.reconnects = self.connection.reconnects();
        stats
    }
}

/// A shared flag that stops all workers from sending further requests.
#[derive(Debug, Clone, Default)]
pub struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Requests due within the window may be sent up to this long after it, so the last ones are not dropped.
const LATE_SEND_GRACE_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct MeasurementWindow {
    /// Start of the warm-up.
    pub start: Instant,
    /// End of the warm-up.
    pub measure_from: Instant,
    pub end: Instant,
    stop_flag: StopFlag,
}

impl MeasurementWindow {
    pub fn starting_now(warm_up: Duration, duration: Duration, stop_flag: StopFlag) -> Self {
        let start = Instant::now();
        let measure_from = start + warm_up;
        Self { start, measure_from, end: measure_from + duration, stop_flag }
    }

    pub fn contains(&self, time: Instant) -> bool {
        (self.measure_from..self.end).contains(&time)
    }

    /// Whether the grace period has ended too, so that overdue requests are dropped.
    pub fn is_past_grace(&self, now: Instant) -> bool {
        now >= self.end + LATE_SEND_GRACE_PERIOD || self.is_stopped()
    }

    /// Whether to stop scheduling new requests.
    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.end || self.is_stopped()
    }

    pub fn is_stopped(&self) -> bool {
        self.stop_flag.is_set()
    }

    pub fn duration(&self) -> Duration {
        self.end - self.measure_from
    }
}

const DRAWS_PER_SECOND: u8 = 5;
const TEMPLATE: &str = "{msg:<12} [{bar:40}] {pos}/{len}";
const UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// Creates a progress bar of length `steps`. Nothing is drawn without a terminal.
pub(crate) fn bar(label: &'static str, steps: usize) -> ProgressBar {
    let target = ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND);
    let style = ProgressStyle::with_template(TEMPLATE).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(Some(steps as u64), target)
        .with_style(style.progress_chars("=> "))
        .with_message(label)
        .with_finish(ProgressFinish::AndClear)
}

/// Displays the benchmark's elapsed time. Never returns.
pub(crate) async fn show_elapsed(window: &MeasurementWindow) -> Infallible {
    let seconds = (window.end - window.start).as_secs_f64().ceil() as u64;
    let bar = bar("warming up", usize::try_from(seconds).unwrap_or(usize::MAX));
    loop {
        let now = Instant::now();
        if now >= window.measure_from {
            bar.set_message("measuring");
        }
        bar.set_position(now.saturating_duration_since(window.start).as_secs().min(seconds));
        sleep(UPDATE_INTERVAL).await;
    }
}
