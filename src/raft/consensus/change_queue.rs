//! Serializes membership changes on a single task. Each change runs to completion even if the requesting
//! client disconnects.

use std::pin::Pin;

use tokio::sync::{Mutex, mpsc, oneshot};

const MAX_PENDING_CHANGES: usize = 16;

type ChangeFuture = Pin<Box<dyn Future<Output = ()> + Send>>;
type QueuedChange<Owner> = Box<dyn FnOnce(Owner) -> ChangeFuture + Send>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChangeQueueError {
    #[error("too many pending membership changes; retry when they have completed")]
    Full,
    #[error("the node is shutting down")]
    ShuttingDown,
}

/// A change gets the queue's owner only when it starts. Otherwise, a queued one would keep both alive after a shutdown.
pub(crate) struct ChangeQueue<Owner> {
    sender: mpsc::Sender<QueuedChange<Owner>>,
    /// Locked only by the task that executes the changes.
    receiver: Mutex<mpsc::Receiver<QueuedChange<Owner>>>,
}

impl<Owner> Default for ChangeQueue<Owner> {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_PENDING_CHANGES);
        Self { sender, receiver: Mutex::new(receiver) }
    }
}

impl<Owner> ChangeQueue<Owner> {
    /// Enqueues `change` and returns its result. Dropping this future does not cancel the change.
    pub(crate) async fn run<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        change: impl FnOnce(Owner) -> F + Send + 'static,
    ) -> Result<T, ChangeQueueError> {
        let (result_tx, result_rx) = oneshot::channel();
        let change: QueuedChange<Owner> = Box::new(move |owner| {
            let result = change(owner);
            Box::pin(async move { drop(result_tx.send(result.await)) })
        });
        self.sender.try_send(change).map_err(|_| ChangeQueueError::Full)?;
        result_rx.await.map_err(|_| ChangeQueueError::ShuttingDown)
    }

    /// Waits for the next change, which the caller must run. Cancel safe.
    pub(crate) async fn next(&self) -> QueuedChange<Owner> {
        match self.receiver.lock().await.recv().await {
            Some(change) => change,
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::time::sleep;

    use super::*;

    const STEP: Duration = Duration::from_secs(1);

    async fn run_changes(queue: Arc<ChangeQueue<()>>) {
        loop {
            queue.next().await(()).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn change_completes_after_caller_is_dropped() {
        let queue = Arc::new(ChangeQueue::default());
        let steps = Arc::new(AtomicU32::new(0));
        let completed = steps.clone();
        let change = async move {
            completed.fetch_add(1, Ordering::Relaxed);
            sleep(STEP).await;
            completed.fetch_add(1, Ordering::Relaxed);
        };
        tokio::spawn(run_changes(queue.clone()));
        assert!(tokio::time::timeout(STEP / 2, queue.run(|()| change)).await.is_err(), "client disconnects");
        assert_eq!(steps.load(Ordering::Relaxed), 1, "change should be half done");
        let seen = steps.clone();
        let next = queue.run(|()| async move { seen.load(Ordering::Relaxed) });
        assert_eq!(next.await, Ok(2), "next change must start after this one completes");
    }

    #[tokio::test]
    async fn full_queue_rejects_changes() {
        let queue = ChangeQueue::default();
        for _ in 0..MAX_PENDING_CHANGES {
            assert_eq!(queue.run(|()| async {}).now_or_never(), None, "change should be pending");
        }
        let rejected = queue.run(|()| async {}).now_or_never();
        assert!(matches!(rejected, Some(Err(ChangeQueueError::Full))), "{rejected:?}");
    }
}
