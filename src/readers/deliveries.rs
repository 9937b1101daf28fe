//! Tracks which changes one client has received often enough that its delta can leave them out.
//!
//! A Java client can discard a response after it has stored the cookie, and the hash code does not reveal every missed
//! change. So each change is sent in [`REPEATS`] consecutive responses, and the whole delta again as a backstop. Only an
//! unbroken chain of responses from this node counts: any doubt starts over with the whole delta.

#[cfg(test)]
mod tests;

use std::mem::replace;
use std::time::Duration;

use tokio::sync::watch;

use super::fetch_history::Tick;

/// Eureka sends each change this often to a client with the default interval.
const REPEATS: usize = 6;
/// A third of the delta's retention, so that at least two backstops include each change.
const BACKSTOP_INTERVAL: Duration = Duration::from_secs(60);
/// A congested node relies on the backstop to make up for a discarded response, which is rare.
const CONGESTED_REPEATS: usize = 1;
const CONGESTED_BACKSTOP_INTERVAL: Duration = Duration::from_secs(110);
/// Congestion does not affect clients that poll less often. A change can wait one poll for its first response, and the
/// backstop can be one poll late. With the backstop's interval, that must not exceed the delta's retention.
const MAX_CONGESTED_POLL_INTERVAL: Duration = Duration::from_secs(35);

/// A request for the full registry or the delta, from a client that returns its cookie.
#[derive(Debug, Clone, Copy)]
pub struct BulkRequest {
    /// Covers the path with its options, and so differs for a full fetch.
    pub path_hash: u64,
    /// The version in the cookie.
    pub version: u64,
    pub is_full_fetch: bool,
    pub has_missed_poll: bool,
    pub is_congested: bool,
}

/// What this node knows about a client from its earlier requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeliveryHistory {
    /// It needs no further repeats of the changes up to this log index.
    pub received_until: Option<u64>,
    /// It may have the cookie of a full fetch, without having received all of its body.
    pub has_unfinished_full_fetch: bool,
}

/// A response whose last byte the socket has accepted.
#[derive(Debug, Clone, Copy)]
pub struct BulkResponse {
    /// The response reflects at least this log index.
    pub index: u64,
    /// The version in its cookie.
    pub version: u64,
    /// False unless it lists the committed changes, as a 304 does not.
    pub counts_as_repeat: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct DeliveryChain {
    path_hash: u64,
    /// The version that the next request must present. `None` while a response is in flight, or if it was aborted.
    expected_version: Option<u64>,
    /// The indexes of the latest responses, oldest first; 0 where there was none.
    indexes: [u64; REPEATS],
    /// Identifies the latest request. Only 0 before the first.
    serial: u8,
    requested_at: Option<Tick>,
    /// When the latest request started, if it gets the whole delta.
    whole_requested_at: Option<Tick>,
    /// The time from which the next backstop is due.
    whole_sent_at: Option<Tick>,
    ends_with_full_fetch: bool,
    /// Closed once the latest request, if it is a full fetch, is delivered or aborted.
    full_fetch_end: Option<watch::Receiver<()>>,
}

impl DeliveryChain {
    /// Also returns the request's serial number.
    pub(crate) fn begin(&mut self, request: BulkRequest, now: Tick) -> (u8, DeliveryHistory) {
        // The socket can accept a body that never arrives. Spring then keeps the cookie, and is late for its next poll.
        let may_be_lost = self.expected_version.is_none() || request.has_missed_poll;
        let is_unbroken =
            self.expected_version.take() == Some(request.version) && self.path_hash == request.path_hash;
        let was_unfinished = replace(&mut self.ends_with_full_fetch, request.is_full_fetch) && may_be_lost;
        let previous_request = self.requested_at.replace(now);
        let polls_often = previous_request.is_some_and(|at| now.since(at) <= MAX_CONGESTED_POLL_INTERVAL);
        self.full_fetch_end = None;
        self.path_hash = request.path_hash;
        self.serial = self.serial % u8::MAX + 1;
        if !is_unbroken || request.has_missed_poll {
            self.indexes = [0; REPEATS];
        }
        let history = DeliveryHistory {
            received_until: self.received_until(request.is_congested && polls_often, now),
            has_unfinished_full_fetch: was_unfinished,
        };
        // A client that discards this full fetch may still need the backstop.
        self.whole_requested_at = (history.received_until.is_none() && !request.is_full_fetch).then_some(now);
        (self.serial, history)
    }

    /// The latest request counts as a full fetch in flight until the result is dropped.
    pub(crate) fn track_full_fetch(&mut self) -> watch::Sender<()> {
        let (in_flight, end) = watch::channel(());
        self.full_fetch_end = Some(end);
        in_flight
    }

    pub(crate) fn ends_with_full_fetch(&self) -> bool {
        self.ends_with_full_fetch
    }

    pub(crate) fn full_fetch_end(&self) -> Option<watch::Receiver<()>> {
        self.full_fetch_end.clone()
    }

    fn received_until(&self, is_congested: bool, now: Tick) -> Option<u64> {
        let repeats = if is_congested { CONGESTED_REPEATS } else { REPEATS };
        let interval = if is_congested { CONGESTED_BACKSTOP_INTERVAL } else { BACKSTOP_INTERVAL };
        let is_backstop_due = self.whole_sent_at.is_none_or(|sent_at| now.since(sent_at) >= interval);
        let index = self.indexes[REPEATS - repeats];
        (index > 0 && !is_backstop_due).then_some(index)
    }

    /// Whether a later response than this one was delivered in full.
    pub(crate) fn is_superseded(&self, serial: u8) -> bool {
        self.expected_version.is_some() && serial != self.serial
    }

    pub(crate) fn complete(&mut self, serial: u8, response: BulkResponse) {
        // An overlapping request has started a new chain.
        if serial != self.serial {
            return;
        }
        self.expected_version = Some(response.version);
        self.full_fetch_end = None;
        if response.counts_as_repeat {
            self.indexes.rotate_left(1);
            self.indexes[REPEATS - 1] = response.index;
            self.whole_sent_at = self.whole_requested_at.or(self.whole_sent_at);
        }
    }
}
