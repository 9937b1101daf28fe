//! The facts that this node reports to the peers that poll it. Their owners update them, so that a poll computes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::{NodeId, Peers, SharedSettings};

#[derive(Debug, Clone, Default)]
pub(crate) struct LocalStatus {
    pub settings: SharedSettings,
    /// By issuer URL, when the newest token that a client has shown to this node was issued.
    pub newest_tokens: BTreeMap<String, Instant>,
    /// The webhooks that this node has notified of a lost quorum, so that the nodes that it reaches do not repeat that.
    pub quorum_alerts: BTreeSet<String>,
    /// The leader from which this node receives the log but to which it cannot forward writes, and the term of that.
    pub unreachable_leader: Option<(NodeId, u64)>,
    /// The longest poll interval among this node's readers.
    pub max_poll_interval: Duration,
}

impl Peers {
    pub(crate) fn local_status(&self) -> LocalStatus {
        lock(&self.local_status).clone()
    }

    /// `update` runs under a lock, so it must call nothing else.
    pub(crate) fn update_local_status(&self, update: impl FnOnce(&mut LocalStatus)) {
        update(&mut lock(&self.local_status));
    }
}
