//! Polls the peers for their status, which is the only way in which a description enters a record.
//!
//! One task polls on a schedule. A caller that needs a response newer than its request polls immediately instead. Each
//! response is recorded as it arrives, so an unresponsive peer delays no other.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_support::runtime::lock;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::description::{DESCRIBE_TIMEOUT, describe};
use super::record::{PeerRecord, Poll};
use super::{CONNECT_TIMEOUT, NodeId, PeerConnection, PeerDescription, PeerPollResult, Peers};

/// Poll interval while all peers are ready.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(5);
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(DESCRIBE_TIMEOUT);

impl Peers {
    /// Runs until dropped. Polls sooner while a peer is unreachable or unready, because it is reported as unhealthy
    /// until then, and while there is no leader, because the diagnosis needs current reports.
    pub(crate) async fn run_poller(&self, knows_leader: impl Fn() -> bool) {
        loop {
            self.poll_all().await;
            self.rounds.send_replace(());
            let next_round = Instant::now() + POLL_INTERVAL;
            sleep(FAST_POLL_INTERVAL).await;
            while Instant::now() < next_round && knows_leader() && self.are_all_ready() {
                sleep(FAST_POLL_INTERVAL).await;
            }
        }
    }

    fn are_all_ready(&self) -> bool {
        let records = self.links.records();
        records.values().filter_map(|peer| peer.last_poll.as_ref()).all(|poll| poll.result.is_ready())
    }

    /// Changes after each scheduled round of polls.
    pub(crate) fn watch_rounds(&self) -> watch::Receiver<()> {
        self.rounds.subscribe()
    }

    /// Polls all peers concurrently, and waits until each has responded or timed out.
    pub async fn poll_all(&self) {
        join_all(self.ids().into_iter().map(|id| self.poll(id))).await;
    }

    /// Polls one peer, and waits until it has responded or timed out.
    pub(crate) async fn poll(&self, id: NodeId) {
        let Some(connection) = self.connection(id) else { return };
        let sent_at = Instant::now();
        let response = timeout(POLL_TIMEOUT, describe(id, &connection, self.local_node.clone())).await;
        let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")));
        if response.is_err() {
            // The peer's name may resolve to a different address by now.
            connection.reset();
        }
        let result = PeerPollResult::new(&response, id, connection.addr());
        if !result.is_ready() {
            *lock(&self.peer_fault_at) = Instant::now();
        }
        self.links.update(id, |peer| peer.record_poll(Poll { sent_at, result }, response.ok()));
    }

    /// Queries the newest storage format that each node allows; `None` for an unreachable node.
    pub async fn newest_formats_of(
        &self,
        ids: impl IntoIterator<Item = NodeId>,
    ) -> Vec<Option<StorageFormat>> {
        let query = async |id| {
            self.poll(id).await;
            self.read_current(id, |peer| peer.max_format)
        };
        join_all(ids.into_iter().map(query)).await
    }

    /// Fetches the description of node `id` at `addr`, which need not be a peer yet.
    pub async fn describe_at(&self, id: NodeId, addr: &str) -> Result<PeerDescription, String> {
        let connection = PeerConnection::new(&self.identity, id, addr, self.connector.clone())
            .map_err(|error| error.to_string())?;
        describe(id, &connection, self.local_node.clone()).await.map_err(|status| status.message().to_owned())
    }

    /// Whether the peer's host is up but its process is not, so that its clients fail over immediately.
    pub async fn refuses_connections(&self, id: NodeId, limit: Duration) -> bool {
        let Some(connection) = self.connection(id) else { return false };
        timeout(limit, connection.is_connection_refused()).await.unwrap_or(false)
    }
}

/// The results of the polls.
impl Peers {
    /// Each peer's address and latest poll result. Omits peers that have never been polled.
    pub fn poll_results(&self) -> BTreeMap<NodeId, (String, PeerPollResult)> {
        self.select(|peer| Some((peer.connection.addr().to_owned(), peer.last_poll.as_ref()?.result.clone())))
    }

    /// The latest description of each peer, even if it is down now.
    pub fn descriptions(&self) -> BTreeMap<NodeId, PeerDescription> {
        self.select(|peer| peer.description.clone())
    }

    pub(crate) fn description(&self, id: NodeId) -> Option<PeerDescription> {
        self.links.records().get(&id)?.description.clone()
    }

    /// Copies a value out of the peer's response to its latest poll. `None` if it did not respond.
    pub(crate) fn read_current<T>(
        &self,
        id: NodeId,
        select: impl FnOnce(&PeerDescription) -> T,
    ) -> Option<T> {
        self.links.records().get(&id)?.current_description().map(select)
    }

    /// The time since the peer's latest poll was sent, if it responded.
    pub(crate) fn description_age(&self, id: NodeId) -> Option<Duration> {
        let records = self.links.records();
        let poll = records.get(&id)?.last_poll.as_ref()?;
        poll.result.is_reachable().then(|| poll.sent_at.elapsed())
    }

    /// The `max_registry_bytes` that each peer reported last, even if it is down now.
    pub fn quotas(&self) -> Vec<(NodeId, u64)> {
        self.select(|peer| peer.description.as_ref()?.max_registry_bytes).into_iter().collect()
    }

    /// The longest interval at which the peer's readers have recently fetched.
    pub(crate) fn max_poll_interval(&self, id: NodeId) -> Option<Duration> {
        Some(self.links.records().get(&id)?.max_poll_interval?.get())
    }

    /// For how long every poll has found its peer ready.
    pub fn all_ready_for(&self) -> Duration {
        lock(&self.peer_fault_at).elapsed()
    }

    /// Whether a peer's latest poll, sent within `max_age`, reported that another node is the leader.
    pub fn reports_leader(&self, max_age: Duration) -> bool {
        self.links.records().values().filter_map(|peer| peer.last_poll.as_ref()).any(|poll| {
            let leader_id = poll.result.report().and_then(|report| report.leader_id);
            leader_id.is_some_and(|id| id != self.local_node.node_id) && poll.sent_at.elapsed() < max_age
        })
    }

    /// Whether a peer's latest poll reported a membership that is later than `index`, and lacks node `id`.
    pub(crate) fn reports_removal(&self, id: NodeId, index: u64) -> bool {
        let records = self.links.records();
        let reports = records.values().filter_map(PeerRecord::current_description).map(|peer| &peer.report);
        let latest = reports.max_by_key(|report| report.membership_index);
        latest.is_some_and(|report| report.membership_index > index && !report.members.contains_key(&id))
    }

    /// Whether a peer that responded to its latest poll has notified the receiver of a lost quorum.
    pub fn has_quorum_alert(&self, receiver: &str) -> bool {
        let records = self.links.records();
        let mut reachable = records.values().filter_map(PeerRecord::current_description);
        reachable.any(|peer| peer.quorum_alerts.iter().any(|notified| notified == receiver))
    }

    /// When the newest token that a client has shown to any node was issued.
    pub fn newest_token(&self, issuer: &str) -> Option<Instant> {
        let local = self.local_status().newest_tokens.get(issuer).copied();
        let reported = self.select(|peer| peer.description.as_ref()?.newest_tokens.get(issuer).copied());
        reported.into_values().chain(local).max()
    }
}

#[cfg(test)]
mod tests;
