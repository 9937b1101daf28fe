//! Decides which changes can be left out of one client's delta, because it has received them often enough.
//!
//! A Java client can discard a response after it has stored the cookie, and the hash code does not reveal every missed
//! change. So each change is sent in [`REPEATS`] consecutive responses, and the whole delta again as a backstop. Only an
//! unbroken chain of responses from this node counts: any doubt starts over with the whole delta.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::fetch_history::Tick;

/// Eureka sends each change this often to a client with the default interval.
const REPEATS: usize = 6;
/// A third of the delta's retention, so that at least two backstops include each change.
const BACKSTOP_INTERVAL: Duration = Duration::from_secs(60);

/// A request for the full registry or the delta, from a client that returns its cookie.
#[derive(Debug, Clone, Copy)]
pub struct BulkRequest {
    /// Covers the path with its options, and so differs for a full fetch.
    pub path_hash: u64,
    /// The version in the cookie.
    pub version: u64,
}

/// A response whose last byte the socket has accepted.
#[derive(Debug, Clone, Copy)]
pub struct BulkResponse {
    /// The response reflects at least this log index.
    pub index: u64,
    /// The version in its cookie.
    pub version: u64,
    /// False for a 304.
    pub has_body: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct DeliveryChain {
    path_hash: u64,
    /// The version that the next request must present. `None` while a response is in flight, or if it was aborted.
    expected_version: Option<u64>,
    /// The indexes of the latest responses, oldest first; 0 where there was none.
    indexes: [u64; REPEATS],
    /// Identifies the latest request.
    serial: u32,
    /// When the latest request started, if it gets the whole delta.
    whole_requested_at: Option<Tick>,
    whole_sent_at: Tick,
}

impl DeliveryChain {
    /// Returns the request's serial number, and the log index up to which changes can be left out.
    pub(crate) fn begin(&mut self, request: BulkRequest, now: Tick) -> (u32, Option<u64>) {
        let is_unbroken =
            self.expected_version.take() == Some(request.version) && self.path_hash == request.path_hash;
        if !is_unbroken {
            self.indexes = [0; REPEATS];
            self.path_hash = request.path_hash;
        }
        self.serial = self.serial.wrapping_add(1);
        let needs_whole = self.indexes[0] == 0 || now.since(self.whole_sent_at) >= BACKSTOP_INTERVAL;
        self.whole_requested_at = needs_whole.then_some(now);
        (self.serial, (!needs_whole).then_some(self.indexes[0]))
    }

    pub(crate) fn complete(&mut self, serial: u32, response: BulkResponse) {
        // An overlapping request has started a new chain.
        if serial != self.serial {
            return;
        }
        self.expected_version = Some(response.version);
        if response.has_body {
            self.indexes.rotate_left(1);
            self.indexes[REPEATS - 1] = response.index;
            self.whole_sent_at = self.whole_requested_at.unwrap_or(self.whole_sent_at);
        }
    }
}
