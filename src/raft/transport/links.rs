//! The connections over which this node polls its peers, and the round trips that those polls measure.
//!
//! The polls keep these connections open, so votes use them too: a handshake would triple each step of an election.
//! Timeouts that wait for a peer add multiples of [`PeerLinks::distance`], which is zero in a local network.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rs_registry_support::runtime::{lock, millis};

use super::PeerConnection;
use crate::raft::types::NodeId;

/// A peer's round trip is the shortest of this many polls, so that a brief stall does not count.
const SAMPLES: usize = 3;
/// The fixed timeouts allow for round trips of up to this length.
const LOCAL_ROUND_TRIP: Duration = Duration::from_millis(10);
/// No connection succeeds beyond this, so a longer time is the peer's delay and not the network's.
const MAX_DISTANCE: Duration = super::CONNECT_TIMEOUT;

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct PeerLinks(Arc<LinkState>);

#[derive(Debug, Default)]
struct LinkState {
    connections: Mutex<BTreeMap<NodeId, PeerConnection>>,
    samples: Mutex<BTreeMap<NodeId, VecDeque<Duration>>>,
    /// Cached, because every request reads it.
    distance_ms: AtomicU64,
}

impl PeerLinks {
    pub(crate) fn connections(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerConnection>> {
        lock(&self.0.connections)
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
        let distance = match longest {
            Some(longest) if *longest > LOCAL_ROUND_TRIP => MAX_DISTANCE.min(*longest),
            _ => Duration::ZERO,
        };
        self.0.distance_ms.store(millis(distance), Ordering::Relaxed);
    }

    /// The round trip to the farthest peer, or zero if all are local.
    pub(crate) fn distance(&self) -> Duration {
        Duration::from_millis(self.0.distance_ms.load(Ordering::Relaxed))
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
    use crate::raft::identity::ClusterIdentity;
    use crate::raft::transport::{Resolver, TcpConnector};

    #[test]
    fn distance_is_the_lasting_round_trip_to_the_farthest_member() {
        let links = PeerLinks::default();
        for id in [2, 3] {
            let connector = Arc::new(TcpConnector(Resolver::system()));
            let connection =
                PeerConnection::new(&ClusterIdentity::named("test"), id, "peer.test:1", connector);
            links.connections().insert(id, connection.unwrap());
        }
        for (peer, round_trip_ms, expected_ms) in
            [(2, 10, 0), (2, 900, 0), (3, 200, 200), (2, 900, 200), (2, 900, 500), (2, 1, 200)]
        {
            links.record_round_trip(peer, Duration::from_millis(round_trip_ms));
            assert_eq!(millis(links.distance()), expected_ms);
        }
        assert_eq!(links.round_trips(), BTreeMap::from([(2, Duration::from_millis(1))]));

        links.connections().remove(&3);
        links.refresh();
        assert_eq!(links.distance(), Duration::ZERO);
    }
}
