//! Determines which clients may still call a drained instance, based on the log index delivered to each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::registry::{
    AppName, InstanceKey, MAX_BACKOFF_INTERVALS, PathFault, PathFaultCause, Registry,
};
use tokio::time::Instant;

use crate::peers::Peers;
use crate::raft::NodeId;
use crate::readers::{
    ClusterReaders, DEFAULT_POLL_INTERVAL, FAILOVER_TIME, ReaderId, ReaderInfo, ReaderQuery, ReaderTracker,
};

/// How long a Spring client with default settings waits for a frozen node.
const DEFAULT_SOCKET_TIMEOUT: Duration = Duration::from_secs(180);

/// The callers that a drain waits for.
#[derive(Debug)]
pub(crate) struct DrainCallers {
    drained: BTreeSet<InstanceKey>,
    /// Readers that are themselves being drained; `None` until [`DrainCallers::identify_drained_readers`].
    drained_readers: Option<BTreeSet<ReaderId>>,
    /// For each unresponsive node, the time by which its readers will have failed over.
    failover_deadlines: BTreeMap<NodeId, Instant>,
    /// The latest period in which each node was frozen or unreachable.
    freezes: BTreeMap<NodeId, Freeze>,
    /// Whether the callers fail over from a frozen node as from a stopped one, so that freezes do not matter.
    has_known_callers: bool,
}

#[derive(Debug, Clone, Copy)]
struct Freeze {
    /// How long the node had been frozen at `seen_at`.
    duration: Duration,
    seen_at: Instant,
}

impl Freeze {
    /// When the readers that timed out have fetched again. A client's backoff doubles, so it never exceeds twice the
    /// length of the freeze. A client may stay with a frozen node indefinitely, so this is always after `seen_at`.
    fn readers_return_at(self) -> Instant {
        let max_backoff = DEFAULT_POLL_INTERVAL * (MAX_BACKOFF_INTERVALS + 1);
        self.seen_at + (DEFAULT_SOCKET_TIMEOUT + max_backoff).min(self.duration * 2)
    }
}

/// The callers that may not have seen the drain yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PendingCallers {
    /// Each reader with the node that it reads from.
    pub readers: Vec<(NodeId, ReaderInfo)>,
    /// Additional readers that the nodes counted but did not list.
    pub unlisted: usize,
    /// Nodes whose readers are unknown, with the time left until those readers have fetched again.
    pub nodes: Vec<(NodeId, Duration)>,
    /// Those of `nodes` that are or were frozen. Their time left can grow, and applies only to Spring's defaults.
    pub frozen: BTreeSet<NodeId>,
    /// The Eureka peers and sites that have not accepted the change.
    pub peers: Vec<String>,
}

impl PendingCallers {
    pub(crate) fn is_empty(&self) -> bool {
        self.readers.is_empty() && self.unlisted == 0 && self.nodes.is_empty() && self.peers.is_empty()
    }

    /// When the last pending caller is expected to fetch again, if known.
    pub(crate) fn due(&self, now: Instant) -> Option<Instant> {
        let reader_times = self.readers.iter().filter(|(_, reader)| !reader.is_connected);
        let reader_times = reader_times.filter_map(|(_, reader)| Some(reader.last_read + reader.interval?));
        reader_times.chain(self.nodes.iter().map(|(_, remaining)| now + *remaining)).max()
    }
}

impl DrainCallers {
    pub(crate) fn new(drained: impl IntoIterator<Item = InstanceKey>) -> Self {
        let drained = drained.into_iter().collect();
        Self {
            drained,
            drained_readers: None,
            failover_deadlines: BTreeMap::new(),
            freezes: BTreeMap::new(),
            has_known_callers: false,
        }
    }

    #[must_use]
    pub(crate) fn with_known_callers(self, has_known_callers: bool) -> Self {
        Self { has_known_callers, ..self }
    }

    /// Adds the freezes that the leader has recorded. A node that has resumed has forgotten the readers that are
    /// still backing off. A gap affects all nodes, and is listed under `local_node`. `now_ms` is the log time.
    pub(crate) fn record_faults(
        &mut self,
        faults: &[PathFault],
        local_node: NodeId,
        now_ms: i64,
        now: Instant,
    ) {
        let between =
            |from_ms: i64, to_ms: i64| Duration::from_millis(u64::try_from(to_ms - from_ms).unwrap_or(0));
        for fault in faults {
            let node = match fault.cause {
                PathFaultCause::NodeUnreachable(node) => node,
                PathFaultCause::Gap => local_node,
                PathFaultCause::NodeOverloaded(_) | PathFaultCause::IssuerUnreachable(_) => continue,
            };
            let seen_ms = fault.ended_ms.unwrap_or(now_ms);
            let Some(seen_at) = now.checked_sub(between(seen_ms, now_ms)) else { continue };
            let freeze = Freeze { duration: between(fault.since_ms, seen_ms), seen_at };
            let known = self.freezes.entry(node).or_insert(freeze);
            if freeze.readers_return_at() > known.readers_return_at() {
                *known = freeze;
            }
        }
    }

    /// The callers that a drain of any instance of `app` waits for. The instances wait for each other, so an
    /// instance is left out only if it is the only one.
    pub(crate) fn of_application(app: &AppName, registry: &Registry) -> Self {
        let keys = registry.instances_of(app).map(|(id, _)| InstanceKey::new(app.clone(), id.clone()));
        let keys: Vec<InstanceKey> = keys.take(2).collect();
        Self::new(if keys.len() == 1 { keys } else { Vec::new() })
    }

    /// Queries all nodes for the callers that match `query`, and lists each one once.
    pub(crate) async fn query(
        &mut self,
        peers: &Peers,
        readers: &Arc<ReaderTracker>,
        query: ReaderQuery,
    ) -> ClusterReaders {
        let all = ReaderQuery { applications: query.applications.clone(), ..ReaderQuery::default() };
        let matching = peers.readers_behind(readers, query);
        let reported = if self.drained_readers.is_some() || self.drained.is_empty() {
            matching.await
        } else {
            let (all, matching) = tokio::join!(peers.readers(readers, all), matching);
            self.identify_drained_readers(&all.behind);
            matching
        };
        self.retain_callers(reported)
    }

    fn retain_callers(&self, mut reported: ClusterReaders) -> ClusterReaders {
        let unlisted = reported.total.saturating_sub(reported.behind.len());
        // A client may have read from several nodes.
        let mut seen = BTreeSet::new();
        reported.behind.retain(|(_, reader)| self.may_call(reader) && seen.insert(reader.reader));
        reported.total = reported.behind.len() + unlisted;
        reported
    }

    /// Computes the pending callers from the result of [`Self::query`].
    pub(crate) fn check(&mut self, reported: ClusterReaders, now: Instant) -> PendingCallers {
        let ClusterReaders { behind, total, unresponsive, frozen, restarted, .. } = reported;
        let unlisted = total.saturating_sub(behind.len());
        for (node, interval) in unresponsive {
            // Even if it last reported no readers: that report is seconds older than the freeze.
            if frozen.contains(&node) {
                let freeze =
                    self.freezes.entry(node).or_insert(Freeze { duration: Duration::ZERO, seen_at: now });
                let elapsed = now - freeze.seen_at;
                // An earlier freeze that had ended does not count toward this one.
                let is_same_freeze = elapsed < 2 * FAILOVER_TIME;
                let duration = if is_same_freeze { freeze.duration + elapsed } else { FAILOVER_TIME };
                *freeze = Freeze { duration, seen_at: now };
            }
            let interval = interval.unwrap_or(DEFAULT_POLL_INTERVAL);
            self.failover_deadlines.entry(node).or_insert(now + interval + FAILOVER_TIME);
        }
        // The deadline still applies if the node becomes responsive again.
        let mut deadlines = self.failover_deadlines.clone();
        let restarts = restarted.into_iter().map(|(node, remaining)| (node, now + remaining));
        let freezes = self.freezes.iter().map(|(node, freeze)| (*node, freeze.readers_return_at()));
        let freezes = freezes.filter(|(_, at)| !self.has_known_callers && *at > now);
        let frozen = freezes.clone().map(|(node, _)| node).collect();
        for (node, at) in restarts.chain(freezes) {
            deadlines.entry(node).and_modify(|existing| *existing = at.max(*existing)).or_insert(at);
        }
        let waiting = deadlines.into_iter().filter(|(_, at)| *at > now);
        let nodes = waiting.map(|(node, at)| (node, at - now)).collect();
        PendingCallers { readers: behind, unlisted, nodes, frozen, peers: Vec::new() }
    }

    /// Identifies the drained instances among all potential callers, including up-to-date ones. A reader
    /// qualifies if it is the only reader at its address and every instance at that address is being drained.
    fn identify_drained_readers(&mut self, readers: &[(NodeId, ReaderInfo)]) {
        let is_only_reader_at_address = |reader: &ReaderInfo| {
            readers.iter().all(|(_, other)| other.reader == reader.reader || other.address != reader.address)
        };
        let is_drained = |reader: &ReaderInfo| {
            !reader.instances.is_empty() && reader.instances.iter().all(|key| self.drained.contains(key))
        };
        // A loopback address cannot identify an instance: every local process shares it.
        let drained_readers = readers
            .iter()
            .map(|(_, reader)| reader)
            .filter(|reader| !reader.address.to_canonical().is_loopback())
            .filter(|reader| is_drained(reader) && is_only_reader_at_address(reader));
        self.drained_readers = Some(drained_readers.map(|reader| reader.reader).collect());
    }

    fn may_call(&self, reader: &ReaderInfo) -> bool {
        !self.drained_readers.as_ref().is_some_and(|existing| existing.contains(&reader.reader))
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::arbitrary::key_of;

    use super::*;
    use crate::readers::Interest;

    const INTERVAL: Duration = Duration::from_secs(10);

    fn reader(id: u64, address: &str, instances: &[InstanceKey]) -> (NodeId, ReaderInfo) {
        let reader = ReaderInfo {
            reader: ReaderId::from_u64(id),
            address: address.parse().unwrap(),
            agent: String::new(),
            instances: instances.to_vec(),
            has_cookie: false,
            is_connected: false,
            interests: vec![Interest::Everything],
            interval: Some(INTERVAL),
            last_read: Instant::now(),
            index: 1,
        };
        (1, reader)
    }

    fn reported(behind: &[(NodeId, ReaderInfo)]) -> ClusterReaders {
        ClusterReaders { behind: behind.to_vec(), total: behind.len(), ..ClusterReaders::default() }
    }

    /// Builds the callers of a drained instance from all of its readers.
    fn callers(drained: &InstanceKey, all: &[(NodeId, ReaderInfo)]) -> DrainCallers {
        let mut callers = DrainCallers::new([drained.clone()]);
        callers.identify_drained_readers(all);
        callers
    }

    #[test]
    fn readers_of_a_frozen_node_are_pending_until_it_returns_and_their_backoff_ends() {
        let frozen = || ClusterReaders {
            unresponsive: vec![(2, Some(DEFAULT_POLL_INTERVAL))],
            frozen: [2].into(),
            ..ClusterReaders::default()
        };
        let start = Instant::now() + Duration::from_secs(1000);
        let secs_until_done = |faults: &[PathFault], reported: fn() -> ClusterReaders| {
            let mut callers = DrainCallers::new([key_of("ORDERS", "o-1")]);
            callers.record_faults(faults, 1, 200_000, start);
            (0..1000).find(|secs| callers.check(reported(), start + Duration::from_secs(*secs)).is_empty())
        };
        let cause = PathFaultCause::NodeUnreachable(2);
        let fault = |ended_ms| PathFault {
            cause: cause.clone(),
            worked_ms: 0..0,
            since_ms: 0,
            ended_ms,
            max_hold_ms: 0,
        };
        assert_eq!(secs_until_done(&[], frozen), None);
        assert_eq!(secs_until_done(&[fault(None)], frozen), None);
        let without_readers = || ClusterReaders {
            unresponsive: vec![(2, Some(Duration::ZERO))],
            frozen: [2].into(),
            ..ClusterReaders::default()
        };
        assert_eq!(secs_until_done(&[], without_readers), None, "a reader may have just arrived");
        let killed =
            || ClusterReaders { unresponsive: vec![(2, Some(Duration::ZERO))], ..ClusterReaders::default() };
        assert_eq!(secs_until_done(&[], killed), Some(FAILOVER_TIME.as_secs()));
        assert_eq!(secs_until_done(&[fault(None)], without_readers), None, "readers may have moved there");
        let gap = PathFault { cause: PathFaultCause::Gap, ..fault(Some(80_000)) };
        assert_eq!(secs_until_done(&[gap], ClusterReaders::default), Some(40));
        let long_freeze = PathFault { since_ms: -3_600_000, ..fault(Some(200_000)) };
        assert_eq!(secs_until_done(&[long_freeze], ClusterReaders::default), Some(510));
        assert_eq!(secs_until_done(&[fault(Some(80_000))], ClusterReaders::default), Some(40));
        assert_eq!(secs_until_done(&[fault(Some(2000))], ClusterReaders::default), Some(0));

        let mut known = DrainCallers::new([key_of("ORDERS", "o-1")]).with_known_callers(true);
        known.record_faults(&[fault(None)], 1, 200_000, start);
        let done =
            (0..1000).find(|secs| known.check(frozen(), start + Duration::from_secs(*secs)).is_empty());
        assert_eq!(done, Some((DEFAULT_POLL_INTERVAL + FAILOVER_TIME).as_secs()), "as for a stopped node");
    }

    fn ids(callers: &DrainCallers, behind: &[(NodeId, ReaderInfo)]) -> Vec<u64> {
        let retained = callers.retain_callers(reported(behind));
        assert_eq!(retained.total, retained.behind.len());
        retained.behind.iter().map(|(_, reader)| reader.reader.to_u64()).collect()
    }

    #[test]
    fn all_readers_count_except_the_drained_instance() {
        let (drained, caller) = (key_of("ORDERS", "o-1"), key_of("BILLING", "b-1"));
        let drained_reader = reader(1, "10.0.0.1", std::slice::from_ref(&drained));
        let other = reader(2, "10.0.0.2", std::slice::from_ref(&caller));
        let unknown = reader(3, "10.0.0.3", &[]);
        let all = [drained_reader.clone(), other.clone(), unknown];
        let callers = callers(&drained, &all);
        assert_eq!(ids(&callers, &all), [2, 3]);
        assert_eq!(ids(&callers, &[drained_reader.clone(), other.clone(), (2, other.1)]), [2]);
        assert!(ids(&callers, std::slice::from_ref(&drained_reader)).is_empty());

        // The address is ambiguous: shared with another reader, loopback, or shared with another instance.
        let neighbor = reader(4, "10.0.0.1", std::slice::from_ref(&drained));
        let local = reader(5, "127.0.0.1", std::slice::from_ref(&drained));
        let both = reader(6, "10.0.0.1", &[drained.clone(), caller]);
        for all in [vec![drained_reader.clone(), neighbor.clone()], vec![local], vec![both]] {
            let expected: Vec<u64> = all.iter().map(|(_, reader)| reader.reader.to_u64()).collect();
            assert_eq!(ids(&self::callers(&drained, &all), &all), expected);
        }
        // The other reader at that address is already up to date.
        let callers = self::callers(&drained, &[drained_reader.clone(), neighbor]);
        assert_eq!(ids(&callers, &[drained_reader]), [1]);
    }

    #[test]
    fn readers_of_unresponsive_node_get_time_to_fail_over() {
        let mut callers = DrainCallers::new([key_of("ORDERS", "o-1")]);
        let unresponsive = ClusterReaders {
            unresponsive: vec![(2, Some(INTERVAL)), (3, None)],
            ..ClusterReaders::default()
        };
        let start = Instant::now();
        let nodes =
            |behind: PendingCallers| behind.nodes.into_iter().map(|(node, _)| node).collect::<Vec<_>>();
        assert_eq!(nodes(callers.check(unresponsive.clone(), start)), [2, 3]);
        let later = start + INTERVAL + FAILOVER_TIME;
        // The deadline runs from the node's first failure, and holds even if the node recovers.
        assert_eq!(nodes(callers.check(unresponsive.clone(), later - Duration::from_millis(1))), [2, 3]);
        assert_eq!(nodes(callers.check(reported(&[]), later)), [3]);
        assert!(callers.check(unresponsive, start + DEFAULT_POLL_INTERVAL + FAILOVER_TIME).is_empty());

        // A restarted node does not know its readers until they fetch again.
        let reported = ClusterReaders { restarted: vec![(2, INTERVAL)], ..ClusterReaders::default() };
        let mut callers = DrainCallers::new([key_of("ORDERS", "o-1")]);
        assert_eq!(callers.check(reported, start).nodes, [(2, INTERVAL)]);
        assert!(callers.check(ClusterReaders::default(), start).is_empty());
    }
}
