//! Registers the benchmark's instances, assigns them to connections, and deregisters them afterward.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connection::{Answer, Connection, Failure};
use super::documents::Documents;
use super::error::BenchError;
use super::plan::Plan;
use super::request::{self, Request};
use super::target::Target;
use super::window::Halt;
use super::{gather, progress};

pub struct Fleet {
    pub documents: Documents,
    /// The number of instances registered during setup.
    pub instances: usize,
    pub connections: usize,
    pub halt: Halt,
    targets: Vec<Arc<Target>>,
    /// Any instance with a lower index may have been registered.
    touched: AtomicUsize,
}

/// The outcome of deregistering the instances.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Cancelled {
    pub cancelled: u64,
    /// Instances that no longer existed.
    pub gone: u64,
    /// Instances that could not be deregistered.
    pub left: u64,
}

/// Maximum number of setup and cleanup workers. More would not be faster.
const WORKERS_MAX: usize = 64;
const REGISTER_TRIES: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A worker skips its remaining instances after this many in a row failed on every server.
const CANCEL_FAILURES_MAX: u32 = 3;

impl Fleet {
    pub fn new(plan: &Plan, targets: Vec<Arc<Target>>, halt: Halt) -> Self {
        Self {
            documents: Documents::new(
                plan.document,
                &plan.app_prefix,
                plan.instances_per_app,
                plan.lease_secs,
            ),
            instances: plan.instances,
            connections: plan.connections,
            halt,
            targets,
            touched: AtomicUsize::new(0),
        }
    }

    pub fn targets(&self) -> &[Arc<Target>] {
        &self.targets
    }

    /// The server that this connection index targets.
    pub fn target_of(&self, connection: usize) -> &Arc<Target> {
        &self.targets[connection % self.targets.len()]
    }

    /// The index of the server to register this instance with. It is the target of the connection that uses
    /// the instance, because Netflix servers replicate with a delay.
    pub fn home(&self, number: usize) -> usize {
        number % self.connections % self.targets.len()
    }

    /// The indexes in `0..count` assigned to this connection. Never empty.
    pub fn share(&self, connection: usize, count: usize) -> impl Iterator<Item = usize> + use<> {
        (connection % count..count).step_by(self.connections)
    }

    /// Allocates an index for a new instance and marks it for cleanup.
    pub fn next_number(&self) -> usize {
        self.touched.fetch_add(1, Ordering::Relaxed)
    }

    /// Registers all instances, retrying transient failures.
    pub async fn register(self: &Arc<Self>) -> Result<(), BenchError> {
        let bar = progress::bar("registering", self.instances);
        let mut workers = JoinSet::new();
        for worker in 0..self.workers(self.instances) {
            let (fleet, bar) = (Arc::clone(self), bar.clone());
            workers.spawn(async move {
                let mut connections = fleet.connections_to_all();
                for number in (worker..fleet.instances).step_by(fleet.workers(fleet.instances)) {
                    fleet.register_one(&mut connections[fleet.home(number)], number).await?;
                    bar.inc(1);
                }
                Ok(())
            });
        }
        gather(&mut workers).await?.into_iter().collect()
    }

    async fn register_one(&self, connection: &mut Connection, number: usize) -> Result<(), BenchError> {
        let request = request::register(connection.target(), &self.documents, number);
        let mut tries = 0;
        while !self.halt.is_called() {
            tries += 1;
            match self.try_to_register(connection, number, &request).await {
                Ok(_) => break,
                Err(failure) if tries < REGISTER_TRIES && is_worth_another_try(&failure) => {
                    sleep(RETRY_PAUSE).await
                }
                Err(failure) => {
                    // The benchmark cannot run without this instance, so stop the other workers too.
                    self.halt.call();
                    return Err(BenchError::Register { url: connection.target().url(), failure });
                }
            }
        }
        Ok(())
    }

    async fn try_to_register(
        &self,
        connection: &mut Connection,
        number: usize,
        request: &Request,
    ) -> Result<Answer, Failure> {
        connection.connect().await?;
        // The registration may take effect even if no response arrives.
        self.touched.fetch_max(number + 1, Ordering::Relaxed);
        connection.exchange(request).await?.success()
    }

    /// Deregisters every instance that may have been registered.
    pub async fn cancel(self: &Arc<Self>) -> Result<Cancelled, BenchError> {
        let touched = self.touched.load(Ordering::Relaxed);
        let bar = progress::bar("cancelling", touched);
        let mut workers = JoinSet::new();
        for worker in 0..self.workers(touched) {
            let (fleet, bar) = (Arc::clone(self), bar.clone());
            workers.spawn(async move {
                let mut connections = fleet.connections_to_all();
                let (mut sum, mut failures) = (Cancelled::default(), 0);
                for number in (worker..touched).step_by(fleet.workers(touched)) {
                    bar.inc(1);
                    match fleet.cancel_one(&mut connections, number, failures).await {
                        Some(Answer { status: 404, .. }) => sum.gone += 1,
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
        let sums = gather(&mut workers).await?;
        Ok(sums.iter().fold(Cancelled::default(), |sum, one| Cancelled {
            cancelled: sum.cancelled + one.cancelled,
            gone: sum.gone + one.gone,
            left: sum.left + one.left,
        }))
    }

    /// Deregisters an instance at the server it was registered with, falling back to the others.
    async fn cancel_one(
        &self,
        connections: &mut [Connection],
        number: usize,
        failures: u32,
    ) -> Option<Answer> {
        if failures >= CANCEL_FAILURES_MAX {
            return None;
        }
        let count = connections.len();
        for place in (0..count).map(|further| (self.home(number) + further) % count) {
            let connection = &mut connections[place];
            let request = request::cancel(connection.target(), &self.documents, number);
            match connection.exchange(&request).await {
                Ok(answer) if answer.success().is_ok() || answer.status == 404 => return Some(answer),
                Ok(_) | Err(_) => {}
            }
        }
        None
    }

    fn connections_to_all(&self) -> Vec<Connection> {
        self.targets.iter().map(|target| Connection::new(Arc::clone(target))).collect()
    }

    fn workers(&self, count: usize) -> usize {
        count.min(self.connections).min(WORKERS_MAX)
    }
}

/// A server that is starting or has no leader may succeed shortly.
fn is_worth_another_try(failure: &Failure) -> bool {
    match failure {
        Failure::Status(status) => *status >= 500,
        _ => true,
    }
}
