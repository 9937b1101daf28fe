//! Polls all peers concurrently for their status, and caches the latest results.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::description::{DESCRIBE_TIMEOUT, describe};
use super::intervals::LongestInterval;
use super::{NodeReport, PeerDescription, Peers, lock};
use crate::raft::rpc::peer::DescribeRequest;
use crate::raft::transport::{CONNECT_TIMEOUT, PeerConnection, root_cause};
use crate::raft::types::NodeId;

/// Poll interval while all peers are ready.
const USUAL_PAUSE: Duration = Duration::from_secs(5);
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// The result of polling a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerAnswer {
    Reported(Box<NodeReport>),
    /// The peer responded, but runs an older version that sends no report.
    OlderProgram,
    /// A different node, or one from another cluster, responded at the peer's address.
    Refused(String),
    Silent(String),
}

impl PeerAnswer {
    pub fn is_reached(&self) -> bool {
        matches!(self, PeerAnswer::Reported(_) | PeerAnswer::OlderProgram)
    }

    /// The reason the peer is unreachable, if it is.
    pub fn failure(&self) -> Option<&str> {
        match self {
            PeerAnswer::Reported(_) | PeerAnswer::OlderProgram => None,
            PeerAnswer::Refused(reason) | PeerAnswer::Silent(reason) => Some(reason),
        }
    }

    pub fn report(&self) -> Option<&NodeReport> {
        match self {
            PeerAnswer::Reported(report) => Some(report),
            _ => None,
        }
    }

    /// Unreachable or unready peers are polled sooner, because they are reported as unhealthy until then.
    fn good_for(&self) -> Duration {
        let serves = self.is_reached() && self.report().is_none_or(|report| report.not_ready.is_none());
        if serves { USUAL_PAUSE } else { SHORT_PAUSE }
    }

    fn new(asked: &Result<PeerDescription, Status>, addr: &str) -> Self {
        match asked {
            Ok(PeerDescription { report: Some(report), .. }) => PeerAnswer::Reported(report.clone().into()),
            Ok(_) => PeerAnswer::OlderProgram,
            Err(status) if status.code() == Code::FailedPrecondition => {
                PeerAnswer::Refused(status.message().to_owned())
            }
            Err(status) => PeerAnswer::Silent(match status.source() {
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
    pub fn introduce(&self, node_id: NodeId, peer_addr: &str) {
        let introduction = DescribeRequest { node_id, peer_addr: peer_addr.to_owned(), run: rand::random() };
        *lock(&self.introduction) = introduction;
    }

    pub(in crate::raft) fn introduction(&self) -> DescribeRequest {
        lock(&self.introduction).clone()
    }

    /// Polls all peers concurrently, and waits until each has responded or timed out.
    pub async fn ask_all(&self) {
        self.ask(self.connections()).await;
    }

    /// Updates the description of one peer.
    pub(in crate::raft) async fn refresh(&self, id: NodeId) {
        self.ask(self.connection(id).map(|connection| (id, connection))).await;
    }

    async fn ask(&self, peers: impl IntoIterator<Item = (NodeId, PeerConnection)>) {
        const PATIENCE: Duration = CONNECT_TIMEOUT.saturating_add(DESCRIBE_TIMEOUT);
        let introduction = self.introduction();
        let asking = peers.into_iter().map(|(id, connection)| {
            let request = introduction.clone();
            async move {
                let late = |_| Err(Status::deadline_exceeded("request timed out"));
                let asked = tokio::time::timeout(PATIENCE, describe(id, &connection, request)).await;
                (id, connection, asked.unwrap_or_else(late))
            }
        });
        for (id, connection, asked) in join_all(asking).await {
            self.note_answer(id, &connection, asked);
        }
    }

    fn note_answer(&self, id: NodeId, connection: &PeerConnection, asked: Result<PeerDescription, Status>) {
        lock(&self.answers).insert(id, PeerAnswer::new(&asked, connection.addr()));
        match asked {
            Ok(description) => {
                if let Some(interval) = description.longest_interval {
                    self.note_interval(id, interval);
                }
                lock(&self.descriptions).insert(id, description);
            }
            // The peer's name may resolve to a different address by now.
            Err(_) => connection.reset(),
        }
    }

    fn note_interval(&self, id: NodeId, interval: Duration) {
        let now = Instant::now();
        let new = LongestInterval::new(interval, now);
        lock(&self.longest_intervals).entry(id).and_modify(|it| *it = it.then(interval, now)).or_insert(new);
    }

    /// Each peer's address and latest poll result. Omits peers that have never been polled.
    pub fn answers(&self) -> BTreeMap<NodeId, (String, PeerAnswer)> {
        let answers = lock(&self.answers);
        let answer = |(id, connection): (NodeId, PeerConnection)| {
            Some((id, (connection.addr().to_owned(), answers.get(&id)?.clone())))
        };
        self.connections().into_iter().filter_map(answer).collect()
    }

    /// The delay before the peers should be polled again.
    pub fn poll_interval(&self) -> Duration {
        self.answers().values().map(|(_, answer)| answer.good_for()).min().unwrap_or(USUAL_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_does_not_serve_is_asked_again_sooner() {
        let starting = NodeReport { not_ready: Some("no leader known".to_owned()), ..NodeReport::default() };
        for (answer, pause) in [
            (PeerAnswer::Reported(Box::default()), USUAL_PAUSE),
            (PeerAnswer::OlderProgram, USUAL_PAUSE),
            (PeerAnswer::Reported(Box::new(starting)), SHORT_PAUSE),
            (PeerAnswer::Silent("request timed out".to_owned()), SHORT_PAUSE),
            (PeerAnswer::Refused("response came from node 4".to_owned()), SHORT_PAUSE),
        ] {
            assert_eq!(answer.good_for(), pause, "{answer:?}");
        }
    }
}
