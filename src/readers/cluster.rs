//! Queries all nodes for their readers, so that a deployment can wait until every reader has received a
//! change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_support::runtime::{blocking, millis, run_blocking};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Status};

use super::messages::{
    from_fetches_message, from_message, to_fetches_message, to_key, to_message, to_request,
};
use crate::peers::peer::{ReadersRequest, ReadersResponse};
use crate::peers::{CONNECT_TIMEOUT, NodeId, POLL_INTERVAL, PeerConnection, Peers};
use crate::readers::{ReaderFetches, ReaderId, ReaderInfo, ReaderQuery, ReaderSelection, ReaderTracker};

/// The peer scans all of its readers, and sometimes all instances.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// Bounds the CPU usage of the periodic scan, which takes tens of milliseconds with 100,000 readers.
const SCAN_INTERVAL_MULTIPLIER: u32 = 100;
/// Assumed for a node that has never reported an interval. Matches the Eureka client default.
pub const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Time for a client to detect that its node is down and fail over to the next one.
pub const FAILOVER_TIME: Duration = Duration::from_secs(5);

/// The readers of all nodes, including this one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterReaders {
    /// Active readers that have not received the log index yet, each with its node. At most
    /// [`ReaderTracker::MAX_LISTED`] per node.
    pub behind: Vec<(NodeId, ReaderInfo)>,
    /// The length of `behind` before truncation.
    pub total: usize,
    /// Nodes that did not report their readers, each with its last known maximum poll interval, if any. After
    /// that interval their readers have failed over to other nodes.
    pub unresponsive: Vec<(NodeId, Option<Duration>)>,
    /// The `unresponsive` nodes that do not refuse connections. Their readers fail over only after a timeout.
    pub frozen: BTreeSet<NodeId>,
    /// Recently restarted nodes, whose reader lists are incomplete, each with the time remaining until all of
    /// its readers have polled again.
    pub restarted: Vec<(NodeId, Duration)>,
    /// Readers without a cookie that may be behind, given their fetches at all nodes.
    pub undecided: BTreeSet<ReaderId>,
}

/// What all nodes know about some readers.
#[derive(Default)]
struct Deliveries {
    /// The readers with a cookie that have received the index from some node.
    were_sent: BTreeSet<ReaderId>,
    fetches: Vec<(NodeId, ReaderFetches)>,
    unresponsive: Vec<NodeId>,
}

/// One node's response.
struct NodeReaders {
    selected: ReaderSelection,
    undecided: Vec<ReaderId>,
    listed_for: Option<Duration>,
}

impl ClusterReaders {
    fn add(&mut self, node: NodeId, result: NodeReaders, max_poll_interval: Option<Duration>) {
        let NodeReaders { selected, undecided, listed_for } = result;
        self.undecided.extend(undecided);
        let repoll_window = max_poll_interval.unwrap_or(DEFAULT_POLL_INTERVAL) + FAILOVER_TIME;
        let remaining = listed_for.map(|listed_for| repoll_window.saturating_sub(listed_for));
        self.restarted
            .extend(remaining.filter(|remaining| !remaining.is_zero()).map(|remaining| (node, remaining)));
        self.total += selected.total;
        self.behind.extend(selected.readers.into_iter().map(|reader| (node, reader)));
    }

    fn retain(&mut self, keep: impl Fn(NodeId, &ReaderInfo) -> bool) {
        let before = self.behind.len();
        self.behind.retain(|(node, reader)| keep(*node, reader));
        self.total = self.total.saturating_sub(before - self.behind.len());
    }

    /// Replaces each node's own judgment of these readers. That of a node that has sent no fetches stands.
    fn apply_fetches(
        &mut self,
        fetches: Vec<(NodeId, ReaderFetches)>,
        tracker: &ReaderTracker,
        query: &ReaderQuery,
    ) {
        let reported: BTreeSet<_> = fetches.iter().map(|(node, part)| (*node, part.reader)).collect();
        self.retain(|node, reader| reader.is_connected || !reported.contains(&(node, reader.reader)));
        let mut by_reader: BTreeMap<ReaderId, Vec<(NodeId, ReaderFetches)>> = BTreeMap::new();
        for (node, part) in fetches {
            by_reader.entry(part.reader).or_default().push((node, part));
        }
        let now = Instant::now();
        for mut parts in by_reader.into_values() {
            parts.sort_by_key(|(_, part)| part.idle_time);
            let (nodes, parts): (Vec<NodeId>, Vec<ReaderFetches>) = parts.into_iter().unzip();
            if let Some(reader) = tracker.combine(&parts, query, now) {
                self.behind.push((nodes[0], reader));
                self.total += 1;
            }
        }
    }
}

impl Peers {
    /// Queries all nodes concurrently for their active readers. `readers` are the local ones.
    pub async fn readers(&self, readers: &Arc<ReaderTracker>, query: ReaderQuery) -> ClusterReaders {
        let request = to_request(&query);
        let queries = self.connections().into_iter().map(|(id, connection)| {
            let request = request.clone();
            async move {
                let timed_out = |_| Err(Status::deadline_exceeded("request timed out"));
                let response =
                    timeout(CONNECT_TIMEOUT + REQUEST_TIMEOUT, fetch_readers(&connection, request)).await;
                (id, response.unwrap_or_else(timed_out))
            }
        });
        let local = readers.clone();
        let local = blocking(move || {
            let now = Instant::now();
            NodeReaders {
                selected: local.select(&query, now),
                undecided: local.undecided(&query, now),
                listed_for: local.time_since_restart(now),
            }
        });
        let (local, responses) = tokio::join!(local, join_all(queries));
        let mut result = ClusterReaders::default();
        let local_id = self.local_id();
        match local {
            Ok(local) => result.add(local_id, local, None),
            Err(_) => result.unresponsive.push((local_id, None)),
        }
        for (id, response) in responses {
            let max_interval = self.max_poll_interval(id);
            match response {
                Ok(response) => result.add(id, response, max_interval),
                Err(_) => {
                    result.unresponsive.push((id, max_interval));
                    if !self.refuses_connections(id, CONNECT_TIMEOUT).await {
                        result.frozen.insert(id);
                    }
                }
            }
        }
        result
    }

    /// Like [`Self::readers`], but judges each reader by its reads at all nodes: some clients pick a node for each poll,
    /// and so does a load balancer.
    pub async fn readers_behind(&self, readers: &Arc<ReaderTracker>, query: ReaderQuery) -> ClusterReaders {
        let mut result = self.readers(readers, query.clone()).await;
        let has_cookie = result.behind.iter().filter(|(_, reader)| reader.has_cookie);
        let request = ReadersRequest {
            were_sent: has_cookie.map(|(_, reader)| reader.reader.to_u64()).collect(),
            fetches_of: result.undecided.iter().map(|reader| reader.to_u64()).collect(),
            ..to_request(&query)
        };
        if request.were_sent.is_empty() && request.fetches_of.is_empty() {
            return result;
        }
        let Deliveries { were_sent, fetches, unresponsive } =
            self.deliveries(readers, request, &result).await;
        if !result.undecided.is_empty() {
            // Without a node's fetches, a reader that is behind can go unnoticed.
            for id in unresponsive {
                result.unresponsive.push((id, self.max_poll_interval(id)));
                result.frozen.insert(id);
            }
        }
        result.retain(|_, reader| !were_sent.contains(&reader.reader));
        let mut combined = result.clone();
        let readers = readers.clone();
        let combining = blocking(move || {
            combined.apply_fetches(fetches, &readers, &query);
            combined
        });
        combining.await.unwrap_or_else(|_| {
            result.unresponsive.push((self.local_id(), None));
            result
        })
    }

    /// Sends a request about particular readers to the nodes that have just responded.
    async fn deliveries(
        &self,
        readers: &ReaderTracker,
        request: ReadersRequest,
        listed: &ClusterReaders,
    ) -> Deliveries {
        let mut connections = self.connections();
        connections.retain(|id, _| listed.unresponsive.iter().all(|(node, _)| node != id));
        let queries = connections.into_iter().map(|(id, connection)| {
            let request = request.clone();
            async move {
                let response =
                    timeout(CONNECT_TIMEOUT + REQUEST_TIMEOUT, send_readers_request(&connection, request));
                (id, response.await.ok().and_then(Result::ok))
            }
        });
        let responses = join_all(queries).await.into_iter();
        let local = (self.local_id(), Some(handle_readers_request(readers, request)));
        let mut deliveries = Deliveries::default();
        for (node, response) in responses.chain([local]) {
            let Some(response) = response else {
                deliveries.unresponsive.push(node);
                continue;
            };
            deliveries.were_sent.extend(response.were_sent.into_iter().map(ReaderId::from_u64));
            deliveries.fetches.extend(
                response.fetches.into_iter().filter_map(from_fetches_message).map(|part| (node, part)),
            );
        }
        deliveries
    }
}

/// Keeps this node's longest poll interval current in the status that it reports. Runs until dropped.
pub(crate) async fn publish_max_poll_interval(readers: &Arc<ReaderTracker>, peers: &Peers) {
    loop {
        let started_at = Instant::now();
        let readers = readers.clone();
        let interval = run_blocking(move || readers.max_interval(started_at)).await;
        peers.update_local_status(|status| status.max_poll_interval = interval);
        let delay = started_at.elapsed() * SCAN_INTERVAL_MULTIPLIER;
        sleep(delay.clamp(MIN_SCAN_INTERVAL, POLL_INTERVAL)).await;
    }
}

fn has_received_index(readers: &ReaderTracker, id: u64, index: u64) -> bool {
    readers.index_of(ReaderId::from_u64(id)).is_some_and(|sent| sent >= index)
}

async fn send_readers_request(
    connection: &PeerConnection,
    request: ReadersRequest,
) -> Result<ReadersResponse, Status> {
    let mut client = connection.client().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(request);
    request.set_timeout(REQUEST_TIMEOUT);
    Ok(client.readers(request).await?.into_inner())
}

async fn fetch_readers(connection: &PeerConnection, request: ReadersRequest) -> Result<NodeReaders, Status> {
    let response = send_readers_request(connection, request).await?;
    let now = Instant::now();
    let readers = response.readers.into_iter().filter_map(|reader| from_message(reader, now));
    let total = usize::try_from(response.total).unwrap_or(usize::MAX);
    Ok(NodeReaders {
        selected: ReaderSelection { readers: readers.collect(), total },
        undecided: response.undecided.into_iter().map(ReaderId::from_u64).collect(),
        listed_for: response.listed_for_ms.map(Duration::from_millis),
    })
}

/// Handles a peer's `Readers` RPC.
pub fn handle_readers_request(local_readers: &ReaderTracker, request: ReadersRequest) -> ReadersResponse {
    let now = Instant::now();
    let ReadersRequest { behind, name, applications, mut were_sent, drained, fetches_of } = request;
    let drained = drained.into_iter().filter_map(to_key).collect();
    let query = ReaderQuery { behind, name, applications, drained };
    if !were_sent.is_empty() || !fetches_of.is_empty() {
        let index = local_readers.required_index(&query);
        were_sent.retain(|id| has_received_index(local_readers, *id, index));
        let fetches = local_readers.fetches_of(fetches_of.into_iter().map(ReaderId::from_u64), &query, now);
        let fetches = fetches.into_iter().map(to_fetches_message).collect();
        return ReadersResponse { were_sent, fetches, ..ReadersResponse::default() };
    }
    let ReaderSelection { readers, total } = local_readers.select(&query, now);
    let readers = readers.into_iter().map(|reader| to_message(reader, now)).collect();
    let listed_for_ms = local_readers.time_since_restart(now).map(millis);
    let undecided = local_readers.undecided(&query, now).into_iter().map(ReaderId::to_u64).collect();
    ReadersResponse { readers, total: total as u64, listed_for_ms, undecided, ..ReadersResponse::default() }
}

#[cfg(test)]
mod tests;
