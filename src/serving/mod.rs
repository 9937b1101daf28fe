//! The node's serving state: the single source of truth for which kinds of clients it may serve.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::raft::Consensus;

/// How often the serving state is recomputed.
const LOOK: Duration = Duration::from_millis(100);
/// Without leader contact for this long, the node sheds streaming clients. Longer than an election.
const CUT_OFF: Duration = Duration::from_secs(5);
/// By this time, clients have failed over to a healthier node if there is one.
const ALONE: Duration = Duration::from_secs(20);

/// How far clients can rely on this node's copy of the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The node has no registry data yet.
    Nothing,
    /// The node has restarted and may still list instances that deregistered while it was down.
    CatchingUp,
    Current,
    /// The node lost contact with the leader and has not caught up since. Other nodes have newer data.
    Behind,
    /// The node has had no leader for so long that other nodes probably have none either.
    Alone,
    /// The process is shutting down.
    Stopping,
}

/// Classifies clients by how they handle stale or failed responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clients {
    /// Eureka clients, which poll and fail over on errors.
    Read,
    /// DNS clients and Prometheus, which trust any node that responds. HAProxy takes the first DNS answer.
    Believe,
    /// xDS clients, watchers and long polls, which stay on one node and depend on it for updates.
    Stay,
}

/// The inputs that determine the serving state.
#[derive(Debug, Clone, Copy)]
pub struct Freshness {
    pub has_state: bool,
    /// Whether the node has caught up at least once since it started.
    pub was_caught_up: bool,
    pub is_caught_up: bool,
    /// Time since the last leader contact, or since startup if there was none.
    pub silence: Duration,
}

/// Tracks this node's serving state and notifies waiters when it changes.
pub struct StandingKeeper {
    freshness: Box<dyn Fn() -> Freshness + Send + Sync>,
    is_stopping: AtomicBool,
    standing: watch::Sender<Standing>,
}

impl Standing {
    /// Whether this node serves `kind`. Stale data is better than none, unless another node has newer data.
    pub fn serves(self, clients: Clients) -> bool {
        match self {
            Self::Nothing => false,
            Self::CatchingUp => clients == Clients::Read,
            Self::Behind | Self::Stopping => clients != Clients::Stay,
            Self::Current | Self::Alone => true,
        }
    }

    fn next(self, freshness: Freshness, is_stopping: bool) -> Self {
        let Freshness { has_state, was_caught_up, is_caught_up, silence } = freshness;
        if !has_state {
            Self::Nothing
        } else if !was_caught_up && silence < ALONE {
            Self::CatchingUp
        } else if is_stopping {
            Self::Stopping
        } else if silence >= ALONE {
            Self::Alone
        } else if silence < CUT_OFF && (self == Self::Current || is_caught_up) {
            // Hysteresis: a node that is already serving tolerates a small lag.
            Self::Current
        } else {
            Self::Behind
        }
    }
}

impl StandingKeeper {
    /// `freshness` is called on every refresh.
    pub fn new(freshness: impl Fn() -> Freshness + Send + Sync + 'static) -> Self {
        Self {
            freshness: Box::new(freshness),
            is_stopping: AtomicBool::new(false),
            standing: watch::Sender::new(Standing::Nothing),
        }
    }

    pub fn of(consensus: Consensus) -> Self {
        Self::new(move || Freshness {
            has_state: consensus.has_state(),
            was_caught_up: consensus.was_caught_up(),
            is_caught_up: consensus.caught_up(),
            silence: consensus.last_contact(),
        })
    }

    /// Refreshes the serving state periodically, until the future is dropped.
    pub async fn keep(&self) {
        loop {
            self.look();
            sleep(LOOK).await;
        }
    }

    pub fn now(&self) -> Standing {
        let known = *self.standing.borrow();
        // Recompute in any other state, because the node may have just caught up.
        if known == Standing::Current { known } else { self.look() }
    }

    fn look(&self) -> Standing {
        let (freshness, is_stopping) = ((self.freshness)(), self.is_stopping());
        self.standing.send_if_modified(|standing| {
            let next = standing.next(freshness, is_stopping);
            std::mem::replace(standing, next) != next
        });
        *self.standing.borrow()
    }

    /// Resolves once this node no longer serves `kind`.
    pub async fn until_closed_to(&self, clients: Clients) {
        if self.now().serves(clients) {
            // Cannot fail: `self` owns the sender.
            drop(self.standing.subscribe().wait_for(|standing| !standing.serves(clients)).await);
        }
    }

    /// Marks the node as shutting down, so that streaming clients move to other nodes.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.look();
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after each value in a sequence of seconds since the last leader contact.
    fn standings(begin: Standing, freshness: Freshness, silences: &[u64]) -> Vec<Standing> {
        let next = |standing: &mut Standing, silence: &u64| {
            *standing =
                standing.next(Freshness { silence: Duration::from_secs(*silence), ..freshness }, false);
            Some(*standing)
        };
        silences.iter().scan(begin, next).collect()
    }

    const WELL: Freshness =
        Freshness { has_state: true, was_caught_up: true, is_caught_up: true, silence: Duration::ZERO };

    #[test]
    fn a_node_stays_current_through_an_election_but_not_through_a_partition() {
        use Standing::{Alone, Behind, Current};
        assert_eq!(
            standings(Current, WELL, &[0, 4, 5, 19, 20, 0]),
            [Current, Current, Behind, Behind, Alone, Current]
        );
        let late = Freshness { is_caught_up: false, ..WELL };
        assert_eq!(
            standings(Current, late, &[0, 6, 0]),
            [Current, Behind, Behind],
            "the node must catch up before it is current again"
        );
    }

    #[test]
    fn a_node_that_was_restarted_first_catches_up_or_finds_nobody() {
        use Standing::{Alone, CatchingUp, Nothing};
        let restarted = Freshness { was_caught_up: false, is_caught_up: false, ..WELL };
        assert_eq!(
            standings(Nothing, restarted, &[0, 19, 20, 0]),
            [CatchingUp, CatchingUp, Alone, CatchingUp]
        );
        let new = Freshness { has_state: false, ..restarted };
        assert_eq!(standings(Nothing, new, &[0, 30]), [Nothing, Nothing]);
    }

    #[test]
    fn a_node_that_stops_answers_but_keeps_nobody() {
        let stopping = Standing::Current.next(WELL, true);
        assert_eq!(stopping, Standing::Stopping);
        let served = [Clients::Read, Clients::Believe, Clients::Stay].map(|clients| stopping.serves(clients));
        assert_eq!(served, [true, true, false]);
    }
}
