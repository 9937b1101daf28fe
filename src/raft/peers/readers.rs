//! Queries all nodes for their readers, so that a deployment can wait until every reader has received a
//! change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_core::registry::{AppName, InstanceId, Key};
use rs_registry_support::runtime::{blocking, millis};
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Status};

use super::{Peers, lock};
use crate::raft::rpc::peer::reader::interest::Interest as InterestMessage;
use crate::raft::rpc::peer::{Reader, ReadersRequest, ReadersResponse, reader};
use crate::raft::transport::{CONNECT_TIMEOUT, PeerConnection};
use crate::raft::types::NodeId;
use crate::readers::{Interest, ReaderId, ReaderInfo, ReaderQuery, Readers, Selected};

/// The peer scans all of its readers, and sometimes all instances.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);
/// Assumed for a node that has never reported an interval. Matches the Eureka client default.
pub const USUAL_INTERVAL: Duration = Duration::from_secs(30);
/// Time for a client to detect that its node is down and fail over to the next one.
pub const FAILOVER_TIME: Duration = Duration::from_secs(5);

/// The readers of all nodes, including this one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterReaders {
    /// Active readers that have not received the log index yet, each with its node. At most
    /// [`Readers::MOST_LISTED`] per node.
    pub behind: Vec<(NodeId, ReaderInfo)>,
    /// The number of such readers before truncation.
    pub total: usize,
    /// Nodes that did not report their readers, each with its last known maximum poll interval, if any. After
    /// that interval their readers have failed over to other nodes.
    pub unanswered: Vec<(NodeId, Option<Duration>)>,
    /// The `unresponsive` nodes that are up but run a version without reader tracking. Their readers do not
    /// fail over.
    pub older: BTreeSet<NodeId>,
    /// Recently restarted nodes, which do not know the readers that have not polled since, each with the time
    /// remaining until all of those readers have polled again.
    pub restarted: Vec<(NodeId, Duration)>,
}

/// One node's response.
struct Found {
    selected: Selected,
    listed_for: Option<Duration>,
}

impl ClusterReaders {
    fn add(&mut self, node: NodeId, found: Found, longest_interval: Option<Duration>) {
        let Found { selected, listed_for } = found;
        let read_again = longest_interval.unwrap_or(USUAL_INTERVAL) + FAILOVER_TIME;
        let left = listed_for.map(|listed_for| read_again.saturating_sub(listed_for));
        self.restarted.extend(left.filter(|left| !left.is_zero()).map(|left| (node, left)));
        self.total += selected.total;
        self.behind.extend(selected.readers.into_iter().map(|reader| (node, reader)));
    }
}

impl Peers {
    /// Queries all nodes concurrently for their active readers. `readers` are the local ones.
    pub async fn readers(&self, readers: &Arc<Readers>, query: ReaderQuery) -> ClusterReaders {
        let request = ReadersRequest {
            behind: query.behind,
            name: query.name.clone(),
            applications: query.applications.clone(),
            were_sent: Vec::new(),
        };
        let asking = self.connections().into_iter().map(|(id, connection)| {
            let request = request.clone();
            async move {
                let late = |_| Err(Status::deadline_exceeded("request timed out"));
                let asked =
                    timeout(CONNECT_TIMEOUT + ANSWER_TIMEOUT, ask_for_readers(&connection, request)).await;
                (id, asked.unwrap_or_else(late))
            }
        });
        let own = readers.clone();
        let own = blocking(move || {
            let now = Instant::now();
            Found { selected: own.select(&query, now), listed_for: own.listed_for(now) }
        });
        let (own, answers) = tokio::join!(own, join_all(asking));
        let mut found = ClusterReaders::default();
        let own_id = self.introduction().node_id;
        match own {
            Ok(own) => found.add(own_id, own, None),
            Err(_) => found.unanswered.push((own_id, None)),
        }
        let intervals = lock(&self.longest_intervals).clone();
        for (id, answer) in answers {
            let longest = intervals.get(&id).map(|longest| longest.get());
            match answer {
                Ok(answer) => found.add(id, answer, longest),
                Err(status) => {
                    found.unanswered.push((id, longest));
                    if status.code() == Code::Unimplemented {
                        found.older.insert(id);
                    }
                }
            }
        }
        found
    }

    /// Like [`Self::readers`], but omits readers that have since received the index from another node: behind
    /// a load balancer, a client may hit a different node on every poll.
    pub async fn readers_behind(&self, readers: &Arc<Readers>, query: ReaderQuery) -> ClusterReaders {
        let index = query.behind.unwrap_or(u64::MAX);
        let mut found = self.readers(readers, query).await;
        let has_cookie = found.behind.iter().filter(|(_, reader)| reader.has_cookie);
        let ids: Vec<u64> = has_cookie.map(|(_, reader)| reader.reader.to_u64()).collect();
        if !ids.is_empty() {
            let sent = self.were_sent(readers, ids, index).await;
            let before = found.behind.len();
            found.behind.retain(|(_, reader)| !sent.contains(&reader.reader.to_u64()));
            found.total = found.total.saturating_sub(before - found.behind.len());
        }
        found
    }

    /// Returns the `ids` to which any node has sent `index` or later.
    async fn were_sent(&self, readers: &Readers, ids: Vec<u64>, index: u64) -> BTreeSet<u64> {
        let request =
            ReadersRequest { behind: Some(index), were_sent: ids.clone(), ..ReadersRequest::default() };
        let asking = self.connections().into_values().map(|connection| {
            let request = request.clone();
            async move { timeout(CONNECT_TIMEOUT + ANSWER_TIMEOUT, ask(&connection, request)).await }
        });
        let answers = join_all(asking).await.into_iter().filter_map(|answer| answer.ok()?.ok());
        let own = ids.into_iter().filter(|id| was_sent(readers, *id, index));
        answers.flat_map(|answer| answer.were_sent).chain(own).collect()
    }
}

fn was_sent(readers: &Readers, id: u64, index: u64) -> bool {
    readers.index_of(ReaderId::from_u64(id)).is_some_and(|sent| sent >= index)
}

async fn ask(connection: &PeerConnection, request: ReadersRequest) -> Result<ReadersResponse, Status> {
    let mut client = connection.client().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(request);
    request.set_timeout(ANSWER_TIMEOUT);
    Ok(client.readers(request).await?.into_inner())
}

async fn ask_for_readers(connection: &PeerConnection, request: ReadersRequest) -> Result<Found, Status> {
    let answer = ask(connection, request).await?;
    let now = Instant::now();
    let readers = answer.readers.into_iter().filter_map(|reader| from_message(reader, now));
    let total = usize::try_from(answer.total).unwrap_or(usize::MAX);
    Ok(Found {
        selected: Selected { readers: readers.collect(), total },
        listed_for: answer.listed_for_ms.map(Duration::from_millis),
    })
}

/// Handles a peer's `Readers` RPC.
pub fn answer_for_readers(known: &Readers, request: ReadersRequest) -> ReadersResponse {
    let now = Instant::now();
    let ReadersRequest { behind, name, applications, mut were_sent } = request;
    if !were_sent.is_empty() {
        were_sent.retain(|id| was_sent(known, *id, behind.unwrap_or(u64::MAX)));
        return ReadersResponse { were_sent, ..ReadersResponse::default() };
    }
    let query = ReaderQuery { behind, name, applications };
    let Selected { readers, total } = known.select(&query, now);
    let readers = readers.into_iter().map(|reader| to_message(reader, now)).collect();
    let listed_for_ms = known.listed_for(now).map(millis);
    ReadersResponse { readers, total: total as u64, were_sent, listed_for_ms }
}

fn to_message(info: ReaderInfo, now: Instant) -> Reader {
    let instance =
        |key: Key| reader::Instance { app: key.app.as_str().to_owned(), id: key.id.as_str().to_owned() };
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
        instances: info.instances.into_iter().map(instance).collect(),
        interests: info.interests.into_iter().map(interest).collect(),
        interval_ms: info.interval.map(millis),
        silent_ms: millis(now.duration_since(info.last)),
        index: info.index,
    }
}

/// Returns `None` if the peer sent a value that this version cannot parse.
fn from_message(message: Reader, now: Instant) -> Option<ReaderInfo> {
    let key = |instance: reader::Instance| {
        Some(Key::new(AppName::parse(&instance.app).ok()?, InstanceId::parse(&instance.id).ok()?))
    };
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
        instances: message.instances.into_iter().filter_map(key).collect(),
        interests: message.interests.into_iter().filter_map(interest).collect(),
        interval: message.interval_ms.map(Duration::from_millis),
        last: now.checked_sub(Duration::from_millis(message.silent_ms)).unwrap_or(now),
        index: message.index,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_node_lacks_readers_until_they_have_read_again() {
        let mut found = ClusterReaders::default();
        let secs = Duration::from_secs;
        for (node, listed_for, longest_interval) in [
            (1, None, None),
            (2, Some(secs(34)), None),
            (3, Some(secs(35)), None),
            (4, Some(secs(2)), Some(secs(10))),
            (5, Some(secs(2)), Some(Duration::ZERO)),
        ] {
            let selected = Selected { readers: Vec::new(), total: 0 };
            found.add(node, Found { selected, listed_for }, longest_interval);
        }
        assert_eq!(found.restarted, [(2, secs(1)), (4, secs(13)), (5, secs(3))]);
    }

    #[test]
    fn a_reader_arrives_as_it_was_sent() {
        let now = Instant::now() + Duration::from_secs(100);
        let key = |app, id| Key::new(AppName::parse(app).unwrap(), InstanceId::parse(id).unwrap());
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
            last: now - Duration::from_secs(3),
            index: 17,
        };
        assert_eq!(from_message(to_message(reader.clone(), now), now), Some(reader.clone()));
        let once = ReaderInfo { interval: None, ..reader };
        assert_eq!(from_message(to_message(once.clone(), now), now), Some(once));
    }
}
