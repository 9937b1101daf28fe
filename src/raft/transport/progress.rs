//! Progress reports for transfers that take longer than any fixed timeout.
//!
//! A sender cannot tell a slow link from a dead peer: its writes land in socket buffers, and the response to a snapshot
//! or a large entry only comes after the last byte. HTTP/2 pings do not help, because they queue behind the data. So the
//! receiver counts the bytes it reads from each connection and reports them in the opposite direction, on a call that
//! the sender opens first.

use std::future::ready;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;
use tonic::transport::server::Connected;
use tonic::{Status, Streaming};

use crate::peers::{PeerConnection, PeerRpcClient, TRANSFER_WINDOW_BYTES, peer};

/// Well below the append timeout.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Less traffic than this per interval is not progress: it may be nothing but pings and flow control.
const MIN_REPORT_BYTES: u64 = 1024;

/// The number of bytes read from one incoming connection. Available in the extensions of each request on it.
#[derive(Debug, Clone, Default)]
pub struct ReceivedBytes(Arc<AtomicU64>);

impl ReceivedBytes {
    fn total(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// An endless stream with one report for each interval in which data arrived.
    pub fn reports(self) -> BoxStream<'static, peer::ProgressReport> {
        let start = self.total();
        let reports = stream::unfold((self, start), |(counter, mut previous)| async move {
            loop {
                tokio::time::sleep(REPORT_INTERVAL).await;
                let total = counter.total();
                let bytes = total - std::mem::replace(&mut previous, total);
                if bytes >= MIN_REPORT_BYTES {
                    return Some((peer::ProgressReport { bytes }, (counter, previous)));
                }
            }
        });
        reports.boxed()
    }
}

/// An incoming connection that maintains its [`ReceivedBytes`].
pub struct MeteredConnection<C> {
    inner: C,
    received: ReceivedBytes,
}

impl<C> MeteredConnection<C> {
    pub fn new(inner: C) -> Self {
        Self { inner, received: ReceivedBytes::default() }
    }
}

impl<C> Connected for MeteredConnection<C> {
    type ConnectInfo = ReceivedBytes;

    fn connect_info(&self) -> ReceivedBytes {
        self.received.clone()
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for MeteredConnection<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        std::task::ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
        self.received.0.fetch_add((buf.filled().len() - before) as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for MeteredConnection<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// The sender's subscription to the reports for one connection. Dropping it ends the call.
pub(crate) struct ProgressWatch(BoxStream<'static, u64>);

impl ProgressWatch {
    /// Call before starting the transfer, or this request queues behind its data. Does not wait for the peer.
    pub(crate) fn start(mut client: PeerRpcClient) -> Self {
        let call = async move { client.watch_progress(stream::empty()).await.ok() };
        let reports = stream::once(call).filter_map(ready).flat_map(tonic::Response::into_inner);
        let bytes = reports.scan((), |(), report| ready(report.ok().map(|report| report.bytes)));
        let mut watch = Self(bytes.chain(stream::pending()).boxed());
        // The first poll queues the request on the connection.
        watch.next().now_or_never();
        watch
    }

    /// Waits for the next report and returns its byte count. Never completes if the peer's version sends no reports or
    /// the call has failed: the transfer detects errors itself. Cancel safe.
    pub(crate) async fn next(&mut self) -> u64 {
        self.0.next().await.unwrap_or_default()
    }

    /// Completes once no report has arrived for `timeout`.
    pub(crate) async fn stalled(&mut self, timeout: Duration) {
        while tokio::time::timeout(timeout, self.next()).await.is_ok() {}
    }
}

/// The peer verifies its snapshot before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Downloads a snapshot at or after `least_index` on a dedicated connection. The caller must enforce an
/// idle timeout.
pub(crate) async fn download_snapshot(
    peer: &PeerConnection,
    least_index: u64,
) -> Result<Streaming<peer::SnapshotChunk>, Status> {
    let connection = peer.with_receive_window(TRANSFER_WINDOW_BYTES);
    let mut client = connection.client().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let call = client.fetch_snapshot(peer::FetchSnapshotRequest { least_index });
    let response =
        timeout(RESPONSE_TIMEOUT, call).await.map_err(|_| Status::deadline_exceeded("no response"))?;
    Ok(response?.into_inner())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn data_is_reported_but_control_traffic_is_not() {
        let (mut sender, receiver) = tokio::io::duplex(1 << 16);
        let mut receiver = MeteredConnection::new(receiver);
        let mut reports = receiver.connect_info().reports();
        let mut transfer = async |bytes: usize| {
            sender.write_all(&vec![0; bytes]).await.unwrap();
            receiver.read_exact(&mut vec![0; bytes]).await.unwrap();
            timeout(REPORT_INTERVAL * 2, reports.next()).await.ok().flatten().map(|report| report.bytes)
        };
        assert_eq!(transfer(5000).await, Some(5000));
        for _ in 0..100 {
            assert_eq!(transfer(17).await, None, "pings must not add up to progress");
        }
        assert_eq!(transfer(2000).await, Some(2000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_stalls_one_timeout_after_the_last_report() {
        let reports = stream::repeat(2000).take(1000).then(|bytes| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            bytes
        });
        let start = Instant::now();
        ProgressWatch(reports.chain(stream::pending()).boxed()).stalled(Duration::from_secs(2)).await;
        assert_eq!(start.elapsed(), Duration::from_secs(1002));
    }
}
