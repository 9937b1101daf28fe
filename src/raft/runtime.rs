//! The Tokio runtime adapter for openraft. Adds a seedable RNG for simulations, panic monitoring, and timeouts
//! that a request can waive.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{io, thread};

use futures_util::FutureExt;
use openraft::OptionalSend;
use openraft::impls::TokioRuntime;
use openraft::rt::AsyncRuntime;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rs_registry_support::runtime::{blocking, next_seed};
use tokio::sync::watch;
use tokio::time::Timeout;
use tokio::time::error::Elapsed;

#[derive(Debug)]
pub struct RaftRuntime(TokioRuntime);

impl AsyncRuntime for RaftRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = WaivableTimeout<T>;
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
        TokioRuntime::spawn(IS_TIMEOUT_WAIVED.scope(Cell::new(false), monitored(future)).boxed())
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
        WaivableTimeout { timeout: tokio::time::timeout(duration, future) }
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        WaivableTimeout { timeout: TokioRuntime::timeout_at(deadline, future) }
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
    static IS_TIMEOUT_WAIVED: Cell<bool>;
}

/// Disables openraft's timeouts for the rest of the current task. The caller must enforce its own.
///
/// openraft sends each vote request from a task of its own, and abandons it after the minimum election timeout.
/// No setting separates the two.
pub(super) fn waive_raft_timeout() {
    // A task that openraft did not spawn has no such timeout.
    let _ = IS_TIMEOUT_WAIVED.try_with(|is_waived| is_waived.set(true));
}

pin_project_lite::pin_project! {
    pub struct WaivableTimeout<F> {
        #[pin]
        timeout: Timeout<F>,
    }
}

impl<F: Future> Future for WaivableTimeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // Tokio polls the inner future first, even after the deadline, so that future still wakes this task.
        match self.project().timeout.poll(context) {
            Poll::Ready(Err(_)) if IS_TIMEOUT_WAIVED.try_with(Cell::get).unwrap_or(false) => Poll::Pending,
            result => result,
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_waiver_applies_only_to_its_own_task() {
        let [waived, other] = [true, false].map(|waives| {
            RaftRuntime::spawn(RaftRuntime::timeout(Duration::from_secs(1), async move {
                if waives {
                    waive_raft_timeout();
                }
                tokio::time::sleep(Duration::from_secs(2)).await;
            }))
        });
        assert!(waived.await.unwrap().is_ok());
        assert!(other.await.unwrap().is_err());
    }
}
