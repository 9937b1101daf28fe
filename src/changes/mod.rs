//! Recent instance changes for all subscribers: long polls, watches, xDS clients, webhooks and the
//! dashboard's event list.
//!
//! [`ChangeHistory`] is deterministic and bounded. [`ChangeFeed`] shares it between threads and wakes the
//! subscribers of changed [`ChangeTopic`]s. A subscriber has no queue, only a [`FeedPosition`], so a slow one
//! uses no extra memory. One that falls behind the history must resync.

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

pub use authors::ChangeAuthors;
pub use feed::{ChangeFeed, ChangeListener};
pub use filter::{FilterError, InstanceFilter, WatchAction};
pub use history::{ChangeHistory, ChangeKind, ChangeRecord, HistoryBatch, PositionOutOfRange};
pub use position::{FeedPosition, ParsePositionError, QualifiedPosition};
pub use topic::ChangeTopic;
