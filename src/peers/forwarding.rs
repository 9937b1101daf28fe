//! The requests that a follower sends to its leader on behalf of clients: writes, the index of a linearizable read,
//! and closed connections.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rs_registry_core::encoding::decode_outcome;
use rs_registry_core::registry::{CommandOutcome, InstanceKey};
use tokio::time::Instant;
use tonic::Request;

use super::{ForwardStream, ForwardedBatch, NodeId, NotSent, Peers, peer};

/// The result of a committed batch.
#[derive(Debug)]
pub struct CommittedBatch {
    pub log_index: u64,
    /// The entry's term; 0 if unknown.
    pub term: u64,
    pub outcomes: Vec<CommandOutcome>,
}

#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    #[error("node {0} is not the leader, is unreachable, or received the batch late; nothing was proposed")]
    NotProposed(NodeId),
    #[error(
        "connecting to node {0} took so long that the batch's clients may have left; nothing was proposed"
    )]
    SlowConnection(NodeId),
    #[error("node {0} is overloaded; nothing was proposed")]
    Overloaded(NodeId),
    #[error("node {node} may or may not have proposed the batch: {reason}")]
    Unknown { node: NodeId, reason: String },
}

/// How long a batch may wait for its stream to open before its clients must be checked again.
fn max_unchecked_wait() -> Duration {
    inject!(ForwardsAfterSlowConnection => return Duration::MAX);
    Duration::from_millis(20)
}

impl Peers {
    /// Forwards a batch to the leader and waits for the result. `checked_at` is when the batch's clients were
    /// last known to be connected; the leader drops the batch if that is too long ago on arrival.
    /// The [`ForwardError`] variant determines whether a retry is safe.
    pub async fn forward(
        &self,
        leader: NodeId,
        forwarded: ForwardedBatch,
        checked_at: Instant,
        timeout: Duration,
    ) -> Result<CommittedBatch, ForwardError> {
        use peer::forward_response::Result as ResponseResult;
        let not_proposed = |_| ForwardError::NotProposed(leader);
        let unknown = |reason: &str| ForwardError::Unknown { node: leader, reason: reason.to_owned() };
        let started_at = Instant::now();
        let deadline = started_at + timeout;
        let Ok(opened) = tokio::time::timeout_at(deadline, self.forward_stream(leader)).await else {
            self.reconnect(leader);
            return Err(ForwardError::NotProposed(leader));
        };
        if opened.is_ok() && started_at.elapsed() > max_unchecked_wait() {
            return Err(ForwardError::SlowConnection(leader));
        }
        let response_rx =
            opened.and_then(|stream| stream.send(forwarded, checked_at)).map_err(not_proposed)?;
        let response = match tokio::time::timeout_at(deadline, response_rx).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => return Err(unknown("connection lost")),
            Err(_) => {
                self.reconnect(leader);
                return Err(unknown("request timed out"));
            }
        };
        match response.result {
            Some(ResponseResult::Decided(decided)) => {
                let outcomes = decided.outcomes.into_iter().map(decode_outcome).collect::<Result<_, _>>();
                let outcomes = outcomes.map_err(|error| unknown(&error.to_string()))?;
                Ok(CommittedBatch { log_index: decided.log_index, term: decided.term, outcomes })
            }
            Some(ResponseResult::NotLeader(_)) => {
                // If clock drift made the batch look late, a new stream resynchronizes the clocks.
                self.links.update(leader, |peer| peer.forward_stream = None);
                Err(ForwardError::NotProposed(leader))
            }
            Some(ResponseResult::Overloaded(_)) => Err(ForwardError::Overloaded(leader)),
            Some(ResponseResult::Unknown(_)) | None => Err(unknown("leadership changed during the write")),
        }
    }

    pub(crate) fn record_failed_forward(&self) {
        self.has_failed_forward.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_failed_forward(&self) -> bool {
        self.has_failed_forward.swap(false, Ordering::Relaxed)
    }

    /// Returns the open forwarding stream to `leader`, or opens one.
    async fn forward_stream(&self, leader: NodeId) -> Result<ForwardStream, NotSent> {
        let open = self.links.records().get(&leader).and_then(|peer| peer.forward_stream.clone());
        if let Some(open) = open.filter(|stream| !stream.is_closed()) {
            return Ok(open);
        }
        let connection = self.connection(leader).ok_or(NotSent)?;
        let opened = ForwardStream::open(&connection, self.local_id()).await?;
        self.links.update(leader, |peer| peer.forward_stream = Some(opened.clone()));
        Ok(opened)
    }

    /// Makes the next request use a new connection. Requests in flight on the old one may still complete.
    fn reconnect(&self, leader: NodeId) {
        self.links.update(leader, |peer| peer.forward_stream = None);
        if let Some(connection) = self.connection(leader) {
            connection.reset();
        }
    }

    /// Passes on closed heartbeat connections, with their last renewals. Returns whether the leader received them.
    pub(crate) async fn report_closed(&self, leader: NodeId, closed: &[(InstanceKey, u64)]) -> bool {
        const TIMEOUT: Duration = Duration::from_secs(1);
        let Some(connection) = self.connection(leader) else { return false };
        let Ok(mut client) = connection.client().await else { return false };
        let connections =
            closed.iter().map(|(key, renew_seq)| peer::report_closed_request::ClosedConnection {
                app: key.app.to_string(),
                id: key.id.to_string(),
                renew_seq: *renew_seq,
            });
        let request = peer::ReportClosedRequest { connections: connections.collect() };
        matches!(tokio::time::timeout(TIMEOUT, client.report_closed(request)).await, Ok(Ok(_)))
    }

    /// Requests a read index from the leader. `None` if it is unreachable or cannot confirm its leadership.
    pub async fn read_index(&self, leader: NodeId, timeout: Duration) -> Option<u64> {
        let connection = self.connection(leader)?;
        let mut client = connection.client().await.ok()?;
        let mut request = Request::new(peer::ReadIndexRequest {});
        request.set_timeout(timeout);
        match tokio::time::timeout(timeout, client.read_index(request)).await {
            Ok(Ok(response)) => response.into_inner().log_index,
            Ok(Err(_)) | Err(_) => {
                connection.reset();
                None
            }
        }
    }
}
