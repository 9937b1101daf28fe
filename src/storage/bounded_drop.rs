//! Keeps a failed disk from blocking a shutdown or restart in a destructor.

use std::ops::Deref;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `close` on its own thread, and abandons that thread if it does not finish in time. Everything that was
/// acknowledged is already durable, so that is no worse than a crash.
pub(crate) fn close_with_timeout(close: impl FnOnce() + Send + 'static) {
    let (finished_tx, finished) = mpsc::channel::<()>();
    let spawned = thread::Builder::new().name("close".to_owned()).spawn(move || {
        close();
        drop(finished_tx);
    });
    if spawned.is_ok() && finished.recv_timeout(CLOSE_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
        tracing::warn!("timed out closing the data files");
    }
}

/// A value that is dropped with [`close_with_timeout`].
#[derive(Debug)]
pub(super) struct BoundedDrop<T: Send + 'static>(Option<T>);

impl<T: Send> BoundedDrop<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T: Send> Deref for BoundedDrop<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("the value is taken only on drop")
    }
}

impl<T: Send> Drop for BoundedDrop<T> {
    fn drop(&mut self) {
        let value = self.0.take();
        close_with_timeout(move || drop(value));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    struct HangsOnDrop(mpsc::Receiver<()>);

    impl Drop for HangsOnDrop {
        fn drop(&mut self) {
            let _ = self.0.recv_timeout(CLOSE_TIMEOUT * 20);
        }
    }

    #[test]
    fn waits_for_a_destructor_unless_it_hangs() {
        let shared = Arc::new(());
        drop(BoundedDrop::new(shared.clone()));
        assert_eq!(Arc::strong_count(&shared), 1);

        let (release, released) = mpsc::channel();
        drop(BoundedDrop::new(HangsOnDrop(released)));
        release.send(()).expect("the destructor is still running");
    }
}
