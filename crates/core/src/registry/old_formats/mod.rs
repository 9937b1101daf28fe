//! Rules and records that only old storage formats have. No node writes these formats, but **this code must stay**.
//!
//! The data of every release must open, and it cannot be converted when it is opened:
//!
//! - The same commands give different results in different formats, so an entry must be applied under the rules of
//!   the format in which it was written.
//! - Nodes stop at different log indexes, and none can tell alone which of its last entries are committed. Only a log
//!   entry, `RaiseFormat`, switches the rules at the same index on every node.
//! - An empty node replays the leader's log from its start, so old entries also arrive over the network.
//!
//! Where a rule differs in only a line or two, its module checks [`Registry::format`](super::Registry::format)
//! instead. The recordings in `tests/fixtures/` fail if any of this changes.

pub(super) mod address_takeover;
pub(super) mod churn;
pub(super) mod format_6;
mod migrations;
pub(super) mod outage;
