//! The Tokio runtime adapter for openraft. Adds a seedable RNG for simulations, and panic monitoring.

use std::future::Future;
use std::time::Duration;
use std::{io, thread};

use futures_util::FutureExt;
use openraft::OptionalSend;
use openraft::impls::TokioRuntime;
use openraft::rt::AsyncRuntime;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use rs_registry_core::cluster::ClusterId;
use rs_registry_support::runtime::{blocking, next_seed};
use tokio::sync::watch;

/// Generates a random cluster ID.
pub fn new_cluster_id() -> ClusterId {
    ClusterId::new(RaftRuntime::thread_rng().random())
}

#[derive(Debug)]
pub struct RaftRuntime(TokioRuntime);

impl AsyncRuntime for RaftRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = StdRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(monitored(future).boxed())
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        match next_seed(|seed| StdRng::seed_from_u64(seed).next_u64()) {
            Some(seed) => StdRng::seed_from_u64(seed.rotate_left(32)),
            None => StdRng::from_rng(&mut rand::rng()),
        }
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(f: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        blocking(f)
    }
}

tokio::task_local! {
    /// The monitor of the node that owns the current task. Spawned tasks inherit it.
    static PANICS: PanicMonitor;
}

/// Shared flag that is set when any of the node's Raft tasks panics.
///
/// openraft detects only some panics: it keeps running without the task that applies entries or one that
/// replicates to a follower.
#[derive(Debug, Clone, Default)]
pub(super) struct PanicMonitor(watch::Sender<bool>);

impl PanicMonitor {
    /// Runs `start` and records panics in every task that it spawns, transitively.
    pub(crate) async fn watch<F: Future>(&self, start: F) -> F::Output {
        PANICS.scope(self.clone(), start).await
    }

    pub(crate) fn has_panicked(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until a task has panicked.
    pub(crate) async fn wait_for_panic(&self) {
        // Cannot fail: `self` owns the sender.
        drop(self.0.subscribe().wait_for(|has_panicked| *has_panicked).await);
    }
}

/// Wraps a task before it is spawned, so that a panic is recorded with the owning node's monitor, if any.
fn monitored<F: Future>(task: F) -> impl Future<Output = F::Output> {
    let panics = PANICS.try_with(PanicMonitor::clone).ok();
    async move {
        let Some(panics) = panics else {
            return task.await;
        };
        let _guard = PanicGuard(panics.clone());
        PANICS.scope(panics, task).await
    }
}

struct PanicGuard(PanicMonitor);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.0.send_replace(true);
        }
    }
}
