//! `GET /api/backup`: downloads this node's applied state at a single log index.
//!
//! The file is encoded while it streams, so only a few chunks are held in memory.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use bytes::{Bytes, BytesMut};
use futures_util::stream;
use rs_registry_support::runtime::blocking;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, timeout, timeout_at};

use crate::auth::audit::Requester;
use crate::http::error::{ApiError, HttpError};
use crate::http::extract::Query;
use crate::http::response::{HttpResponse, streaming};
use crate::http::state::AppState;
use crate::raft::CapturedState;
use crate::serving::linearize;
use crate::storage::low_priority;

const CHUNK_BYTES: usize = 64 * 1024;
/// Number of chunks buffered for a slow client.
const MAX_BUFFERED_CHUNKS: usize = 4;
/// A backup that takes longer than this is aborted, because it blocks other backups.
const MAX_DURATION: Duration = Duration::from_secs(600);
/// How long to wait for a slow client to accept the error that aborts its download.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(5);

/// Streams a backup that includes every write acknowledged before the request. With `?consistency=local`,
/// streams the local state instead.
pub(crate) async fn backup(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let Ok(permit) = state.operators.backups.clone().try_acquire_owned() else {
        return Err(ApiError::Unavailable(
            "a backup of this node is already in progress; retry later or use another node",
        ));
    };
    match query.parameters().first("consistency").as_deref() {
        None | Some("linearizable") => {
            if linearize(&state.consensus, &state.peers).await.is_err() {
                return Err(ApiError::Unavailable(
                    "no leader with a quorum, or this node is lagging; use --consistency local to back up \
                     its local state",
                ));
            }
        }
        Some("local") => {}
        Some(_) => return Err(HttpError::BadParameter("consistency").into()),
    }
    if state.state_machine.import_gate().awaits_import() {
        return Err(ApiError::Unavailable("the initial registry is not imported yet"));
    }
    let (consensus, cluster) = (state.consensus.clone(), state.config.cluster_name.clone());
    let taken_ms = state.wall_clock.epoch_ms();
    let capture = blocking(move || consensus.capture_backup(&cluster, taken_ms));
    let Ok(Some(captured)) = capture.await else {
        return Err(ApiError::Unavailable("this node has no registry data yet"));
    };
    state.audit.log_backup(&requester, captured.index());
    Ok(stream_backup(captured, permit))
}

fn stream_backup(captured: CapturedState, permit: OwnedSemaphorePermit) -> HttpResponse {
    let (sender, receiver) = mpsc::channel(MAX_BUFFERED_CHUNKS);
    let out = ChunkWriter {
        chunk: BytesMut::with_capacity(CHUNK_BYTES),
        sender: sender.clone(),
        deadline: Instant::now() + MAX_DURATION,
        runtime: Handle::current(),
    };
    tokio::spawn(async move {
        let _permit = permit;
        let (index, instances) = (captured.index(), captured.instances());
        let written = blocking(move || low_priority(|| captured.write(out))).await.flatten().flatten();
        match written {
            Ok(()) => {
                tracing::info!(index, instances, "backup sent")
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    index,
                    "backup transfer failed"
                );
                // The error aborts the connection, so the client can tell that the backup is incomplete.
                let _ = timeout(FAILURE_TIMEOUT, sender.send(Err(error))).await;
            }
        }
    });
    let chunks = stream::unfold(receiver, async |mut receiver| Some((receiver.recv().await?, receiver)));
    streaming("application/octet-stream", Body::from_stream(chunks))
}

/// A blocking writer that sends chunks to the response body, with backpressure.
struct ChunkWriter {
    chunk: BytesMut,
    sender: mpsc::Sender<io::Result<Bytes>>,
    deadline: Instant,
    runtime: Handle,
}

impl ChunkWriter {
    fn send(&mut self) -> io::Result<()> {
        let chunk = self.chunk.split().freeze();
        let sending = async { timeout_at(self.deadline, self.sender.send(Ok(chunk))).await };
        match self.runtime.block_on(sending) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(io::Error::other("client disconnected")),
            Err(_) => Err(io::Error::other("client is too slow")),
        }
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunk.extend_from_slice(bytes);
        if self.chunk.len() >= CHUNK_BYTES {
            self.send()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() { Ok(()) } else { self.send() }
    }
}
