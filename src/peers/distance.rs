//! How much longer each wait for a peer may take between distant nodes. Every such allowance is defined here.
//!
//! A measured round trip can also be an overloaded peer's delay. A timeout that protects leases or the order of writes
//! therefore uses only the distance of the peers that it waits for, so that one slow peer cannot relax it for the
//! others. A wait that is harmless when it is too long may use the farthest peer's.

use std::time::Duration;

/// The round trip to a peer, or zero in a local network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Distance(Duration);

impl Distance {
    /// The fixed timeouts allow for round trips of up to this length.
    const MAX_LOCAL: Duration = Duration::from_millis(10);

    /// `limit` is the longest round trip with which the cluster can work.
    pub(crate) fn new(round_trip: Duration, limit: Duration) -> Self {
        if round_trip <= Self::MAX_LOCAL { Self::default() } else { Self(round_trip.min(limit)) }
    }

    pub fn is_local(self) -> bool {
        self.0.is_zero()
    }

    pub(crate) fn round_trip(self) -> Duration {
        self.0
    }

    /// An acknowledgment dates from its request, and the next heartbeat waits for it.
    pub fn ack_allowance(self) -> Duration {
        self.0 * 2
    }

    /// Until a restarted node acknowledges a heartbeat again. More would let short leases on a frozen node expire.
    pub(crate) fn restart_allowance(self) -> Duration {
        self.0 * 4
    }

    /// A write may wait for a heartbeat, be forwarded, and must be replicated.
    pub(crate) fn write_allowance(self) -> Duration {
        self.0 * 3
    }

    /// The measurement of a batch's transit includes one round trip, and TCP's slow start takes more.
    pub(crate) fn transit_allowance(self) -> Duration {
        self.0 * 3
    }

    /// The TLS handshake and the request, after the TCP handshake.
    pub(crate) fn handshake_allowance(self) -> Duration {
        self.0 * 2
    }

    /// From a pre-vote request until the vote request has arrived, with a margin.
    pub(crate) fn campaign_allowance(self) -> Duration {
        self.0 * 2
    }

    /// From a vote until the winner's first append, which may need a new connection.
    pub(crate) fn election_allowance(self) -> Duration {
        self.0 * 4
    }
}
