//! Node status reports, and concurrent polling of all peers for their reports.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_api::cluster::NodeReport;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_support::metrics::WarningKind;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::description::{DESCRIBE_TIMEOUT, describe};
use super::peer::DescribeRequest;
use super::{
    CONNECT_TIMEOUT, NodeId, PeerConnection, PeerDescription, Peers, RECIPIENT_HEADER, SharedSettings, lock,
    root_cause, was_accepted,
};

/// Poll interval while all peers are ready.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(5);
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The result of polling a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerPollResult {
    Reported(Box<NodeReport>),
    /// A node with a different ID responded at the peer's address.
    Rejected(String),
    /// A node with the peer's ID rejected the request.
    OtherCluster(String),
    /// A process accepted the connection, but no request got through.
    HandshakeFailed(String),
    Unreachable(String),
}

impl PeerPollResult {
    pub fn is_reachable(&self) -> bool {
        matches!(self, PeerPollResult::Reported(_))
    }

    /// The reason the peer is unreachable, if it is.
    pub fn failure(&self) -> Option<&str> {
        match self {
            PeerPollResult::Reported(_) => None,
            PeerPollResult::Rejected(reason)
            | PeerPollResult::OtherCluster(reason)
            | PeerPollResult::HandshakeFailed(reason)
            | PeerPollResult::Unreachable(reason) => Some(reason),
        }
    }

    pub fn report(&self) -> Option<&NodeReport> {
        match self {
            PeerPollResult::Reported(report) => Some(report),
            _ => None,
        }
    }

    fn is_ready(&self) -> bool {
        self.report().is_some_and(|report| report.not_ready.is_none())
    }

    /// Unreachable or unready peers are polled sooner, because they are reported as unhealthy until then.
    fn next_poll_delay(&self) -> Duration {
        if self.is_ready() { POLL_INTERVAL } else { FAST_POLL_INTERVAL }
    }

    fn new(response: &Result<PeerDescription, Status>, id: NodeId, addr: &str) -> Self {
        match response {
            Ok(description) => PeerPollResult::Reported(description.report.clone().into()),
            Err(status) if status.code() == Code::FailedPrecondition => {
                let reason = status.message().to_owned();
                let is_other_node =
                    status.metadata().get(RECIPIENT_HEADER).is_some_and(|own| *own != id.to_string());
                if is_other_node {
                    PeerPollResult::Rejected(reason)
                } else {
                    PeerPollResult::OtherCluster(reason)
                }
            }
            Err(status) => {
                // Strip the address: callers already display it next to the reason.
                let message = status.message().trim_start_matches(&format!("cannot connect to {addr}: "));
                let reason = status.source().map_or_else(|| message.to_owned(), root_cause);
                if status.code() == Code::Unauthenticated || was_accepted(status) {
                    PeerPollResult::HandshakeFailed(reason)
                } else {
                    PeerPollResult::Unreachable(reason)
                }
            }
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

    pub(crate) fn describe_request(&self) -> DescribeRequest {
        lock(&self.describe_request).clone()
    }

    /// Polls all peers concurrently, and waits until each has responded or timed out.
    pub async fn poll_all(&self) {
        self.poll(self.connections()).await;
    }

    /// Updates the description of one peer.
    pub(crate) async fn refresh(&self, id: NodeId) {
        self.poll(self.connection(id).map(|connection| (id, connection))).await;
    }

    async fn poll(&self, peers: impl IntoIterator<Item = (NodeId, PeerConnection)>) {
        const POLL_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(DESCRIBE_TIMEOUT);
        let describe_request = self.describe_request();
        let sent_at = Instant::now();
        let polls = peers.into_iter().map(|(id, connection)| {
            let request = describe_request.clone();
            async move {
                let timed_out = |_| Err(Status::deadline_exceeded("request timed out"));
                let response = tokio::time::timeout(POLL_TIMEOUT, describe(id, &connection, request)).await;
                (id, connection, response.unwrap_or_else(timed_out))
            }
        });
        for (id, connection, response) in join_all(polls).await {
            self.record_result(id, &connection, response, sent_at);
        }
    }

    fn record_result(
        &self,
        id: NodeId,
        connection: &PeerConnection,
        response: Result<PeerDescription, Status>,
        sent_at: Instant,
    ) {
        let result = PeerPollResult::new(&response, id, connection.addr());
        if !result.is_ready() {
            *lock(&self.peer_fault_at) = Instant::now();
        }
        let leader_id = result.report().and_then(|report| report.leader_id);
        if leader_id.is_some_and(|leader_id| leader_id != self.describe_request().node_id) {
            lock(&self.leader_reported_at).insert(id, sent_at);
        } else {
            lock(&self.leader_reported_at).remove(&id);
        }
        lock(&self.poll_results).insert(id, result);
        match response {
            Ok(description) => {
                self.record_interval(id, description.max_poll_interval);
                self.links.record_round_trip(id, description.round_trip);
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

    /// For how long every poll has found its peer ready.
    pub fn all_ready_for(&self) -> Duration {
        lock(&self.peer_fault_at).elapsed()
    }

    /// Whether a peer's latest poll, sent within `max_age`, reported that another node is the leader.
    pub fn reports_leader(&self, max_age: Duration) -> bool {
        lock(&self.leader_reported_at).values().any(|reported_at| reported_at.elapsed() < max_age)
    }

    /// Whether a peer's latest poll reported a membership that is later than `index`, and lacks node `id`.
    pub(crate) fn reports_removal(&self, id: NodeId, index: u64) -> bool {
        let results = lock(&self.poll_results);
        let latest =
            results.values().filter_map(PeerPollResult::report).max_by_key(|report| report.membership_index);
        latest.is_some_and(|report| report.membership_index > index && !report.members.contains_key(&id))
    }

    /// Whether the peer had this warning when it was last polled.
    pub fn warns(&self, id: NodeId, kind: WarningKind, subject: &str) -> bool {
        let warns = |report: &NodeReport| {
            report.warning_sources.iter().any(|source| source.0 == kind.as_str() && source.1 == subject)
        };
        lock(&self.poll_results).get(&id).and_then(PeerPollResult::report).is_some_and(warns)
    }

    /// Whether the peer reported in the last poll that it cannot forward writes to the `leader` of `term`.
    pub fn cannot_forward(&self, id: NodeId, leader: NodeId, term: u64) -> bool {
        let reported_term =
            lock(&self.poll_results).get(&id).and_then(PeerPollResult::report).map(|report| report.term);
        reported_term == Some(term)
            && lock(&self.descriptions).get(&id).is_some_and(|peer| peer.unreachable_leader == Some(leader))
    }

    /// Whether the peer's host is up but its process is not, so that its clients fail over immediately.
    pub async fn refuses_connections(&self, id: NodeId, timeout: Duration) -> bool {
        let Some(connection) = self.connection(id) else { return false };
        tokio::time::timeout(timeout, connection.is_connection_refused()).await.unwrap_or(false)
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

impl Peers {
    pub fn ids(&self) -> Vec<NodeId> {
        self.connections().into_keys().collect()
    }

    pub fn set_local_settings(&self, settings: SharedSettings) {
        *lock(&self.local_settings) = settings;
    }

    pub fn local_settings(&self) -> SharedSettings {
        lock(&self.local_settings).clone()
    }

    /// The latest description of each peer.
    pub fn descriptions(&self) -> BTreeMap<NodeId, PeerDescription> {
        lock(&self.descriptions).clone()
    }

    pub(crate) fn description(&self, id: NodeId) -> Option<PeerDescription> {
        lock(&self.descriptions).get(&id).cloned()
    }

    /// The `max_registry_bytes` that each peer reported last, even if it is down now.
    pub fn quotas(&self) -> Vec<(NodeId, u64)> {
        let descriptions = lock(&self.descriptions);
        descriptions.iter().filter_map(|(id, peer)| Some((*id, peer.max_registry_bytes?))).collect()
    }

    /// Fetches the description of node `id` at `addr`, which need not be a peer yet.
    pub async fn describe_at(&self, id: NodeId, addr: &str) -> Result<PeerDescription, String> {
        let connection = PeerConnection::new(&self.identity, id, addr, self.connector.clone())
            .map_err(|error| error.to_string())?;
        describe(id, &connection, self.describe_request()).await.map_err(|status| status.message().to_owned())
    }

    /// Queries the newest storage format that each node allows; `None` for an unreachable node.
    pub async fn newest_formats_of(
        &self,
        ids: impl IntoIterator<Item = NodeId>,
    ) -> Vec<Option<StorageFormat>> {
        let query = async |id| {
            let description = describe(id, &self.connection(id)?, self.describe_request()).await.ok()?;
            Some(description.max_format)
        };
        join_all(ids.into_iter().map(query)).await
    }
}

/// The longest poll interval that a peer has recently reported. Cached here to survive a restart of the peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MaxPollInterval {
    interval: Duration,
    reported_at: Instant,
}

impl MaxPollInterval {
    pub(crate) fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, reported_at: now }
    }

    /// Applies a new report. A shorter interval takes effect only once all readers have had time to poll
    /// again since the longer one was last reported, because the peer may have restarted and lost track of
    /// them.
    pub(crate) fn update(self, interval: Duration, now: Instant) -> Self {
        let has_expired = now.duration_since(self.reported_at) > 2 * self.interval;
        if interval >= self.interval || has_expired { Self::new(interval, now) } else { self }
    }

    pub(crate) fn get(self) -> Duration {
        self.interval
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
            (PeerPollResult::Reported(Box::new(starting)), FAST_POLL_INTERVAL),
            (PeerPollResult::Unreachable("request timed out".to_owned()), FAST_POLL_INTERVAL),
            (PeerPollResult::Rejected("response came from node 4".to_owned()), FAST_POLL_INTERVAL),
        ] {
            assert_eq!(result.next_poll_delay(), interval, "{result:?}");
        }
    }

    #[test]
    fn restart_does_not_shorten_interval_immediately() {
        const SECOND: Duration = Duration::from_secs(1);
        let start = Instant::now();
        let reported = MaxPollInterval::new(30 * SECOND, start);
        assert_eq!(reported.update(Duration::ZERO, start + 60 * SECOND).get(), 30 * SECOND);
        assert_eq!(reported.update(Duration::ZERO, start + 61 * SECOND).get(), Duration::ZERO);
        let longer = reported.update(40 * SECOND, start + SECOND);
        assert_eq!(longer.update(30 * SECOND, start + 62 * SECOND).get(), 40 * SECOND);
    }
}
