//! Decides whether a starting node may vote and accept log entries.
//!
//! Raft is safe only if every voter retains its persistent state: acknowledged entries and votes. A voter
//! whose disk was lost, wiped or restored from an older copy could help elect a leader that lacks
//! acknowledged writes. Each node therefore probes its peers at startup, before it participates:
//!
//! - The leader tracks this node's match index. A node whose log reaches it is admitted.
//! - A node that has lost state waits for a majority of the voters, not counting itself. Together they hold
//!   every committed entry and know every leader it may have voted for. It then catches up like a new member,
//!   and votes only in later terms and only for candidates at least as up to date as that majority.
//! - If all logs are empty, no cluster exists yet and the nodes may bootstrap one.

mod decision;
mod probe;

pub use probe::{AdmissionOutcome, await_admission};
