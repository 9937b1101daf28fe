//! Forwards batches to the leader over one streaming RPC. Responses arrive in any order, so each echoes its
//! request's ID.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::stream;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::encoding::EncodedCommands;
use rs_registry_support::runtime::lock;
use rs_registry_support::trace::TraceContext;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::{Request, Streaming};

use super::connection::PeerConnection;
use super::transit::StreamClock;
use crate::raft::rpc::peer;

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
    pub(crate) async fn open(connection: &PeerConnection) -> Result<Self, NotSent> {
        let (requests, mut request_rx) = mpsc::channel(SEND_QUEUE_CAPACITY);
        let outgoing = stream::poll_fn(move |context| request_rx.poll_recv(context));
        let mut client = connection.client().await.map_err(|_| NotSent)?;
        let Ok(opened) = client.forward_stream(Request::new(outgoing)).await else {
            connection.reset();
            return Err(NotSent);
        };
        let senders = Mutex::new(Some(HashMap::new()));
        let pending = Arc::new(PendingForwards { next_id: AtomicU64::new(0), senders });
        tokio::spawn(dispatch_responses(opened.into_inner(), pending.clone()));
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
