//! Recent instance changes for all subscribers: long polls, watches, xDS clients, webhooks and the
//! dashboard's event list.
//!
//! [`history::ChangeHistory`] is deterministic and bounded. [`ChangeFeed`] shares it between threads and wakes the
//! subscribers of changed [`ChangeTopic`]s. A subscriber has no queue, only a [`FeedPosition`], so a slow one
//! uses no extra memory. One that falls behind the history must resync.

mod authors;
pub(crate) mod event_log;
mod feed;
mod filter;
mod history;
mod outages;
mod position;
#[cfg(test)]
mod tests;
mod topic;

pub(crate) use authors::ChangeAuthors;
pub(crate) use feed::{ChangeFeed, ChangeListener};
pub(crate) use filter::{InstanceFilter, WatchAction};
pub(crate) use history::{ChangeKind, ChangeRecord, PositionOutOfRange};
pub(crate) use position::{FeedPosition, QualifiedPosition};
pub(crate) use topic::ChangeTopic;
