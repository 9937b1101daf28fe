//! A load generator for servers that implement the Eureka protocol.
//!
//! A [`plan::BenchPlan`] specifies the servers and the workload. The `fleet` registers the instances, and
//! `check` validates one response from each server. Each connection then sends requests (`drive`) and
//! records its own statistics. Finally the fleet deregisters the instances and [`report`] merges the results.
//! Only the Eureka protocol is used, so any compatible server can be benchmarked.

mod check;
mod clients;
mod connection;
pub mod documents;
mod drive;
mod fleet;
mod framing;
mod pace;
mod paced;
pub mod plan;
pub mod report;
mod visible;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use connection::{BenchTarget, RequestFailure};
use drive::{MeasurementWindow, StopFlag};
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::fleet::{CleanupSummary, Fleet};
use self::plan::{BenchPlan, Workload};
use self::report::{BenchReport, ReportRow};

/// How long to drain in-flight requests after a signal. A registration that lands after cleanup would leak.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the benchmark until it completes or `stop` yields a signal name, then deregisters the instances.
///
/// Requests that fail during the measurement are counted in the report rather than returned as errors.
pub async fn run(
    plan: &BenchPlan,
    stop: impl Future<Output = &'static str>,
) -> Result<BenchReport, BenchError> {
    let mut targets = Vec::new();
    for url in &plan.urls {
        let lookup = |source| BenchError::Lookup { url: url.to_string(), source };
        targets.push(Arc::new(BenchTarget::resolve(url.clone(), plan.tls.clone()).await.map_err(lookup)?));
    }
    let stop_flag = StopFlag::default();
    let fleet = Arc::new(Fleet::new(plan, targets, stop_flag.clone()));
    if plan.workload == Workload::Visible {
        visible::check(&fleet)?;
    }
    let outcome = {
        let mut measurement = pin!(measure(plan, &fleet));
        tokio::select! {
            outcome = &mut measurement => outcome,
            signal = stop => {
                stop_flag.set();
                // The result is no longer needed.
                let _ = timeout(DRAIN_TIMEOUT, measurement).await;
                Err(BenchError::Interrupted { signal })
            }
        }
    };
    let cleanup = clean_up(plan, &fleet).await;
    match (outcome, cleanup) {
        (Ok(rows), cleanup) => Ok(BenchReport::new(plan, &rows, cleanup?)),
        (Err(error), Ok(Some(CleanupSummary { left, .. }))) if left > 0 => {
            Err(BenchError::CleanupIncomplete { error: Box::new(error), left })
        }
        (Err(error), _) => Err(error),
    }
}

async fn clean_up(plan: &BenchPlan, fleet: &Arc<Fleet>) -> Result<Option<CleanupSummary>, BenchError> {
    if plan.keep { Ok(None) } else { fleet.deregister().await.map(Some) }
}

async fn measure(plan: &BenchPlan, fleet: &Arc<Fleet>) -> Result<Vec<ReportRow>, BenchError> {
    // Simulated clients register themselves, as part of the measurement.
    if !matches!(plan.workload, Workload::Clients(_)) {
        fleet.register().await?;
        check::verify_responses(fleet, plan.workload).await?;
    }
    // Build the requests before the measurement window starts.
    match plan.workload {
        Workload::Register => drive(plan, fleet, drive::instance_workers(fleet, connection::register)).await,
        Workload::Renew => drive(plan, fleet, drive::instance_workers(fleet, connection::renew)).await,
        Workload::Fetch { resource, gzip } => {
            drive(plan, fleet, drive::fetch_workers(fleet, resource, gzip)).await
        }
        Workload::Delta { gzip } => drive(plan, fleet, drive::delta_workers(fleet, gzip)).await,
        Workload::Visible => {
            let window = window(plan, fleet);
            with_progress(visible::run(fleet, plan.rate, &window), &window).await
        }
        Workload::Clients(timing) => {
            let window = window(plan, fleet);
            with_progress(clients::run(fleet, timing, &window), &window).await
        }
        Workload::Paced { renew, fetch } => {
            let workers = paced::workers(fleet);
            let window = window(plan, fleet);
            with_progress(paced::run(workers, renew, fetch, &window), &window).await
        }
    }
}

async fn drive(
    plan: &BenchPlan,
    fleet: &Fleet,
    workers: Vec<drive::LoadWorker>,
) -> Result<Vec<ReportRow>, BenchError> {
    let window = window(plan, fleet);
    let stats = with_progress(drive::run_workers(workers, plan.rate, &window), &window).await?;
    let row = ReportRow::new(plan.workload.name(), stats);
    let reads = matches!(plan.workload, Workload::Fetch { .. } | Workload::Delta { .. });
    Ok(vec![if reads { row.with_bytes() } else { row }])
}

fn window(plan: &BenchPlan, fleet: &Fleet) -> MeasurementWindow {
    MeasurementWindow::starting_now(plan.warm_up, plan.duration, fleet.stop_flag.clone())
}

/// Shows a progress bar until `work` completes.
async fn with_progress<T>(work: impl Future<Output = T>, window: &MeasurementWindow) -> T {
    tokio::select! {
        done = work => done,
        never = drive::show_elapsed(window) => match never {},
    }
}

/// Collects the results of all tasks.
async fn join_tasks<T: 'static>(tasks: &mut JoinSet<T>) -> Result<Vec<T>, BenchError> {
    let mut done = Vec::with_capacity(tasks.len());
    while let Some(joined) = tasks.join_next().await {
        done.push(joined.map_err(|error| BenchError::Task(error.to_string()))?);
    }
    Ok(done)
}

#[derive(Debug, Error)]
pub enum BenchError {
    #[error("cannot resolve the host of {url}; check the name in --urls: {source}")]
    Lookup { url: String, source: io::Error },
    #[error("cannot register instances at {url}: {failure}{}", hint(failure))]
    Register { url: String, failure: RequestFailure },
    #[error("cannot read from {url} before the benchmark: {failure}{}", hint(failure))]
    Read { url: String, failure: RequestFailure },
    #[error(
        "{url} rejects reads with 403; a standalone Netflix server does this for five minutes after startup, \
         and always for the delta if disableDelta is set"
    )]
    Forbidden { url: String },
    #[error("{url} does not return the registered instances after {waited_secs} s: {reason}")]
    InstancesNotVisible { url: String, waited_secs: u64, reason: String },
    #[error("bench visible needs at least two URLs in --urls: it writes to one and reads from the others")]
    TooFewUrls,
    #[error("bench visible needs a connection per server; set --connections to at least the number of URLs")]
    TooFewConnections,
    #[error("a benchmark task failed (this is a bug): {0}")]
    Task(String),
    #[error("{error}; {left} instances could not be deregistered and remain until their leases expire")]
    CleanupIncomplete { error: Box<BenchError>, left: u64 },
    #[error("interrupted by {signal}; no report was produced")]
    Interrupted { signal: &'static str },
}

impl BenchError {
    /// The URL of the server that responded with 401, if any.
    pub fn unauthorized_url(&self) -> Option<&str> {
        match self {
            Self::Register { url, failure: RequestFailure::Status(401) }
            | Self::Read { url, failure: RequestFailure::Status(401) } => Some(url),
            Self::CleanupIncomplete { error, .. } => error.unauthorized_url(),
            _ => None,
        }
    }
}

/// A hint to append to the message of a setup failure.
fn hint(failure: &RequestFailure) -> &'static str {
    match failure {
        RequestFailure::Status(401) => "",
        RequestFailure::Status(403) => "; the user or token needs the write role",
        RequestFailure::Status(404 | 405) => {
            "; --urls must point to the Eureka API, usually http://HOST:PORT/eureka"
        }
        RequestFailure::Tls(_) => "; check --ca-file, and that the server speaks HTTPS under this name",
        _ => "; check the server URLs in --urls",
    }
}
