//! Polls all peers concurrently for their status, and caches the latest results.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::description::{DESCRIBE_TIMEOUT, describe};
use super::intervals::MaxPollInterval;
use super::{NodeReport, PeerDescription, Peers, lock};
use crate::raft::rpc::peer::DescribeRequest;
use crate::raft::transport::{CONNECT_TIMEOUT, PeerConnection, root_cause};
use crate::raft::types::NodeId;

/// Poll interval while all peers are ready.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The result of polling a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerPollResult {
    Reported(Box<NodeReport>),
    /// The peer responded, but runs an older version that sends no report.
    OlderVersion,
    /// A different node, or one from another cluster, responded at the peer's address.
    Rejected(String),
    Unreachable(String),
}

impl PeerPollResult {
    pub fn is_reachable(&self) -> bool {
        matches!(self, PeerPollResult::Reported(_) | PeerPollResult::OlderVersion)
    }

    /// The reason the peer is unreachable, if it is.
    pub fn failure(&self) -> Option<&str> {
        match self {
            PeerPollResult::Reported(_) | PeerPollResult::OlderVersion => None,
            PeerPollResult::Rejected(reason) | PeerPollResult::Unreachable(reason) => Some(reason),
        }
    }

    pub fn report(&self) -> Option<&NodeReport> {
        match self {
            PeerPollResult::Reported(report) => Some(report),
            _ => None,
        }
    }

    /// Unreachable or unready peers are polled sooner, because they are reported as unhealthy until then.
    fn next_poll_delay(&self) -> Duration {
        let is_ready = self.is_reachable() && self.report().is_none_or(|report| report.not_ready.is_none());
        if is_ready { POLL_INTERVAL } else { FAST_POLL_INTERVAL }
    }

    fn new(response: &Result<PeerDescription, Status>, addr: &str) -> Self {
        match response {
            Ok(PeerDescription { report: Some(report), .. }) => {
                PeerPollResult::Reported(report.clone().into())
            }
            Ok(_) => PeerPollResult::OlderVersion,
            Err(status) if status.code() == Code::FailedPrecondition => {
                PeerPollResult::Rejected(status.message().to_owned())
            }
            Err(status) => PeerPollResult::Unreachable(match status.source() {
                Some(source) => root_cause(source),
                None => {
                    // The reason is always shown next to the address.
                    let message = status.message();
                    message.strip_prefix(&format!("cannot connect to {addr}: ")).unwrap_or(message).to_owned()
                }
            }),
        }
    }
}

impl Peers {
    /// Sets how this node identifies itself in `Describe` requests.
    pub fn set_local_node(&self, node_id: NodeId, peer_addr: &str) {
        let describe_request =
            DescribeRequest { node_id, peer_addr: peer_addr.to_owned(), run: rand::random() };
        *lock(&self.describe_request) = describe_request;
    }

    pub(in crate::raft) fn describe_request(&self) -> DescribeRequest {
        lock(&self.describe_request).clone()
    }

    /// Polls all peers concurrently, and waits until each has responded or timed out.
    pub async fn poll_all(&self) {
        self.poll(self.connections()).await;
    }

    /// Updates the description of one peer.
    pub(in crate::raft) async fn refresh(&self, id: NodeId) {
        self.poll(self.connection(id).map(|connection| (id, connection))).await;
    }

    async fn poll(&self, peers: impl IntoIterator<Item = (NodeId, PeerConnection)>) {
        const POLL_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(DESCRIBE_TIMEOUT);
        let describe_request = self.describe_request();
        let polls = peers.into_iter().map(|(id, connection)| {
            let request = describe_request.clone();
            async move {
                let timed_out = |_| Err(Status::deadline_exceeded("request timed out"));
                let response = tokio::time::timeout(POLL_TIMEOUT, describe(id, &connection, request)).await;
                (id, connection, response.unwrap_or_else(timed_out))
            }
        });
        for (id, connection, response) in join_all(polls).await {
            self.record_result(id, &connection, response);
        }
    }

    fn record_result(
        &self,
        id: NodeId,
        connection: &PeerConnection,
        response: Result<PeerDescription, Status>,
    ) {
        lock(&self.poll_results).insert(id, PeerPollResult::new(&response, connection.addr()));
        match response {
            Ok(description) => {
                if let Some(interval) = description.max_poll_interval {
                    self.record_interval(id, interval);
                }
                lock(&self.descriptions).insert(id, description);
            }
            // The peer's name may resolve to a different address by now.
            Err(_) => connection.reset(),
        }
    }

    fn record_interval(&self, id: NodeId, interval: Duration) {
        let now = Instant::now();
        let new = MaxPollInterval::new(interval, now);
        lock(&self.max_poll_intervals)
            .entry(id)
            .and_modify(|it| *it = it.update(interval, now))
            .or_insert(new);
    }

    /// Each peer's address and latest poll result. Omits peers that have never been polled.
    pub fn poll_results(&self) -> BTreeMap<NodeId, (String, PeerPollResult)> {
        let poll_results = lock(&self.poll_results);
        let result = |(id, connection): (NodeId, PeerConnection)| {
            Some((id, (connection.addr().to_owned(), poll_results.get(&id)?.clone())))
        };
        self.connections().into_iter().filter_map(result).collect()
    }

    /// The delay before the peers should be polled again.
    pub fn poll_interval(&self) -> Duration {
        self.poll_results()
            .values()
            .map(|(_, result)| result.next_poll_delay())
            .min()
            .unwrap_or(POLL_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unready_peer_is_polled_sooner() {
        let starting = NodeReport { not_ready: Some("no leader known".to_owned()), ..NodeReport::default() };
        for (result, interval) in [
            (PeerPollResult::Reported(Box::default()), POLL_INTERVAL),
            (PeerPollResult::OlderVersion, POLL_INTERVAL),
            (PeerPollResult::Reported(Box::new(starting)), FAST_POLL_INTERVAL),
            (PeerPollResult::Unreachable("request timed out".to_owned()), FAST_POLL_INTERVAL),
            (PeerPollResult::Rejected("response came from node 4".to_owned()), FAST_POLL_INTERVAL),
        ] {
            assert_eq!(result.next_poll_delay(), interval, "{result:?}");
        }
    }
}
