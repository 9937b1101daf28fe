//! Downloads a snapshot from a peer, however slow the link is.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::time::timeout;
use tonic::Status;

use super::connection::PeerConnection;
use crate::raft::rpc::peer;

/// Maximum wait for the response and for each chunk. A chunk takes 8.4 s at 1 Mbit/s.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// The sender receives no requests during a download, so it pings, and closes the connection if the response takes 5 s.
/// The window limits the data that the ping queues behind, to 2.1 s at 1 Mbit/s.
const WINDOW_BYTES: u32 = 256 << 10;

type Chunks = BoxStream<'static, Result<peer::SnapshotChunk, Status>>;

/// Requests a snapshot that covers `least_index`, on a dedicated connection. There is no limit on the total time: the
/// stream ends with an error when the transfer stalls.
pub async fn download_snapshot(peer: &PeerConnection, least_index: u64) -> Result<Chunks, Status> {
    let stalled = || Status::deadline_exceeded("snapshot download stalled");
    let connection = peer.with_receive_window(WINDOW_BYTES);
    let mut client = connection.client().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let call = client.fetch_snapshot(peer::FetchSnapshotRequest { least_index });
    let chunks = timeout(CHUNK_TIMEOUT, call).await.map_err(|_| stalled())??.into_inner();
    let chunks = stream::try_unfold(chunks, move |mut chunks| async move {
        let chunk = timeout(CHUNK_TIMEOUT, chunks.message()).await.map_err(|_| stalled())??;
        Ok(chunk.map(|chunk| (chunk, chunks)))
    });
    Ok(chunks.boxed())
}
