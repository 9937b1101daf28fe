//! Client for the `Describe` RPC, which returns a node's addresses, version and status.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_core::cluster::{StorageFormat, StorageFormats};
use tonic::{Request, Status};

use super::{NodeReport, Peers, lock};
use crate::raft::rpc::peer;
use crate::raft::transport::PeerConnection;
use crate::raft::types::NodeId;
use crate::state_machine::{CHECKPOINT_FORM, Checkpoint, StateHashes};

pub const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(1000);

/// A peer's latest `Describe` response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerDescription {
    pub http_addr: String,
    pub version: String,
    /// The storage formats that the peer can read.
    pub formats: StorageFormats,
    /// Empty if the peer uses a different hash scheme.
    pub state_hashes: StateHashes,
    /// `None` for older versions, which send no report.
    pub report: Option<NodeReport>,
    /// The longest poll interval among the peer's readers; `None` for older versions.
    pub longest_interval: Option<Duration>,
}

impl Peers {
    /// The latest description of each peer.
    pub fn descriptions(&self) -> BTreeMap<NodeId, PeerDescription> {
        lock(&self.descriptions).clone()
    }

    /// Fetches the description of node `id` at `addr`, which need not be a peer yet.
    pub async fn describe_at(&self, id: NodeId, addr: &str) -> Result<PeerDescription, String> {
        let connection = PeerConnection::new(&self.identity, id, addr, self.connector.clone())
            .map_err(|error| error.to_string())?;
        describe(id, &connection, self.introduction()).await.map_err(|status| status.message().to_owned())
    }

    /// Queries the newest storage format that each node can read; `None` for an unreachable node.
    pub async fn newest_formats_of(
        &self,
        ids: impl IntoIterator<Item = NodeId>,
    ) -> BTreeMap<NodeId, Option<StorageFormat>> {
        let ask = async |id| {
            let description = describe(id, &self.connection(id)?, self.introduction()).await.ok()?;
            Some(description.formats.newest())
        };
        let asking = ids.into_iter().map(|id| async move { (id, ask(id).await) });
        join_all(asking).await.into_iter().collect()
    }
}

pub async fn describe(
    id: NodeId,
    connection: &PeerConnection,
    introduction: peer::DescribeRequest,
) -> Result<PeerDescription, Status> {
    let mut client = connection.client().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(introduction);
    request.set_timeout(DESCRIBE_TIMEOUT);
    // The node may have moved and another may hold its old address, so reset to resolve the name again.
    let answer = client.describe(request).await.inspect_err(|_| connection.reset())?.into_inner();
    if answer.node_id != id {
        return Err(Status::failed_precondition(format!("response came from node {}", answer.node_id)));
    }
    let state_hashes = state_hashes(&answer);
    Ok(PeerDescription {
        http_addr: answer.http_addr,
        version: answer.version,
        formats: StorageFormats::from_stored(answer.oldest_format, answer.newest_format),
        state_hashes,
        report: answer.standing.map(NodeReport::from),
        longest_interval: answer.longest_interval_ms.map(Duration::from_millis),
    })
}

fn state_hashes(response: &peer::DescribeResponse) -> StateHashes {
    if response.checkpoint_form != CHECKPOINT_FORM {
        return StateHashes::default();
    }
    let all = response.unconfirmed_checkpoints.iter().chain(&response.checkpoints);
    StateHashes {
        checkpoints: all
            .map(|&peer::Checkpoint { index, term, hash }| Checkpoint { index, term, hash })
            .collect(),
        independent_from: response.checkpoints.first().map(|first| first.index),
    }
}
