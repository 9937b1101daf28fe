//! Queries all nodes for their readers, so that a deployment can wait until every reader has received a
//! change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey};
use rs_registry_support::runtime::{blocking, millis};
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Status};

use super::{Peers, lock};
use crate::raft::rpc::peer::reader::interest::Interest as InterestMessage;
use crate::raft::rpc::peer::{Reader, ReadersRequest, ReadersResponse, reader};
use crate::raft::transport::{CONNECT_TIMEOUT, PeerConnection};
use crate::raft::types::NodeId;
use crate::readers::{Interest, ReaderId, ReaderInfo, ReaderQuery, ReaderSelection, ReaderTracker};

/// The peer scans all of its readers, and sometimes all instances.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);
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
    /// The `unresponsive` nodes that are up but run a version without reader tracking. Their readers do not
    /// fail over.
    pub older_versions: BTreeSet<NodeId>,
    /// The `unresponsive` nodes that do not refuse connections. Their readers fail over only after a timeout.
    pub frozen: BTreeSet<NodeId>,
    /// Recently restarted nodes, whose reader lists are incomplete, each with the time remaining until all of
    /// its readers have polled again.
    pub restarted: Vec<(NodeId, Duration)>,
}

/// One node's response.
struct NodeReaders {
    selected: ReaderSelection,
    listed_for: Option<Duration>,
}

impl ClusterReaders {
    fn add(&mut self, node: NodeId, result: NodeReaders, max_poll_interval: Option<Duration>) {
        let NodeReaders { selected, listed_for } = result;
        let repoll_window = max_poll_interval.unwrap_or(DEFAULT_POLL_INTERVAL) + FAILOVER_TIME;
        let remaining = listed_for.map(|listed_for| repoll_window.saturating_sub(listed_for));
        self.restarted
            .extend(remaining.filter(|remaining| !remaining.is_zero()).map(|remaining| (node, remaining)));
        self.total += selected.total;
        self.behind.extend(selected.readers.into_iter().map(|reader| (node, reader)));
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
            NodeReaders { selected: local.select(&query, now), listed_for: local.time_since_restart(now) }
        });
        let (local, responses) = tokio::join!(local, join_all(queries));
        let mut result = ClusterReaders::default();
        let local_id = self.describe_request().node_id;
        match local {
            Ok(local) => result.add(local_id, local, None),
            Err(_) => result.unresponsive.push((local_id, None)),
        }
        let intervals = lock(&self.max_poll_intervals).clone();
        for (id, response) in responses {
            let max_interval = intervals.get(&id).map(|max_interval| max_interval.get());
            match response {
                Ok(response) => result.add(id, response, max_interval),
                Err(status) => {
                    result.unresponsive.push((id, max_interval));
                    if status.code() == Code::Unimplemented {
                        result.older_versions.insert(id);
                    } else if !self.refuses_connections(id, CONNECT_TIMEOUT).await {
                        result.frozen.insert(id);
                    }
                }
            }
        }
        result
    }

    /// Like [`Self::readers`], but omits readers that have since received the index from another node: behind
    /// a load balancer, a client may hit a different node on every poll.
    pub async fn readers_behind(&self, readers: &Arc<ReaderTracker>, query: ReaderQuery) -> ClusterReaders {
        let mut result = self.readers(readers, query.clone()).await;
        let has_cookie = result.behind.iter().filter(|(_, reader)| reader.has_cookie);
        let ids: Vec<u64> = has_cookie.map(|(_, reader)| reader.reader.to_u64()).collect();
        if !ids.is_empty() {
            let sent = self.were_sent(readers, ids, &query).await;
            let before = result.behind.len();
            result.behind.retain(|(_, reader)| !sent.contains(&reader.reader.to_u64()));
            result.total = result.total.saturating_sub(before - result.behind.len());
        }
        result
    }

    /// Returns the `ids` to which any node has sent what the query requires.
    async fn were_sent(&self, readers: &ReaderTracker, ids: Vec<u64>, query: &ReaderQuery) -> BTreeSet<u64> {
        let index = readers.required_index(query);
        let request = ReadersRequest { were_sent: ids.clone(), ..to_request(query) };
        let queries = self.connections().into_values().map(|connection| {
            let request = request.clone();
            async move {
                timeout(CONNECT_TIMEOUT + REQUEST_TIMEOUT, send_readers_request(&connection, request)).await
            }
        });
        let responses = join_all(queries).await.into_iter().filter_map(|response| response.ok()?.ok());
        let local = ids.into_iter().filter(|id| has_received_index(readers, *id, index));
        responses.flat_map(|response| response.were_sent).chain(local).collect()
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
        listed_for: response.listed_for_ms.map(Duration::from_millis),
    })
}

/// Handles a peer's `Readers` RPC.
pub fn handle_readers_request(local_readers: &ReaderTracker, request: ReadersRequest) -> ReadersResponse {
    let now = Instant::now();
    let ReadersRequest { behind, name, applications, mut were_sent, drained } = request;
    let query =
        ReaderQuery { behind, name, applications, drained: drained.into_iter().filter_map(to_key).collect() };
    if !were_sent.is_empty() {
        let index = local_readers.required_index(&query);
        were_sent.retain(|id| has_received_index(local_readers, *id, index));
        return ReadersResponse { were_sent, ..ReadersResponse::default() };
    }
    let ReaderSelection { readers, total } = local_readers.select(&query, now);
    let readers = readers.into_iter().map(|reader| to_message(reader, now)).collect();
    let listed_for_ms = local_readers.time_since_restart(now).map(millis);
    ReadersResponse { readers, total: total as u64, were_sent, listed_for_ms }
}

fn to_request(query: &ReaderQuery) -> ReadersRequest {
    ReadersRequest {
        behind: query.behind,
        name: query.name.clone(),
        applications: query.applications.clone(),
        drained: query.drained.iter().map(to_instance).collect(),
        ..ReadersRequest::default()
    }
}

fn to_instance(key: &InstanceKey) -> reader::Instance {
    reader::Instance { app: key.app.as_str().to_owned(), id: key.id.as_str().to_owned() }
}

fn to_key(instance: reader::Instance) -> Option<InstanceKey> {
    Some(InstanceKey::new(AppName::parse(&instance.app).ok()?, InstanceId::parse(&instance.id).ok()?))
}

fn to_message(info: ReaderInfo, now: Instant) -> Reader {
    let interest = |interest| reader::Interest {
        interest: Some(match interest {
            Interest::Everything => InterestMessage::Everything(true),
            Interest::Applications(names) => InterestMessage::Applications(names.into_owned()),
            Interest::Vip(name) => InterestMessage::Vip(name.into_owned()),
        }),
    };
    Reader {
        id: info.reader.to_u64(),
        address: info.address.to_string(),
        agent: info.agent,
        has_cookie: info.has_cookie,
        is_connected: info.is_connected,
        instances: info.instances.iter().map(to_instance).collect(),
        interests: info.interests.into_iter().map(interest).collect(),
        interval_ms: info.interval.map(millis),
        silent_ms: millis(now.duration_since(info.last_read)),
        index: info.index,
    }
}

/// Returns `None` if the peer sent a value that this version cannot parse.
fn from_message(message: Reader, now: Instant) -> Option<ReaderInfo> {
    let interest = |interest: reader::Interest| {
        Some(match interest.interest? {
            InterestMessage::Everything(_) => Interest::Everything,
            InterestMessage::Applications(names) => Interest::Applications(names.into()),
            InterestMessage::Vip(name) => Interest::Vip(name.into()),
        })
    };
    Some(ReaderInfo {
        reader: ReaderId::from_u64(message.id),
        address: message.address.parse().ok()?,
        agent: message.agent,
        has_cookie: message.has_cookie,
        is_connected: message.is_connected,
        instances: message.instances.into_iter().filter_map(to_key).collect(),
        interests: message.interests.into_iter().filter_map(interest).collect(),
        interval: message.interval_ms.map(Duration::from_millis),
        last_read: now.checked_sub(Duration::from_millis(message.silent_ms)).unwrap_or(now),
        index: message.index,
    })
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
    fn restarted_node_is_incomplete_until_readers_poll_again() {
        let mut result = ClusterReaders::default();
        let secs = Duration::from_secs;
        for (node, listed_for, max_poll_interval) in [
            (1, None, None),
            (2, Some(secs(34)), None),
            (3, Some(secs(35)), None),
            (4, Some(secs(2)), Some(secs(10))),
            (5, Some(secs(2)), Some(Duration::ZERO)),
        ] {
            let selected = ReaderSelection { readers: Vec::new(), total: 0 };
            result.add(node, NodeReaders { selected, listed_for }, max_poll_interval);
        }
        assert_eq!(result.restarted, [(2, secs(1)), (4, secs(13)), (5, secs(3))]);
    }

    #[test]
    fn reader_round_trips() {
        let now = Instant::now() + Duration::from_secs(100);
        let key = |app, id| InstanceKey::new(AppName::parse(app).unwrap(), InstanceId::parse(id).unwrap());
        let reader = ReaderInfo {
            reader: ReaderId::from_u64(7),
            address: "10.0.0.7".parse().unwrap(),
            agent: "Java".to_owned(),
            has_cookie: true,
            is_connected: true,
            instances: vec![key("BILLING", "i-1")],
            interests: vec![
                Interest::Everything,
                Interest::Applications("A+B".into()),
                Interest::Vip("v".into()),
            ],
            interval: Some(Duration::from_secs(30)),
            last_read: now - Duration::from_secs(3),
            index: 17,
        };
        assert_eq!(from_message(to_message(reader.clone(), now), now), Some(reader.clone()));
        let once = ReaderInfo { interval: None, ..reader };
        assert_eq!(from_message(to_message(once.clone(), now), now), Some(once));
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
