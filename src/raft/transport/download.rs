//! Downloads a snapshot from a peer, however slow the link is.

use std::time::Duration;

use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::connection::PeerConnection;
use crate::raft::rpc::peer;

/// The peer verifies its snapshot before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The sender receives no requests during a download, so it pings, and closes the connection if the response takes 5 s.
/// The window limits the data that the ping queues behind, to 2.1 s at 1 Mbit/s.
const WINDOW_BYTES: u32 = 256 << 10;

/// Requests a snapshot that covers `least_index`, on a dedicated connection. The caller times out a stalled stream.
pub(crate) async fn download_snapshot(
    peer: &PeerConnection,
    least_index: u64,
) -> Result<Streaming<peer::SnapshotChunk>, Status> {
    let connection = peer.with_receive_window(WINDOW_BYTES);
    let mut client = connection.client().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let call = client.fetch_snapshot(peer::FetchSnapshotRequest { least_index });
    let response =
        timeout(RESPONSE_TIMEOUT, call).await.map_err(|_| Status::deadline_exceeded("no response"))?;
    Ok(response?.into_inner())
}
