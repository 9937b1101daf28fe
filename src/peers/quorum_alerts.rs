//! Shares which webhooks a node has notified of a lost quorum, so that the nodes that it reaches do not repeat that.

use super::{PeerPollResult, Peers, lock};

impl Peers {
    pub fn set_quorum_alert(&self, receiver: &str, is_announced: bool) {
        let mut receivers = lock(&self.local_quorum_alerts);
        if is_announced {
            receivers.insert(receiver.to_owned());
        } else {
            receivers.remove(receiver);
        }
    }

    /// Whether a peer that responded to its latest poll has notified the receiver.
    pub fn has_quorum_alert(&self, receiver: &str) -> bool {
        let descriptions = self.descriptions();
        let poll_results = lock(&self.poll_results);
        descriptions.iter().any(|(id, peer)| {
            peer.quorum_alerts.iter().any(|notified| notified == receiver)
                && poll_results.get(id).is_some_and(PeerPollResult::is_reachable)
        })
    }

    pub(crate) fn local_quorum_alerts(&self) -> Vec<String> {
        lock(&self.local_quorum_alerts).iter().cloned().collect()
    }
}
