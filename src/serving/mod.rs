//! The node's serving state: the single source of truth for which kinds of clients it may serve.

mod linearize;

pub(crate) use linearize::{NoQuorum, linearize};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::peers::Peers;
use crate::raft::{Consensus, Leader};

/// How often the serving state is recomputed.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// Without leader contact for this long, the node sheds streaming clients. Longer than an election.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(5);
/// After this long without a leader, clients have failed over to a healthier node if there is one.
const ISOLATED_AFTER: Duration = Duration::from_secs(20);

/// How far clients can rely on this node's copy of the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServingState {
    /// The node has no registry data yet.
    Empty,
    /// The node has restarted and may still list instances that deregistered while it was down.
    CatchingUp,
    Current,
    /// The node lost contact with the leader or fell behind, and has not caught up since. Other nodes may have newer data.
    Stale,
    /// The node is stale, and knows that other nodes have a leader. A client that got a response here would never move.
    Superseded,
    /// The node is no longer a member, so its data will never change again.
    Removed,
    /// The node has had no leader for so long that other nodes probably have none either.
    Isolated,
    /// The process is shutting down.
    Stopping,
}

/// Classifies clients by how they handle stale or failed responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKind {
    /// Eureka clients, which poll and fail over on errors.
    Polling,
    /// DNS clients and Prometheus, which trust any node that responds. HAProxy takes the first DNS answer.
    NoFailover,
    /// xDS clients, watchers and long polls, which stay on one node and depend on it for updates.
    Streaming,
}

/// The inputs that determine the serving state.
#[derive(Debug, Clone, Copy)]
pub struct ServingInputs {
    pub has_state: bool,
    /// Whether the node has caught up at least once since it started.
    pub was_caught_up: bool,
    pub is_caught_up: bool,
    /// See [`Consensus::is_behind`].
    pub is_behind: bool,
    /// Time since the last leader contact, or since startup if there was none.
    pub since_leader_contact: Duration,
    /// Whether this node is in contact with another node that leads.
    pub follows_leader: bool,
    /// Whether a peer reports a leader, and has done so since this node became stale.
    pub peer_reports_leader: bool,
    /// See [`Consensus::is_removed`].
    pub is_removed: bool,
}

impl ServingInputs {
    fn sample(consensus: &Consensus, peers: &Peers) -> Self {
        let freshness = consensus.freshness();
        // An earlier report may describe the leader that this node has lost.
        let report_delay = STALE_AFTER.max(consensus.max_leader_report_age());
        Self {
            has_state: consensus.has_state(),
            was_caught_up: consensus.was_caught_up(),
            is_caught_up: consensus.caught_up(),
            is_behind: consensus.is_behind(),
            since_leader_contact: freshness.last_contact,
            follows_leader: freshness.knows_leader && consensus.leader() != Leader::ThisNode,
            peer_reports_leader: peers.reports_leader(freshness.last_contact.saturating_sub(report_delay)),
            is_removed: consensus.is_removed(peers),
        }
    }
}

/// Tracks this node's serving state and notifies waiters when it changes.
pub struct ServingMonitor {
    freshness: Box<dyn Fn() -> ServingInputs + Send + Sync>,
    is_stopping: AtomicBool,
    /// Held from sampling to publishing, so that older inputs never overwrite newer ones.
    refresh_lock: Mutex<()>,
    state: watch::Sender<ServingState>,
}

impl ServingState {
    /// Whether this node serves `kind`. Stale data is better than none, unless another node has newer data.
    pub fn serves(self, kind: ClientKind) -> bool {
        match self {
            Self::Empty | Self::Superseded | Self::Removed => false,
            Self::CatchingUp => kind == ClientKind::Polling,
            Self::Stale | Self::Stopping => kind != ClientKind::Streaming,
            Self::Current | Self::Isolated => true,
        }
    }

    /// Why this node does not serve `kind`, or `None` if it does.
    pub fn rejection(self, kind: ClientKind) -> Option<&'static str> {
        if self.serves(kind) {
            return None;
        }
        Some(match self {
            Self::Empty => "this node has no registry data yet",
            Self::CatchingUp => "this node has not caught up with the cluster since it started",
            Self::Superseded => "this node's data is stale, and other nodes have a leader",
            Self::Removed => "this node is not a cluster member",
            Self::Stale | Self::Stopping | Self::Current | Self::Isolated => {
                "this node is not caught up, or is shutting down"
            }
        })
    }

    fn next(self, inputs: ServingInputs, is_stopping: bool) -> Self {
        let ServingInputs {
            has_state,
            was_caught_up,
            is_caught_up,
            is_behind,
            since_leader_contact,
            follows_leader,
            peer_reports_leader,
            is_removed,
        } = inputs;
        let is_recovering = self == Self::Superseded && !is_caught_up;
        if !has_state {
            Self::Empty
        } else if is_removed || (self == Self::Removed && !follows_leader) {
            // The removal still holds once the peers that reported it are unreachable.
            Self::Removed
        } else if peer_reports_leader || (follows_leader && (is_behind || is_recovering)) {
            Self::Superseded
        } else if !was_caught_up && since_leader_contact < ISOLATED_AFTER {
            Self::CatchingUp
        } else if is_stopping {
            Self::Stopping
        } else if since_leader_contact >= ISOLATED_AFTER {
            Self::Isolated
        } else if is_behind {
            Self::Stale
        } else if since_leader_contact < STALE_AFTER && (self == Self::Current || is_caught_up) {
            // Hysteresis: a node that is already serving tolerates a small lag.
            Self::Current
        } else {
            Self::Stale
        }
    }
}

impl ServingMonitor {
    /// `freshness` is called on every refresh.
    pub fn new(freshness: impl Fn() -> ServingInputs + Send + Sync + 'static) -> Self {
        Self {
            freshness: Box::new(freshness),
            is_stopping: AtomicBool::new(false),
            refresh_lock: Mutex::default(),
            state: watch::Sender::new(ServingState::Empty),
        }
    }

    pub fn from_consensus(consensus: Consensus, peers: Arc<Peers>) -> Self {
        Self::new(move || ServingInputs::sample(&consensus, &peers))
    }

    /// Refreshes the serving state periodically, until the future is dropped.
    pub async fn run(&self) {
        loop {
            self.refresh();
            sleep(REFRESH_INTERVAL).await;
        }
    }

    pub fn current(&self) -> ServingState {
        let cached = *self.state.borrow();
        // Recompute in any other state, because the node may have just caught up.
        if cached == ServingState::Current { cached } else { self.refresh() }
    }

    fn refresh(&self) -> ServingState {
        let _refreshing = lock(&self.refresh_lock);
        let freshness = (self.freshness)();
        let is_stopping = self.is_stopping();
        self.state.send_if_modified(|state| {
            let next = state.next(freshness, is_stopping);
            std::mem::replace(state, next) != next
        });
        *self.state.borrow()
    }

    /// Resolves once this node no longer serves `kind`.
    pub async fn until_not_serving(&self, kind: ClientKind) {
        if self.current().serves(kind) {
            // Cannot fail: `self` owns the sender.
            drop(self.state.subscribe().wait_for(|state| !state.serves(kind)).await);
        }
    }

    /// Marks the node as shutting down, so that streaming clients move to other nodes.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.refresh();
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after each value in a sequence of seconds since the last leader contact.
    fn states(initial: ServingState, freshness: ServingInputs, contact_ages: &[u64]) -> Vec<ServingState> {
        let next = |state: &mut ServingState, since_leader_contact: &u64| {
            *state = state.next(
                ServingInputs {
                    since_leader_contact: Duration::from_secs(*since_leader_contact),
                    ..freshness
                },
                false,
            );
            Some(*state)
        };
        contact_ages.iter().scan(initial, next).collect()
    }

    const HEALTHY: ServingInputs = ServingInputs {
        has_state: true,
        was_caught_up: true,
        is_caught_up: true,
        is_behind: false,
        since_leader_contact: Duration::ZERO,
        follows_leader: false,
        peer_reports_leader: false,
        is_removed: false,
    };
    const KINDS: [ClientKind; 3] = [ClientKind::Polling, ClientKind::NoFailover, ClientKind::Streaming];

    #[test]
    fn stale_node_serves_only_while_no_peer_reports_a_leader() {
        use ServingState::{CatchingUp, Isolated, Stale, Superseded};
        let cut_off = ServingInputs { peer_reports_leader: true, ..HEALTHY };
        for state in [Stale, Isolated, CatchingUp] {
            assert_eq!(states(state, cut_off, &[6, 60]), [Superseded, Superseded]);
        }
        assert_eq!(KINDS.map(|kind| Superseded.serves(kind)), [false; 3]);
        assert_eq!(states(Superseded, HEALTHY, &[6, 60]), [Stale, Isolated]);
    }

    #[test]
    fn follower_that_falls_behind_is_superseded_until_it_has_caught_up() {
        use ServingState::{CatchingUp, Current, Empty, Superseded};
        let following = ServingInputs { follows_leader: true, ..HEALTHY };
        let lagging = ServingInputs { is_caught_up: false, ..following };
        assert_eq!(Current.next(ServingInputs { is_behind: true, ..following }, false), Superseded);
        assert_eq!(Superseded.next(lagging, false), Superseded);
        assert_eq!(Superseded.next(following, false), Current);
        assert_eq!(Current.next(lagging, false), Current);
        assert_eq!(Empty.next(ServingInputs { was_caught_up: false, ..lagging }, false), CatchingUp);
    }

    #[test]
    fn removed_node_serves_again_only_if_a_leader_takes_it_back() {
        use ServingState::{Current, Removed};
        assert_eq!(Current.next(ServingInputs { is_removed: true, ..HEALTHY }, false), Removed);
        assert_eq!(KINDS.map(|kind| Removed.serves(kind)), [false; 3]);
        assert_eq!(states(Removed, HEALTHY, &[0, 6, 60]), [Removed; 3]);
        assert_eq!(Removed.next(ServingInputs { follows_leader: true, ..HEALTHY }, false), Current);
    }

    #[test]
    fn stays_current_through_election_but_not_partition() {
        use ServingState::{Current, Isolated, Stale};
        assert_eq!(
            states(Current, HEALTHY, &[0, 4, 5, 19, 20, 0]),
            [Current, Current, Stale, Stale, Isolated, Current]
        );
        let lagging = ServingInputs { is_caught_up: false, ..HEALTHY };
        assert_eq!(
            states(Current, lagging, &[0, 6, 0]),
            [Current, Stale, Stale],
            "the node must catch up before it is current again"
        );
    }

    #[test]
    fn node_that_is_behind_is_stale_despite_its_contact() {
        let behind = ServingInputs { is_behind: true, ..HEALTHY };
        assert_eq!(ServingState::Current.next(behind, false), ServingState::Stale);
        assert_eq!(ServingState::Stale.next(HEALTHY, false), ServingState::Current);
    }

    #[test]
    fn restarted_node_catches_up_or_becomes_isolated() {
        use ServingState::{CatchingUp, Empty, Isolated};
        let restarted = ServingInputs { was_caught_up: false, is_caught_up: false, ..HEALTHY };
        assert_eq!(states(Empty, restarted, &[0, 19, 20, 0]), [CatchingUp, CatchingUp, Isolated, CatchingUp]);
        let new = ServingInputs { has_state: false, ..restarted };
        assert_eq!(states(Empty, new, &[0, 30]), [Empty, Empty]);
    }

    #[test]
    fn slow_refresh_does_not_overwrite_a_later_one() {
        let (sampling, has_sampled) = std::sync::mpsc::channel();
        let is_first = AtomicBool::new(true);
        let monitor = ServingMonitor::new(move || {
            if !is_first.swap(false, Ordering::Relaxed) {
                return HEALTHY;
            }
            sampling.send(()).unwrap();
            std::thread::sleep(Duration::from_millis(100));
            ServingInputs { was_caught_up: false, ..HEALTHY }
        });
        std::thread::scope(|scope| {
            scope.spawn(|| monitor.refresh());
            has_sampled.recv().unwrap();
            assert_eq!(monitor.refresh(), ServingState::Current);
        });
        assert_eq!(*monitor.state.borrow(), ServingState::Current);
    }

    #[test]
    fn stopping_node_serves_all_but_streaming_clients() {
        let stopping = ServingState::Current.next(HEALTHY, true);
        assert_eq!(stopping, ServingState::Stopping);
        let served = KINDS.map(|kind| stopping.serves(kind));
        assert_eq!(served, [true, true, false]);
    }
}
