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
use super::transit::CallClock;
use crate::raft::rpc::peer;

/// Exceeds the number of batches that a node ever has in flight.
const MAX_UNSENT: usize = 64;

/// A batch for the leader to propose.
#[derive(Debug)]
pub struct Forwarded {
    pub commands: EncodedCommands,
    pub format: StorageFormat,
    /// Whether the leader may delay the commands briefly to batch them with others.
    pub deferrable: bool,
    /// The parent trace span.
    pub span: Option<TraceContext>,
}

/// The batch did not leave this node.
#[derive(Debug)]
pub struct NotSent;

/// An open stream, shared by clones. It closes once all clones are dropped and every batch has a response.
#[derive(Debug, Clone)]
pub struct ForwardStream {
    requests: mpsc::Sender<peer::ForwardRequest>,
    unanswered: Arc<Unanswered>,
    clock: CallClock,
}

#[derive(Debug)]
struct Unanswered {
    next_id: AtomicU64,
    /// `None` once the stream has closed.
    waiting: Mutex<Option<Waiting>>,
}

type Waiting = HashMap<u64, oneshot::Sender<peer::ForwardResponse>>;

impl ForwardStream {
    /// Fails if the peer is unreachable or rejects the stream.
    pub async fn open(connection: &PeerConnection) -> Result<Self, NotSent> {
        let (requests, mut sent) = mpsc::channel(MAX_UNSENT);
        let outgoing = stream::poll_fn(move |context| sent.poll_recv(context));
        let mut client = connection.client().await.map_err(|_| NotSent)?;
        let Ok(opened) = client.forward_stream(Request::new(outgoing)).await else {
            connection.reset();
            return Err(NotSent);
        };
        let waiting = Mutex::new(Some(HashMap::new()));
        let unanswered = Arc::new(Unanswered { next_id: AtomicU64::new(0), waiting });
        tokio::spawn(hand_out(opened.into_inner(), unanswered.clone()));
        Ok(Self { requests, unanswered, clock: CallClock::start() })
    }

    pub fn has_ended(&self) -> bool {
        self.unanswered.waiting().is_none()
    }

    /// Sends a batch whose clients were last known to be connected at `checked_at`. The receiver fails if the
    /// stream closes before the response arrives.
    pub fn send(
        &self,
        forwarded: Forwarded,
        looked_at: Instant,
    ) -> Result<oneshot::Receiver<peer::ForwardResponse>, NotSent> {
        let id = self.unanswered.next_id.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        self.unanswered.waiting().as_mut().ok_or(NotSent)?.insert(id, answer);
        let Forwarded { commands, format, deferrable, span } = forwarded;
        let request = peer::ForwardRequest {
            id,
            count: commands.count(),
            commands: commands.into_bytes(),
            format: format.to_stored(),
            deferrable,
            trace_parent: span.map(|span| span.to_string()).unwrap_or_default(),
            looked_at_ms: Some(self.clock.at(looked_at)),
        };
        if self.requests.try_send(request).is_err() {
            self.unanswered.take(id);
            return Err(NotSent);
        }
        Ok(answered)
    }
}

impl Unanswered {
    fn waiting(&self) -> MutexGuard<'_, Option<Waiting>> {
        lock(&self.waiting)
    }

    fn take(&self, id: u64) -> Option<oneshot::Sender<peer::ForwardResponse>> {
        self.waiting().as_mut()?.remove(&id)
    }
}

/// Routes each response to its waiting task until the stream closes.
async fn hand_out(mut answers: Streaming<peer::ForwardResponse>, unanswered: Arc<Unanswered>) {
    while let Ok(Some(answer)) = answers.message().await {
        if let Some(waiting) = unanswered.take(answer.id) {
            // The receiver may have been dropped.
            drop(waiting.send(answer));
        }
    }
    unanswered.waiting().take();
}
