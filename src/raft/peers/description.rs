//! Asks a node who it is: its addresses, its version, and how it does.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tonic::{Request, Status};

use super::{NodeReport, Peers, lock};
use crate::cluster::{StorageFormat, StorageFormats};
use crate::raft::rpc::peer;
use crate::raft::transport::PeerConnection;
use crate::raft::types::NodeId;
use crate::state_machine::{CHECKPOINT_FORM, Checkpoint, StateHashes};

pub const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(1000);

/// What a peer last said of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerDescription {
    pub http_addr: String,
    pub version: String,
    /// The storage formats that its program reads.
    pub formats: StorageFormats,
    /// Empty if its hashes are of another form than this node's.
    pub state_hashes: StateHashes,
    /// `None` from an older program, which sends no report.
    pub report: Option<NodeReport>,
    /// The longest time between two reads of a client of its; `None` from an older program.
    pub longest_interval: Option<Duration>,
}

impl Peers {
    /// What the peers last said of themselves.
    pub fn descriptions(&self) -> BTreeMap<NodeId, PeerDescription> {
        lock(&self.descriptions).clone()
    }

    /// Asks the node at an address for its description. It need not be a peer yet.
    ///
    /// # Errors
    /// The reason if node `id` of this cluster does not answer there.
    pub async fn describe_at(&self, id: NodeId, addr: &str) -> Result<PeerDescription, String> {
        let connection = PeerConnection::new(&self.identity, id, addr, self.connector.clone())
            .map_err(|error| error.to_string())?;
        describe(id, &connection, self.introduction()).await.map_err(|status| status.message().to_owned())
    }

    /// Asks these nodes for the newest storage format that each reads; `None` for one that does not answer.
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
    // The node may have moved, and another one answers at its former address: the next connection looks the name up
    // again.
    let answer = client.describe(request).await.inspect_err(|_| connection.reset())?.into_inner();
    if answer.node_id != id {
        return Err(Status::failed_precondition(format!("node {} answers", answer.node_id)));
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
