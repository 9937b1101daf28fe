//! Registers the benchmark's instances, assigns them to connections, and deregisters them afterward.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connection::{BenchConnection, BenchTarget, RawRequest, RequestFailure, ResponseSummary};
use super::documents::InstanceGenerator;
use super::drive::StopFlag;
use super::plan::BenchPlan;
use super::{BenchError, connection, drive, join_tasks};

pub(crate) struct Fleet {
    pub documents: InstanceGenerator,
    /// The number of instances registered during setup.
    pub instances: usize,
    pub connections: usize,
    pub stop_flag: StopFlag,
    targets: Vec<Arc<BenchTarget>>,
    /// Any instance with a lower index may have been registered.
    high_water_mark: AtomicUsize,
}

/// The outcome of deregistering the instances.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct CleanupSummary {
    pub cancelled: u64,
    /// Instances that no longer existed.
    pub gone: u64,
    /// Instances that could not be deregistered.
    pub left: u64,
}

/// Maximum number of setup and cleanup workers. Higher concurrency does not improve throughput.
const MAX_WORKERS: usize = 64;
const MAX_REGISTER_ATTEMPTS: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// A worker skips its remaining instances after this many in a row failed on every server.
const MAX_CONSECUTIVE_FAILURES: u32 = 3;

impl Fleet {
    pub(crate) fn new(plan: &BenchPlan, targets: Vec<Arc<BenchTarget>>, stop_flag: StopFlag) -> Self {
        Self {
            documents: InstanceGenerator::new(
                plan.document,
                &plan.app_prefix,
                plan.instances_per_app,
                plan.lease_secs,
            )
            .with_renewal_interval(plan.workload.renewal_interval()),
            instances: plan.instances,
            connections: plan.connections,
            stop_flag,
            targets,
            high_water_mark: AtomicUsize::new(0),
        }
    }

    pub(crate) fn targets(&self) -> &[Arc<BenchTarget>] {
        &self.targets
    }

    /// The server that this connection index targets.
    pub(crate) fn target_of(&self, connection: usize) -> &Arc<BenchTarget> {
        &self.targets[connection % self.targets.len()]
    }

    /// The index of the server to register this instance with. It is the target of the connection that uses
    /// the instance, because Netflix servers replicate with a delay.
    pub(crate) fn home_target(&self, number: usize) -> usize {
        number % self.connections % self.targets.len()
    }

    /// The indexes in `0..count` assigned to this connection. Never empty.
    pub(crate) fn assigned_to(&self, connection: usize, count: usize) -> impl Iterator<Item = usize> + use<> {
        (connection % count..count).step_by(self.connections)
    }

    /// Allocates an index for a new instance and marks it for cleanup.
    pub(crate) fn allocate_index(&self) -> usize {
        self.high_water_mark.fetch_add(1, Ordering::Relaxed)
    }

    /// Registers all instances, retrying transient failures.
    pub(crate) async fn register(self: &Arc<Self>) -> Result<(), BenchError> {
        let bar = drive::bar("registering", self.instances);
        let mut workers = JoinSet::new();
        for worker in 0..self.workers(self.instances) {
            let (fleet, bar) = (Arc::clone(self), bar.clone());
            workers.spawn(async move {
                let mut connections = fleet.connections_to_all();
                for number in (worker..fleet.instances).step_by(fleet.workers(fleet.instances)) {
                    fleet.register_one(&mut connections[fleet.home_target(number)], number).await?;
                    bar.inc(1);
                }
                Ok(())
            });
        }
        join_tasks(&mut workers).await?.into_iter().collect()
    }

    async fn register_one(&self, connection: &mut BenchConnection, number: usize) -> Result<(), BenchError> {
        let request = connection::register(connection.target(), &self.documents, number);
        let mut attempts = 0;
        while !self.stop_flag.is_set() {
            attempts += 1;
            match self.try_to_register(connection, number, &request).await {
                Ok(_) => break,
                Err(failure) if attempts < MAX_REGISTER_ATTEMPTS && is_retryable(&failure) => {
                    sleep(RETRY_DELAY).await
                }
                Err(failure) => {
                    // The benchmark cannot run without this instance, so stop the other workers too.
                    self.stop_flag.set();
                    return Err(BenchError::Register { url: connection.target().url(), failure });
                }
            }
        }
        Ok(())
    }

    async fn try_to_register(
        &self,
        connection: &mut BenchConnection,
        number: usize,
        request: &RawRequest,
    ) -> Result<ResponseSummary, RequestFailure> {
        connection.connect().await?;
        // The registration may take effect even if no response arrives.
        self.high_water_mark.fetch_max(number + 1, Ordering::Relaxed);
        connection.exchange(request).await?.error_for_status()
    }

    /// Deregisters every instance that may have been registered.
    pub(crate) async fn deregister(self: &Arc<Self>) -> Result<CleanupSummary, BenchError> {
        let high_water_mark = self.high_water_mark.load(Ordering::Relaxed);
        let bar = drive::bar("cancelling", high_water_mark);
        let mut workers = JoinSet::new();
        for worker in 0..self.workers(high_water_mark) {
            let (fleet, bar) = (Arc::clone(self), bar.clone());
            workers.spawn(async move {
                let mut connections = fleet.connections_to_all();
                let (mut sum, mut failures) = (CleanupSummary::default(), 0);
                for number in (worker..high_water_mark).step_by(fleet.workers(high_water_mark)) {
                    bar.inc(1);
                    match fleet.deregister_one(&mut connections, number, failures).await {
                        Some(ResponseSummary { status: 404, .. }) => sum.gone += 1,
                        Some(_) => sum.cancelled += 1,
                        None => {
                            sum.left += 1;
                            failures += 1;
                            continue;
                        }
                    }
                    failures = 0;
                }
                sum
            });
        }
        let sums = join_tasks(&mut workers).await?;
        Ok(sums.iter().fold(CleanupSummary::default(), |sum, one| CleanupSummary {
            cancelled: sum.cancelled + one.cancelled,
            gone: sum.gone + one.gone,
            left: sum.left + one.left,
        }))
    }

    /// Deregisters an instance at the server it was registered with, falling back to the others.
    async fn deregister_one(
        &self,
        connections: &mut [BenchConnection],
        number: usize,
        failures: u32,
    ) -> Option<ResponseSummary> {
        if failures >= MAX_CONSECUTIVE_FAILURES {
            return None;
        }
        let count = connections.len();
        for index in (0..count).map(|offset| (self.home_target(number) + offset) % count) {
            let connection = &mut connections[index];
            let request = connection::cancel(connection.target(), &self.documents, number);
            match connection.exchange(&request).await {
                Ok(response) if response.error_for_status().is_ok() || response.status == 404 => {
                    return Some(response);
                }
                Ok(_) | Err(_) => {}
            }
        }
        None
    }

    fn connections_to_all(&self) -> Vec<BenchConnection> {
        self.targets.iter().map(|target| BenchConnection::new(Arc::clone(target))).collect()
    }

    fn workers(&self, count: usize) -> usize {
        count.min(self.connections).min(MAX_WORKERS)
    }
}

/// Failures from a server that is starting or has no leader are transient.
fn is_retryable(failure: &RequestFailure) -> bool {
    match failure {
        RequestFailure::Status(status) => *status >= 500,
        _ => true,
    }
}
