//! The connections over which this node polls its peers, and the round trips that those polls measure.
//!
//! The polls keep these connections open, so votes use them too: a handshake would triple each step of an election.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use rs_registry_support::runtime::{lock, millis};

use super::{CONNECT_TIMEOUT, Distance, NodeId, PeerConnection};

/// A peer's round trip is the shortest of this many polls, so that a brief stall does not count.
const SAMPLES: usize = 3;

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct PeerLinks(Arc<LinkState>);

#[derive(Debug, Default)]
struct LinkState {
    connections: Mutex<BTreeMap<NodeId, PeerConnection>>,
    samples: Mutex<BTreeMap<NodeId, VecDeque<Duration>>>,
    /// Cached, because every request reads it.
    longest_round_trip_ms: AtomicU64,
    max_round_trip: OnceLock<Duration>,
}

impl PeerLinks {
    pub(crate) fn connections(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerConnection>> {
        lock(&self.0.connections)
    }

    /// Call this once, with the longest round trip that the Raft timeouts allow.
    pub(crate) fn set_max_round_trip(&self, limit: Duration) {
        self.0.max_round_trip.get_or_init(|| limit.min(CONNECT_TIMEOUT));
    }

    /// The cluster cannot work beyond this, so no timeout allows for more.
    pub(crate) fn max_round_trip(&self) -> Duration {
        self.0.max_round_trip.get().copied().unwrap_or_default()
    }

    pub(crate) fn record_round_trip(&self, peer: NodeId, round_trip: Duration) {
        let mut samples = lock(&self.0.samples);
        let recent = samples.entry(peer).or_default();
        recent.push_front(round_trip);
        recent.truncate(SAMPLES);
        drop(samples);
        self.refresh();
    }

    /// Call this after removing a connection.
    pub(crate) fn refresh(&self) {
        let peers: Vec<NodeId> = self.connections().keys().copied().collect();
        let mut samples = lock(&self.0.samples);
        samples.retain(|id, _| peers.contains(id));
        let longest = samples.values().filter_map(|recent| recent.iter().min()).max();
        let longest_ms = millis(longest.copied().unwrap_or_default());
        self.0.longest_round_trip_ms.store(longest_ms, Ordering::Relaxed);
    }

    pub(crate) fn distance_to(&self, peer: NodeId) -> Distance {
        let shortest = lock(&self.0.samples).get(&peer).and_then(|recent| recent.iter().min().copied());
        Distance::new(shortest.unwrap_or_default(), self.max_round_trip())
    }

    /// The distance to the farthest peer, which may be a learner or be down.
    pub(crate) fn farthest(&self) -> Distance {
        let longest = Duration::from_millis(self.0.longest_round_trip_ms.load(Ordering::Relaxed));
        Distance::new(longest, self.max_round_trip())
    }

    /// The round trips of the peers that have been polled often enough to report them.
    pub(crate) fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let samples = lock(&self.0.samples);
        let complete = samples.iter().filter(|(_, recent)| recent.len() == SAMPLES);
        complete.filter_map(|(id, recent)| Some((*id, *recent.iter().min()?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::ClusterIdentity;
    use crate::peers::{Resolver, TcpConnector};

    #[test]
    fn distance_is_the_lasting_round_trip_up_to_the_limit() {
        let links = PeerLinks::default();
        links.set_max_round_trip(Duration::from_millis(250));
        for id in [2, 3] {
            let connector = Arc::new(TcpConnector(Resolver::system()));
            let connection =
                PeerConnection::new(&ClusterIdentity::named("test"), id, "peer.test:1", connector);
            links.connections().insert(id, connection.unwrap());
        }
        for (peer, round_trip_ms, expected_ms) in
            [(2, 10, 0), (2, 900, 0), (3, 200, 200), (2, 900, 200), (2, 900, 250), (2, 1, 200)]
        {
            links.record_round_trip(peer, Duration::from_millis(round_trip_ms));
            assert_eq!(millis(links.farthest().round_trip()), expected_ms);
        }
        assert_eq!(links.round_trips(), BTreeMap::from([(2, Duration::from_millis(1))]));
        assert!(links.distance_to(2).is_local());
        assert_eq!(millis(links.distance_to(3).round_trip()), 200);

        links.connections().remove(&3);
        links.refresh();
        assert!(links.farthest().is_local());
    }
}
