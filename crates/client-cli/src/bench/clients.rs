//! The `paced` workload with a connection per client. Each client registers, fetches the registry, and then renews
//! and fetches the delta. Like Eureka's Java client, it reconnects to the next server after a failure.
//! Like Spring, it returns a server's cookie until then.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::connection::{BenchConnection, BenchTarget, RawRequest, RequestFailure, ResponseSummary};
use super::drive::MeasurementWindow;
use super::fleet::Fleet;
use super::plan::ClientTiming;
use super::report::{ReportRow, RequestStats};
use super::{BenchError, connection, join_tasks};

const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
enum Call {
    Register,
    Fetch,
    Renew,
    Delta,
}

/// Indexed by [`Call`]. Shared, because a histogram per client would take too much memory.
type SharedStats = Arc<Mutex<[RequestStats; 4]>>;

struct Client {
    fleet: Arc<Fleet>,
    number: usize,
    timing: ClientTiming,
    target: usize,
    connection: BenchConnection,
    window: MeasurementWindow,
    stats: SharedStats,
}

/// Starts the clients evenly over one renewal interval, and runs them until the window ends.
pub(crate) async fn run(
    fleet: &Arc<Fleet>,
    timing: ClientTiming,
    window: &MeasurementWindow,
) -> Result<Vec<ReportRow>, BenchError> {
    let (mut tasks, stats) = (JoinSet::new(), SharedStats::default());
    for index in 0..fleet.instances {
        let start = window.start + timing.renew.mul_f64(index as f64 / fleet.instances as f64);
        if !wait_until(start, window).await {
            break;
        }
        let number = fleet.allocate_index();
        let target = fleet.home_target(number);
        let connection = BenchConnection::with_cookies(Arc::clone(&fleet.targets()[target]));
        let (fleet, window, stats) = (Arc::clone(fleet), window.clone(), stats.clone());
        tasks.spawn(Client { fleet, number, timing, target, connection, window, stats }.run(start));
    }
    wait_until(window.end, window).await;
    if window.is_stopped() {
        tasks.shutdown().await;
    }
    join_tasks(&mut tasks).await?;
    let [register, fetch, renew, delta] = std::mem::take(&mut *lock(&stats));
    Ok(vec![
        ReportRow::new("renew", renew),
        ReportRow::new("delta", delta).with_bytes(),
        ReportRow::new("register", register),
        ReportRow::new("fetch", fetch).with_bytes(),
    ])
}

/// Returns whether the window is still open.
async fn wait_until(due: Instant, window: &MeasurementWindow) -> bool {
    while Instant::now() < due && !window.is_over(Instant::now()) {
        sleep(due.saturating_duration_since(Instant::now()).min(STOP_CHECK_INTERVAL)).await;
    }
    !window.is_over(Instant::now())
}

impl Client {
    async fn run(mut self, start: Instant) {
        let (mut renewal_due, mut fetch_due) = (start, start);
        let (mut is_registered, mut has_fetched) = (false, false);
        while renewal_due.min(fetch_due).max(Instant::now()) < self.window.end {
            sleep_until(renewal_due.min(fetch_due)).await;
            if renewal_due <= fetch_due {
                is_registered = is_registered
                    && !matches!(self.call(Call::Renew).await, Err(RequestFailure::Status(404)));
                is_registered = is_registered || self.call(Call::Register).await.is_ok();
                renewal_due += self.timing.renew;
            } else {
                has_fetched &= !self.connection.owes_full_fetch();
                has_fetched |= self.call(if has_fetched { Call::Delta } else { Call::Fetch }).await.is_ok();
                fetch_due += self.timing.fetch;
            }
        }
        // Closing the connection early would make the end of the run cheaper than its middle.
        sleep_until(self.window.end).await;
    }

    /// Tries each server at most once. Only the final outcome is recorded, with the total latency.
    async fn call(&mut self, call: Call) -> Result<ResponseSummary, RequestFailure> {
        let (started, servers) = (Instant::now(), self.fleet.targets().len());
        let mut failovers = 0;
        let outcome = loop {
            let request = self.request(call, self.connection.target());
            let response = timeout(self.timing.timeout, self.connection.exchange(&request)).await;
            let outcome = response.unwrap_or(Err(RequestFailure::Timeout(self.timing.timeout)));
            let outcome = outcome.and_then(ResponseSummary::error_for_status);
            if matches!(outcome, Ok(_) | Err(RequestFailure::Status(..=428 | 430..=499))) {
                break outcome;
            }
            self.target = (self.target + 1) % servers;
            self.connection = BenchConnection::with_cookies(Arc::clone(&self.fleet.targets()[self.target]));
            failovers += 1;
            if failovers == servers {
                break outcome;
            }
        };
        self.connection.release_buffer();
        let stats = &mut lock(&self.stats)[call as usize];
        stats.record(&self.window, started, &outcome);
        stats.reconnects += failovers as u64;
        outcome
    }

    fn request(&self, call: Call, target: &BenchTarget) -> RawRequest {
        match call {
            Call::Register => connection::register(target, &self.fleet.documents, self.number),
            Call::Fetch => self.connection.fetch_request(""),
            Call::Renew => connection::renew(target, &self.fleet.documents, self.number),
            Call::Delta => self.connection.fetch_request("/delta"),
        }
    }
}
