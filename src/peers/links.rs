//! The connections over which this node polls its peers, and the round trips that those polls measure.
//!
//! The polls keep these connections open, so votes use them too: a handshake would triple each step of an election.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use rs_registry_support::runtime::{lock, millis};

use super::record::{PeerRecord, ROUND_TRIP_SAMPLES};
use super::{CONNECT_TIMEOUT, Distance, NodeId, PeerConnection};

/// The part of the peers' records that Raft reads. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct PeerLinks(Arc<LinkState>);

#[derive(Debug, Default)]
struct LinkState {
    records: Mutex<BTreeMap<NodeId, PeerRecord>>,
    /// Cached, because every request reads it.
    longest_round_trip_ms: AtomicU64,
    max_round_trip: OnceLock<Duration>,
}

impl PeerLinks {
    pub(super) fn records(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerRecord>> {
        lock(&self.0.records)
    }

    pub(super) fn update_all(&self, update: impl FnOnce(&mut BTreeMap<NodeId, PeerRecord>)) {
        let mut records = self.records();
        update(&mut records);
        let longest = records.values().map(PeerRecord::round_trip).max().unwrap_or_default();
        self.0.longest_round_trip_ms.store(millis(longest), Ordering::Relaxed);
    }

    /// Does nothing if the node is not a peer, so a late response cannot bring back a removed one.
    pub(super) fn update(&self, id: NodeId, update: impl FnOnce(&mut PeerRecord)) {
        self.update_all(|records| {
            if let Some(peer) = records.get_mut(&id) {
                update(peer);
            }
        });
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.records().keys().copied().collect()
    }

    pub(crate) fn connection(&self, id: NodeId) -> Option<PeerConnection> {
        Some(self.records().get(&id)?.connection.clone())
    }

    /// Call this once, with the longest round trip that the Raft timeouts allow.
    pub(crate) fn set_max_round_trip(&self, limit: Duration) {
        self.0.max_round_trip.get_or_init(|| limit.min(CONNECT_TIMEOUT));
    }

    /// The cluster cannot work beyond this, so no timeout allows for more.
    pub(crate) fn max_round_trip(&self) -> Duration {
        self.0.max_round_trip.get().copied().unwrap_or_default()
    }

    pub(crate) fn distance_to(&self, peer: NodeId) -> Distance {
        let shortest = self.records().get(&peer).map(PeerRecord::round_trip);
        Distance::new(shortest.unwrap_or_default(), self.max_round_trip())
    }

    /// The distance to the farthest peer, which may be a learner or be down.
    pub(crate) fn farthest(&self) -> Distance {
        let longest = Duration::from_millis(self.0.longest_round_trip_ms.load(Ordering::Relaxed));
        Distance::new(longest, self.max_round_trip())
    }

    /// The round trips of the peers that have been polled often enough to report them.
    pub(crate) fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let records = self.records();
        let complete = records.iter().filter(|(_, peer)| peer.round_trips.len() == ROUND_TRIP_SAMPLES);
        complete.map(|(id, peer)| (*id, peer.round_trip())).collect()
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
            links.records().insert(id, PeerRecord::new(connection.unwrap()));
        }
        for (peer, round_trip_ms, expected_ms) in
            [(2, 10, 0), (2, 900, 0), (3, 200, 200), (2, 900, 200), (2, 900, 250), (2, 1, 200)]
        {
            links.update(peer, |record| record.record_round_trip(Duration::from_millis(round_trip_ms)));
            assert_eq!(millis(links.farthest().round_trip()), expected_ms);
        }
        assert_eq!(links.round_trips(), BTreeMap::from([(2, Duration::from_millis(1))]));
        assert!(links.distance_to(2).is_local());
        assert_eq!(millis(links.distance_to(3).round_trip()), 200);

        links.update_all(|records| records.retain(|id, _| *id != 3));
        assert!(links.farthest().is_local());
    }
}
