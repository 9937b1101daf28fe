//! Determines which clients may still call a drained instance, based on the log index delivered to each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rs_registry_core::registry::Key;
use tokio::time::Instant;

use crate::raft::{ClusterReaders, FAILOVER_TIME, NodeId, USUAL_INTERVAL};
use crate::readers::{ReaderId, ReaderInfo};

/// The callers that a drain waits for.
#[derive(Debug)]
pub struct Callers {
    drained: BTreeSet<Key>,
    /// The readers that are the drained instances; `None` until [`DrainCallers::identify_drained_readers`].
    themselves: Option<BTreeSet<ReaderId>>,
    /// For each unresponsive node, the time by which its readers will have failed over.
    moved_at: BTreeMap<NodeId, Instant>,
}

/// The callers that may not have seen the drain yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Behind {
    /// Each reader with the node that it reads from.
    pub readers: Vec<(NodeId, ReaderInfo)>,
    /// Additional readers that the nodes counted but did not list.
    pub unlisted: usize,
    /// Nodes whose readers are unknown, with the time left until those readers have fetched again.
    pub nodes: Vec<(NodeId, Duration)>,
}

impl Behind {
    pub fn is_empty(&self) -> bool {
        self.readers.is_empty() && self.unlisted == 0 && self.nodes.is_empty()
    }

    /// When the last pending caller is expected to fetch again, if known.
    pub fn due(&self, now: Instant) -> Option<Instant> {
        let of_readers = self.readers.iter().filter(|(_, reader)| !reader.is_connected);
        let of_readers = of_readers.filter_map(|(_, reader)| Some(reader.last + reader.interval?));
        of_readers.chain(self.nodes.iter().map(|(_, left)| now + *left)).max()
    }
}

impl Callers {
    pub fn new(drained: impl IntoIterator<Item = Key>) -> Self {
        let drained = drained.into_iter().collect();
        Self { drained, themselves: None, moved_at: BTreeMap::new() }
    }

    /// Computes the pending callers from the readers that the nodes currently report.
    pub fn look(&mut self, found: ClusterReaders, now: Instant) -> Behind {
        let ClusterReaders { behind, total, unanswered, older, restarted } = found;
        let unlisted = total.saturating_sub(behind.len());
        for (node, interval) in unanswered {
            let interval = interval.unwrap_or(USUAL_INTERVAL);
            // Readers of a node that runs an older version do not fail over.
            let failover = if older.contains(&node) { Duration::ZERO } else { FAILOVER_TIME };
            self.moved_at.entry(node).or_insert(now + interval + failover);
        }
        // The deadline still applies if the node becomes responsive again.
        let mut read_again = self.moved_at.clone();
        for (node, left) in restarted {
            let at = now + left;
            read_again.entry(node).and_modify(|known| *known = at.max(*known)).or_insert(at);
        }
        let waiting = read_again.into_iter().filter(|(_, at)| *at > now);
        let nodes = waiting.map(|(node, at)| (node, at - now)).collect();
        let mut seen = BTreeSet::new();
        let readers = behind.into_iter().filter(|(_, reader)| self.may_call(reader));
        // A client may have read from several nodes.
        let readers = readers.filter(|(_, reader)| seen.insert(reader.reader)).collect();
        Behind { readers, unlisted, nodes }
    }

    pub fn know_themselves(&self) -> bool {
        self.themselves.is_some()
    }

    /// Identifies the drained instances among all potential callers, including up-to-date ones. A reader
    /// qualifies if it is the only reader at its address and every instance at that address is being drained.
    pub fn find_themselves(&mut self, readers: &[(NodeId, ReaderInfo)]) {
        let is_alone = |reader: &ReaderInfo| {
            readers.iter().all(|(_, other)| other.reader == reader.reader || other.address != reader.address)
        };
        let is_drained = |reader: &ReaderInfo| {
            !reader.instances.is_empty() && reader.instances.iter().all(|key| self.drained.contains(key))
        };
        // A loopback address identifies nothing: every local process shares it.
        let themselves = readers
            .iter()
            .map(|(_, reader)| reader)
            .filter(|reader| !reader.address.to_canonical().is_loopback())
            .filter(|reader| is_drained(reader) && is_alone(reader));
        self.themselves = Some(themselves.map(|reader| reader.reader).collect());
    }

    fn may_call(&self, reader: &ReaderInfo) -> bool {
        !self.themselves.as_ref().is_some_and(|known| known.contains(&reader.reader))
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::key_of;

    use super::*;
    use crate::readers::Interest;

    const INTERVAL: Duration = Duration::from_secs(10);

    fn reader(id: u64, address: &str, instances: &[Key]) -> (NodeId, ReaderInfo) {
        let reader = ReaderInfo {
            reader: ReaderId::from_u64(id),
            address: address.parse().unwrap(),
            agent: String::new(),
            instances: instances.to_vec(),
            has_cookie: false,
            is_connected: false,
            interests: vec![Interest::Everything],
            interval: Some(INTERVAL),
            last: Instant::now(),
            index: 1,
        };
        (1, reader)
    }

    fn found(behind: &[(NodeId, ReaderInfo)]) -> ClusterReaders {
        ClusterReaders { behind: behind.to_vec(), total: behind.len(), ..ClusterReaders::default() }
    }

    /// Builds the callers of a drained instance from all of its readers.
    fn callers(drained: &Key, all: &[(NodeId, ReaderInfo)]) -> Callers {
        let mut callers = Callers::new([drained.clone()]);
        callers.find_themselves(all);
        callers
    }

    fn ids(behind: &Behind) -> Vec<u64> {
        behind.readers.iter().map(|(_, reader)| reader.reader.to_u64()).collect()
    }

    #[test]
    fn everybody_counts_but_the_drained_process() {
        let (drained, caller) = (key_of("ORDERS", "o-1"), key_of("BILLING", "b-1"));
        let itself = reader(1, "10.0.0.1", std::slice::from_ref(&drained));
        let other = reader(2, "10.0.0.2", std::slice::from_ref(&caller));
        let unknown = reader(3, "10.0.0.3", &[]);
        let all = [itself.clone(), other.clone(), unknown];
        let mut callers = callers(&drained, &all);
        assert_eq!(ids(&callers.look(found(&all), Instant::now())), [2, 3]);
        assert_eq!(ids(&callers.look(found(&[itself.clone(), other]), Instant::now())), [2]);
        assert!(callers.look(found(std::slice::from_ref(&itself)), Instant::now()).is_empty());

        // The address is ambiguous: shared with another reader, loopback, or shared with another instance.
        let neighbour = reader(4, "10.0.0.1", std::slice::from_ref(&drained));
        let local = reader(5, "127.0.0.1", std::slice::from_ref(&drained));
        let both = reader(6, "10.0.0.1", &[drained.clone(), caller]);
        for all in [vec![itself.clone(), neighbour.clone()], vec![local], vec![both]] {
            let wanted: Vec<u64> = all.iter().map(|(_, reader)| reader.reader.to_u64()).collect();
            assert_eq!(ids(&self::callers(&drained, &all).look(found(&all), Instant::now())), wanted);
        }
        // The other reader at that address is already up to date.
        let mut callers = self::callers(&drained, &[itself.clone(), neighbour]);
        assert_eq!(ids(&callers.look(found(&[itself]), Instant::now())), [1]);
    }

    #[test]
    fn the_readers_of_a_silent_node_get_the_time_to_go_elsewhere() {
        let mut callers = Callers::new([key_of("ORDERS", "o-1")]);
        let silent =
            ClusterReaders { unanswered: vec![(2, Some(INTERVAL)), (3, None)], ..ClusterReaders::default() };
        let begin = Instant::now();
        let nodes = |behind: Behind| behind.nodes.into_iter().map(|(node, _)| node).collect::<Vec<_>>();
        assert_eq!(nodes(callers.look(silent.clone(), begin)), [2, 3]);
        let later = begin + INTERVAL + FAILOVER_TIME;
        // The deadline runs from the node's first failure, and holds even if the node recovers.
        assert_eq!(nodes(callers.look(silent.clone(), later - Duration::from_millis(1))), [2, 3]);
        assert_eq!(nodes(callers.look(found(&[]), later)), [3]);
        assert!(callers.look(silent, begin + USUAL_INTERVAL + FAILOVER_TIME).is_empty());

        // A restarted node does not know its readers until they fetch again.
        let found = ClusterReaders { restarted: vec![(2, INTERVAL)], ..ClusterReaders::default() };
        let mut callers = Callers::new([key_of("ORDERS", "o-1")]);
        assert_eq!(callers.look(found, begin).nodes, [(2, INTERVAL)]);
        assert!(callers.look(ClusterReaders::default(), begin).is_empty());

        let older =
            ClusterReaders { unanswered: vec![(2, None)], older: [2].into(), ..ClusterReaders::default() };
        let mut callers = Callers::new([key_of("ORDERS", "o-1")]);
        assert_eq!(nodes(callers.look(older.clone(), begin)), [2]);
        assert!(callers.look(older, begin + USUAL_INTERVAL).is_empty());
    }
}
