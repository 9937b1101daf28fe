//! A load generator for servers that implement the Eureka protocol.
//!
//! A [`plan::Plan`] specifies the servers and the workload. The [`fleet`] registers the instances, and
//! [`check`] validates one response from each server. Each connection then sends requests ([`drive`]) and
//! records its own statistics. Finally the fleet deregisters the instances and [`report`] merges the results.
//! Only the Eureka protocol is used, so any compatible server can be benchmarked.

pub mod documents;
pub mod plan;
pub mod report;

mod check;
mod error;
mod fleet;
mod target;

mod drive;
mod fetch;
mod paced;
mod register;
mod renew;
mod visible;

mod alarm;
mod pace;
mod schedule;
mod tally;
mod window;

mod connection;
mod framing;
mod request;

mod progress;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

pub use self::error::BenchError;
use self::fleet::{Cancelled, Fleet};
use self::plan::{Plan, Workload};
use self::report::{Report, Row};
use self::target::Target;
use self::window::{Halt, Window};

/// How long to drain in-flight requests after a signal. A registration that lands after cleanup would leak.
const STOP_PATIENCE: Duration = Duration::from_secs(2);

/// Runs the benchmark until it completes or `stop` yields a signal name, then deregisters the instances.
///
/// Requests that fail during the measurement are counted in the report rather than returned as errors.
pub async fn run(plan: &Plan, stop: impl Future<Output = &'static str>) -> Result<Report, BenchError> {
    let mut targets = Vec::new();
    for url in &plan.urls {
        let lookup = |source| BenchError::Lookup { url: url.to_string(), source };
        targets.push(Arc::new(Target::find(url.clone()).await.map_err(lookup)?));
    }
    let halt = Halt::default();
    let fleet = Arc::new(Fleet::new(plan, targets, halt.clone()));
    if plan.workload == Workload::Visible {
        visible::check(&fleet)?;
    }
    let outcome = {
        let mut measurement = pin!(measure(plan, &fleet));
        tokio::select! {
            outcome = &mut measurement => outcome,
            signal = stop => {
                halt.call();
                // The result is no longer needed.
                let _ = timeout(STOP_PATIENCE, measurement).await;
                Err(BenchError::Stopped { signal })
            }
        }
    };
    let cleanup = cancel(plan, &fleet).await;
    match (outcome, cleanup) {
        (Ok(rows), cleanup) => Ok(Report::new(plan, &rows, cleanup?)),
        (Err(error), Ok(Some(Cancelled { left, .. }))) if left > 0 => {
            Err(BenchError::Left { error: Box::new(error), left })
        }
        (Err(error), _) => Err(error),
    }
}

async fn cancel(plan: &Plan, fleet: &Arc<Fleet>) -> Result<Option<Cancelled>, BenchError> {
    if plan.keep { Ok(None) } else { fleet.cancel().await.map(Some) }
}

async fn measure(plan: &Plan, fleet: &Arc<Fleet>) -> Result<Vec<Row>, BenchError> {
    fleet.register().await?;
    check::answers(fleet, plan.workload).await?;
    // Build the requests before the measurement window starts.
    match plan.workload {
        Workload::Register => drive(plan, fleet, register::lanes(fleet)).await,
        Workload::Renew => drive(plan, fleet, renew::lanes(fleet)).await,
        Workload::Fetch { resource, gzip } => drive(plan, fleet, fetch::lanes(fleet, resource, gzip)).await,
        Workload::Delta { gzip } => drive(plan, fleet, fetch::delta_lanes(fleet, gzip)).await,
        Workload::Visible => {
            let window = window(plan, fleet);
            with_progress(visible::run(fleet, plan.rate, &window), &window).await
        }
        Workload::Paced { renew, fetch } => {
            let lanes = paced::lanes(fleet);
            let window = window(plan, fleet);
            with_progress(paced::run(lanes, renew, fetch, &window), &window).await
        }
    }
}

async fn drive(plan: &Plan, fleet: &Fleet, lanes: Vec<drive::Lane>) -> Result<Vec<Row>, BenchError> {
    let window = window(plan, fleet);
    let tally = with_progress(drive::all(lanes, plan.rate, &window), &window).await?;
    let row = Row::new(plan.workload.name(), tally);
    let reads = matches!(plan.workload, Workload::Fetch { .. } | Workload::Delta { .. });
    Ok(vec![if reads { row.with_bytes() } else { row }])
}

fn window(plan: &Plan, fleet: &Fleet) -> Window {
    Window::starting_now(plan.warm_up, plan.duration, fleet.halt.clone())
}

/// Shows a progress bar until `work` completes.
async fn with_progress<T>(work: impl Future<Output = T>, window: &Window) -> T {
    tokio::select! {
        done = work => done,
        never = progress::follow(window) => match never {},
    }
}

/// Collects the results of all tasks.
async fn gather<T: 'static>(tasks: &mut JoinSet<T>) -> Result<Vec<T>, BenchError> {
    let mut done = Vec::with_capacity(tasks.len());
    while let Some(joined) = tasks.join_next().await {
        done.push(joined.map_err(|error| BenchError::Task(error.to_string()))?);
    }
    Ok(done)
}
