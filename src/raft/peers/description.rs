//! Client for the `Describe` RPC, which returns a node's addresses, version and status.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_core::cluster::{StorageFormat, StorageFormatRange};
use tonic::{Request, Status};

use super::{NodeReport, Peers, lock};
use crate::raft::rpc::peer;
use crate::raft::transport::PeerConnection;
use crate::raft::types::NodeId;
use crate::state_machine::{Checkpoint, STATE_HASH_VERSION, StateHashes};

pub(crate) const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(1000);

/// A peer's latest `Describe` response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerDescription {
    pub http_addr: String,
    pub version: String,
    /// The storage formats that the peer can read.
    pub formats: StorageFormatRange,
    /// Empty if the peer uses a different hash scheme.
    pub state_hashes: StateHashes,
    /// `None` for older versions, which send no report.
    pub report: Option<NodeReport>,
    /// The longest poll interval among the peer's readers; `None` for older versions.
    pub max_poll_interval: Option<Duration>,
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
        describe(id, &connection, self.describe_request()).await.map_err(|status| status.message().to_owned())
    }

    /// Queries the newest storage format that each node can read; `None` for an unreachable node.
    pub async fn newest_formats_of(
        &self,
        ids: impl IntoIterator<Item = NodeId>,
    ) -> BTreeMap<NodeId, Option<StorageFormat>> {
        let query = async |id| {
            let description = describe(id, &self.connection(id)?, self.describe_request()).await.ok()?;
            Some(description.formats.newest())
        };
        let queries = ids.into_iter().map(|id| async move { (id, query(id).await) });
        join_all(queries).await.into_iter().collect()
    }
}

pub(crate) async fn describe(
    id: NodeId,
    connection: &PeerConnection,
    describe_request: peer::DescribeRequest,
) -> Result<PeerDescription, Status> {
    let mut client = connection.client().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(describe_request);
    request.set_timeout(DESCRIBE_TIMEOUT);
    // The node may have moved and another may hold its old address, so reset to resolve the name again.
    let response = client.describe(request).await.inspect_err(|_| connection.reset())?.into_inner();
    if response.node_id != id {
        return Err(Status::failed_precondition(format!("response came from node {}", response.node_id)));
    }
    let state_hashes = state_hashes(&response);
    Ok(PeerDescription {
        http_addr: response.http_addr,
        version: response.version,
        formats: StorageFormatRange::from_stored(response.oldest_format, response.newest_format),
        state_hashes,
        report: response.standing.map(NodeReport::from),
        max_poll_interval: response.longest_interval_ms.map(Duration::from_millis),
    })
}

fn state_hashes(response: &peer::DescribeResponse) -> StateHashes {
    if response.checkpoint_form != STATE_HASH_VERSION {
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
