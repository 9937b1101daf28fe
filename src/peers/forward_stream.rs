//! Forwards batches to the leader over one streaming RPC. Responses arrive in any order, so each echoes its
//! request's ID.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::encoding::EncodedCommands;
use rs_registry_support::runtime::lock;
use rs_registry_support::trace::TraceContext;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::{Request, Streaming};

use super::{Distance, NodeId, PeerConnection, SENDER_HEADER, peer};

/// Exceeds the number of batches that a node ever has in flight.
const SEND_QUEUE_CAPACITY: usize = 64;

/// A batch for the leader to propose.
#[derive(Debug)]
pub struct ForwardedBatch {
    pub commands: EncodedCommands,
    pub format: StorageFormat,
    /// Whether the leader may delay the commands briefly to batch them with others.
    pub deferrable: bool,
    /// The parent trace span.
    pub span: Option<TraceContext>,
}

/// The batch did not leave this node.
#[derive(Debug)]
pub(crate) struct NotSent;

/// An open stream, shared by clones. It closes once all clones are dropped and every batch has a response.
#[derive(Debug, Clone)]
pub(crate) struct ForwardStream {
    requests: mpsc::Sender<peer::ForwardRequest>,
    pending: Arc<PendingForwards>,
    clock: StreamClock,
}

#[derive(Debug)]
struct PendingForwards {
    next_id: AtomicU64,
    /// `None` once the stream has closed.
    senders: Mutex<Option<ResponseSenders>>,
}

type ResponseSenders = HashMap<u64, oneshot::Sender<peer::ForwardResponse>>;

impl ForwardStream {
    /// Fails if the peer is unreachable or rejects the stream.
    pub(crate) async fn open(connection: &PeerConnection, local_id: NodeId) -> Result<Self, NotSent> {
        let (requests, mut request_rx) = mpsc::channel(SEND_QUEUE_CAPACITY);
        let outgoing = stream::poll_fn(move |context| request_rx.poll_recv(context));
        let mut client = connection.client().await.map_err(|_| NotSent)?;
        let mut request = Request::new(outgoing);
        request.metadata_mut().insert(SENDER_HEADER, local_id.into());
        let Ok(opened) = client.forward_stream(request).await else {
            connection.reset();
            return Err(NotSent);
        };
        let senders = Mutex::new(Some(HashMap::new()));
        let pending = Arc::new(PendingForwards { next_id: AtomicU64::new(0), senders });
        tokio::spawn(dispatch_responses(opened.into_inner(), pending.clone()).boxed());
        Ok(Self { requests, pending, clock: StreamClock::start() })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.pending.senders().is_none()
    }

    /// Sends a batch whose clients were last known to be connected at `checked_at`. The receiver fails if the
    /// stream closes before the response arrives.
    pub(crate) fn send(
        &self,
        batch: ForwardedBatch,
        checked_at: Instant,
    ) -> Result<oneshot::Receiver<peer::ForwardResponse>, NotSent> {
        let id = self.pending.next_id.fetch_add(1, Ordering::Relaxed);
        let (response_tx, response_rx) = oneshot::channel();
        self.pending.senders().as_mut().ok_or(NotSent)?.insert(id, response_tx);
        let ForwardedBatch { commands, format, deferrable, span } = batch;
        let request = peer::ForwardRequest {
            id,
            count: commands.count(),
            commands: commands.into_bytes(),
            format: format.to_stored(),
            deferrable,
            trace_parent: span.map(|span| span.to_string()).unwrap_or_default(),
            looked_at_ms: Some(self.clock.millis_at(checked_at)),
        };
        if self.requests.try_send(request).is_err() {
            self.pending.take(id);
            return Err(NotSent);
        }
        Ok(response_rx)
    }
}

impl PendingForwards {
    fn senders(&self) -> MutexGuard<'_, Option<ResponseSenders>> {
        lock(&self.senders)
    }

    fn take(&self, id: u64) -> Option<oneshot::Sender<peer::ForwardResponse>> {
        self.senders().as_mut()?.remove(&id)
    }
}

/// Routes each response to its waiting task until the stream closes.
async fn dispatch_responses(mut responses: Streaming<peer::ForwardResponse>, pending: Arc<PendingForwards>) {
    while let Ok(Some(response)) = responses.message().await {
        if let Some(sender) = pending.take(response.id) {
            // The receiver may have been dropped.
            drop(sender.send(response));
        }
    }
    pending.senders().take();
}

/// Shorter than client timeouts. A false positive is harmless: the batch is sent again.
const MAX_TRANSIT: Duration = Duration::from_millis(500);

/// Time since a stream was opened. Each end measures it separately, because the nodes' clocks differ.
#[derive(Debug, Clone, Copy)]
pub struct StreamClock(Instant);

impl StreamClock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Milliseconds from the stream's start to `moment`; negative if `moment` is earlier.
    pub fn millis_at(self, moment: Instant) -> i64 {
        let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        match moment.checked_duration_since(self.0) {
            Some(after) => millis(after),
            None => -millis(self.0.duration_since(moment)),
        }
    }
}

/// Measures the transit delay of the batches that the leader receives on one stream.
///
/// A node may be frozen or partitioned while a batch sits in a socket buffer. By the time it resumes, the
/// batch's clients may have timed out and sent newer writes to another node. The leader therefore drops a
/// late batch, and the follower rechecks which clients are still connected.
#[derive(Debug)]
pub struct LateBatchDetector {
    clock: StreamClock,
    /// The smallest observed difference between this clock and the follower's: offset plus minimum latency.
    min_offset_ms: i64,
}

impl LateBatchDetector {
    pub fn new(clock: StreamClock) -> Self {
        Self { clock, min_offset_ms: 0 }
    }

    /// Whether a batch arriving now is late. `checked_at_ms` is when, by the follower's clock, its clients
    /// were last known to be connected.
    ///
    /// Clock drift can cause a false positive, after which the follower opens a new stream.
    pub fn is_late(&mut self, checked_at_ms: i64, distance: Distance) -> bool {
        let offset_ms = self.clock.millis_at(Instant::now()).saturating_sub(checked_at_ms);
        self.min_offset_ms = self.min_offset_ms.min(offset_ms);
        let transit = Duration::from_millis(offset_ms.abs_diff(self.min_offset_ms));
        transit > MAX_TRANSIT + distance.transit_allowance()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn batch_delayed_in_transit_is_late() {
        let leader = StreamClock::start();
        sleep(2 * MS).await;
        let follower = StreamClock::start();
        let mut detector = LateBatchDetector::new(leader);
        for (transit_ms, is_late) in [(1, false), (400, false), (600, true), (30_000, true), (1, false)] {
            let checked_at_ms = follower.millis_at(Instant::now());
            sleep(transit_ms * MS).await;
            assert_eq!(
                detector.is_late(checked_at_ms, Distance::default()),
                is_late,
                "after {transit_ms} ms"
            );
            sleep(1000 * MS).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn batch_is_late_if_stream_opened_long_after_client_check() {
        let checked_at = Instant::now();
        sleep(900 * MS).await;
        let clock = StreamClock::start();
        assert!(LateBatchDetector::new(clock).is_late(clock.millis_at(checked_at), Distance::default()));
    }

    #[tokio::test(start_paused = true)]
    async fn fast_follower_clock_does_not_mask_late_batch() {
        let mut detector = LateBatchDetector::new(StreamClock::start());
        assert!(!detector.is_late(5000, Distance::default()), "the follower's clock runs faster");
        assert!(detector.is_late(4000, Distance::default()));
    }
}
