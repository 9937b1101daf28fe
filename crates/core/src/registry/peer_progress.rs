//! Checkpoints for replication to Eureka peers. They are part of the replicated state, so a new leader
//! resumes where the previous one stopped.

use std::collections::BTreeMap;

use super::{CommandOutcome, Registry};

/// Maximum number of Eureka servers that a cluster replicates to.
pub const MAX_EUREKA_PEERS: usize = 16;

/// Key prefix of webhook checkpoints in [`PeerProgress`].
pub const WEBHOOK_PROGRESS_PREFIX: &str = "webhook ";

/// Maps each Eureka server's URL (without credentials) to the log time, in epoch milliseconds, up to which it
/// has received all client changes. Also holds webhook checkpoints, under prefixed keys.
pub type PeerProgress = BTreeMap<Box<str>, i64>;

impl Registry {
    pub fn peer_progress(&self) -> &PeerProgress {
        &self.peer_progress
    }

    /// Replaces all checkpoints, dropping those of peers that are not listed.
    pub fn set_peer_progress(&mut self, progress: PeerProgress) -> CommandOutcome {
        self.peer_progress = progress;
        while self.peer_progress.len() > MAX_EUREKA_PEERS {
            self.peer_progress.pop_last();
        }
        CommandOutcome::Done
    }
}
