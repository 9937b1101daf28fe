//! Everything that this node knows about one peer. The record ends with the peer's membership.

use std::collections::VecDeque;
use std::error::Error;
use std::time::Duration;

use rs_registry_api::cluster::NodeReport;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::callers::DescribeCaller;
use super::{
    ForwardStream, NodeId, PeerConnection, PeerDescription, RECIPIENT_HEADER, root_cause, was_accepted,
};

/// A peer's round trip is the shortest of this many polls, so that a brief stall does not count.
pub(super) const ROUND_TRIP_SAMPLES: usize = 3;

#[derive(Debug)]
pub(super) struct PeerRecord {
    pub connection: PeerConnection,
    pub forward_stream: Option<ForwardStream>,
    pub last_poll: Option<Poll>,
    /// The last response. It remains while the peer is down.
    pub description: Option<PeerDescription>,
    pub max_poll_interval: Option<MaxPollInterval>,
    /// Newest first.
    pub round_trips: VecDeque<Duration>,
    /// The process that polls this node with the peer's ID.
    pub caller: Option<DescribeCaller>,
}

#[derive(Debug)]
pub(super) struct Poll {
    pub sent_at: Instant,
    pub result: PeerPollResult,
}

impl PeerRecord {
    pub(super) fn new(connection: PeerConnection) -> Self {
        Self {
            connection,
            forward_stream: None,
            last_poll: None,
            description: None,
            max_poll_interval: None,
            round_trips: VecDeque::new(),
            caller: None,
        }
    }

    /// Polls can overlap, so one is ignored if the result of a later one is known.
    pub(super) fn record_poll(&mut self, poll: Poll, description: Option<PeerDescription>) {
        if self.last_poll.as_ref().is_some_and(|last| last.sent_at > poll.sent_at) {
            return;
        }
        self.last_poll = Some(poll);
        let Some(description) = description else { return };
        let now = Instant::now();
        self.max_poll_interval = Some(match self.max_poll_interval {
            Some(previous) => previous.update(description.max_poll_interval, now),
            None => MaxPollInterval::new(description.max_poll_interval, now),
        });
        self.record_round_trip(description.round_trip);
        self.description = Some(description);
    }

    pub(super) fn record_round_trip(&mut self, round_trip: Duration) {
        self.round_trips.push_front(round_trip);
        self.round_trips.truncate(ROUND_TRIP_SAMPLES);
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.round_trips.iter().min().copied().unwrap_or_default()
    }

    /// `None` unless the peer responded to its latest poll.
    pub(super) fn current_description(&self) -> Option<&PeerDescription> {
        if self.last_poll.as_ref()?.result.is_reachable() { self.description.as_ref() } else { None }
    }
}

/// The result of polling a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerPollResult {
    Reported(Box<NodeReport>),
    /// A node with a different ID responded at the peer's address.
    Rejected(String),
    /// A node with the peer's ID rejected the request.
    OtherCluster(String),
    /// A process accepted the connection, but no request got through.
    HandshakeFailed(String),
    Unreachable(String),
}

impl PeerPollResult {
    pub fn is_reachable(&self) -> bool {
        matches!(self, PeerPollResult::Reported(_))
    }

    /// The reason the peer is unreachable, if it is.
    pub fn failure(&self) -> Option<&str> {
        match self {
            PeerPollResult::Reported(_) => None,
            PeerPollResult::Rejected(reason)
            | PeerPollResult::OtherCluster(reason)
            | PeerPollResult::HandshakeFailed(reason)
            | PeerPollResult::Unreachable(reason) => Some(reason),
        }
    }

    pub fn report(&self) -> Option<&NodeReport> {
        match self {
            PeerPollResult::Reported(report) => Some(report),
            _ => None,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.report().is_some_and(|report| report.not_ready.is_none())
    }

    pub(super) fn new(response: &Result<PeerDescription, Status>, id: NodeId, addr: &str) -> Self {
        match response {
            Ok(description) => PeerPollResult::Reported(description.report.clone().into()),
            Err(status) if status.code() == Code::FailedPrecondition => {
                let reason = status.message().to_owned();
                let is_other_node =
                    status.metadata().get(RECIPIENT_HEADER).is_some_and(|own| *own != id.to_string());
                if is_other_node {
                    PeerPollResult::Rejected(reason)
                } else {
                    PeerPollResult::OtherCluster(reason)
                }
            }
            Err(status) => {
                // Strip the address: callers already display it next to the reason.
                let message = status.message().trim_start_matches(&format!("cannot connect to {addr}: "));
                let reason = status.source().map_or_else(|| message.to_owned(), root_cause);
                if status.code() == Code::Unauthenticated || was_accepted(status) {
                    PeerPollResult::HandshakeFailed(reason)
                } else {
                    PeerPollResult::Unreachable(reason)
                }
            }
        }
    }
}

/// The longest poll interval that a peer has recently reported. Cached here to survive a restart of the peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct MaxPollInterval {
    interval: Duration,
    reported_at: Instant,
}

impl MaxPollInterval {
    pub(super) fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, reported_at: now }
    }

    /// Applies a new report. A shorter interval takes effect only once all readers have had time to poll
    /// again since the longer one was last reported, because the peer may have restarted and lost track of
    /// them.
    pub(super) fn update(self, interval: Duration, now: Instant) -> Self {
        let has_expired = now.duration_since(self.reported_at) > 2 * self.interval;
        if interval >= self.interval || has_expired { Self::new(interval, now) } else { self }
    }

    pub(super) fn get(self) -> Duration {
        self.interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
