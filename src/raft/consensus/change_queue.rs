//! Serializes membership changes on a single task. Each change runs to completion even if the requesting
//! client disconnects.

use std::pin::Pin;

use tokio::sync::{Mutex, mpsc, oneshot};

const MAX_WAITING: usize = 16;

type Change = Pin<Box<dyn Future<Output = ()> + Send>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QueueError {
    #[error("too many pending membership changes; retry when they have completed")]
    Full,
    #[error("the node is shutting down")]
    Stopping,
}

pub struct ChangeQueue {
    sender: mpsc::Sender<Change>,
    /// Locked only by the task that executes the changes.
    waiting: Mutex<mpsc::Receiver<Change>>,
}

impl Default for ChangeQueue {
    fn default() -> Self {
        let (sender, waiting) = mpsc::channel(MAX_WAITING);
        Self { sender, waiting: Mutex::new(waiting) }
    }
}

impl ChangeQueue {
    /// Enqueues `change` and returns its result. Dropping this future does not cancel the change.
    pub async fn run<T: Send + 'static>(
        &self,
        change: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, QueueError> {
        let (done, answer) = oneshot::channel();
        let change = Box::pin(async move { drop(done.send(change.await)) });
        self.sender.try_send(change).map_err(|_| QueueError::Full)?;
        answer.await.map_err(|_| QueueError::Stopping)
    }

    /// Waits for the next change, which the caller must run. Cancel safe.
    pub async fn next(&self) -> Change {
        match self.waiting.lock().await.recv().await {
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

    async fn make_changes(queue: Arc<ChangeQueue>) {
        loop {
            queue.next().await.await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_is_made_to_its_end_when_nobody_waits_for_it() {
        let queue = Arc::new(ChangeQueue::default());
        let steps = Arc::new(AtomicU32::new(0));
        let made = steps.clone();
        let change = async move {
            made.fetch_add(1, Ordering::Relaxed);
            sleep(STEP).await;
            made.fetch_add(1, Ordering::Relaxed);
        };
        tokio::spawn(make_changes(queue.clone()));
        assert!(tokio::time::timeout(STEP / 2, queue.run(change)).await.is_err(), "client disconnects");
        assert_eq!(steps.load(Ordering::Relaxed), 1, "change should be half done");
        let seen = steps.clone();
        let next = queue.run(async move { seen.load(Ordering::Relaxed) });
        assert_eq!(next.await, Ok(2), "next change must start after this one completes");
    }

    #[tokio::test]
    async fn more_changes_than_can_wait_are_refused() {
        let queue = ChangeQueue::default();
        for _ in 0..MAX_WAITING {
            assert_eq!(queue.run(async {}).now_or_never(), None, "change should be pending");
        }
        let refused = queue.run(async {}).now_or_never();
        assert!(matches!(refused, Some(Err(QueueError::Full))), "{refused:?}");
    }
}
