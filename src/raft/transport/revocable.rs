//! A stream that can be revoked from its reader.
//!
//! An HTTP/2 connection owns the request stream of an abandoned call until the peer consumes it or the connection
//! is found dead. Raft's request streams share a lock on the log reader, so one that is neither polled nor dropped
//! could block the next call.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};

/// Yields items until the stream ends or is revoked; the reader cannot distinguish the two.
pub(crate) struct Revocable<T>(Arc<Mutex<RevocableSource<T>>>);

/// Revokes and drops the stream when dropped.
pub(crate) struct RevokeOnDrop<T>(Arc<Mutex<RevocableSource<T>>>);

struct RevocableSource<T> {
    stream: Option<BoxStream<'static, T>>,
    /// The waker of a pending reader, woken on revocation.
    reader: Option<Waker>,
}

pub(crate) fn revocable<T>(
    stream: impl Stream<Item = T> + Send + 'static,
) -> (Revocable<T>, RevokeOnDrop<T>) {
    let source = Arc::new(Mutex::new(RevocableSource { stream: Some(stream.boxed()), reader: None }));
    (Revocable(source.clone()), RevokeOnDrop(source))
}

fn lock<T>(source: &Mutex<RevocableSource<T>>) -> MutexGuard<'_, RevocableSource<T>> {
    rs_registry_support::runtime::lock(source)
}

impl<T> Stream for Revocable<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut source = lock(&self.0);
        let Some(stream) = &mut source.stream else {
            return Poll::Ready(None);
        };
        let polled = stream.as_mut().poll_next(context);
        match polled {
            Poll::Ready(None) => source.stream = None,
            Poll::Ready(Some(_)) => {}
            Poll::Pending => source.reader = Some(context.waker().clone()),
        }
        polled
    }
}

impl<T> Drop for RevokeOnDrop<T> {
    fn drop(&mut self) {
        let (stream, reader) = {
            let mut source = lock(&self.0);
            (source.stream.take(), source.reader.take())
        };
        drop(stream);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::stream;
    use tokio::sync::oneshot;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn revoking_drops_stream_and_wakes_reader() {
        let (held, dropped) = oneshot::channel::<()>();
        let (mut read, guard) = revocable(stream::iter([1]).chain(stream::pending().map(move |item| {
            let _ = &held;
            item
        })));
        assert_eq!(read.next().await, Some(1));

        let reader = tokio::spawn(async move { (read.next().await, read.next().await) });
        tokio::task::yield_now().await;
        drop(guard);
        assert!(dropped.await.is_err(), "the source must be dropped while the reader is alive");
        assert_eq!(timeout(Duration::from_secs(60), reader).await.unwrap().unwrap(), (None, None));
    }

    #[tokio::test]
    async fn unrevoked_stream_ends_normally() {
        let (read, guard) = revocable(stream::iter([1, 2]));
        assert_eq!(read.collect::<Vec<_>>().await, [1, 2]);
        drop(guard);
    }
}
