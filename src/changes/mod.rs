//! The recent changes of instances, for everybody who follows them: held reads, watchers, gRPC programs and Envoys, webhooks, and
//! the dashboard's list of events.
//!
//! [`History`] is pure and bounded. [`ChangeFeed`] shares one among threads, and wakes those whose [`Topic`]s changed. A
//! follower has no queue of its own, only a [`Position`] in the history: a slow one takes no memory, and one that falls
//! out of the history has to begin anew.

mod authors;
pub mod event_log;
mod feed;
mod filter;
mod history;
mod outages;
mod position;
#[cfg(test)]
mod tests;
mod topic;

pub use authors::Authors;
pub use feed::{ChangeFeed, Listener};
pub use filter::{Filter, FilterError, Seen};
pub use history::{History, Outdated, Part, Recorded, What};
pub use position::{MarkedPosition, Position, PositionError};
pub use topic::Topic;
