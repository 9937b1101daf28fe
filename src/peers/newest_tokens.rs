//! Shares when each issuer last issued a token, because a client may show that token to any node.

use std::collections::BTreeMap;

use rs_registry_support::runtime::millis;
use tokio::time::Instant;

use super::{Peers, lock};

impl Peers {
    /// Records a token that a client has shown to this node.
    pub fn record_token(&self, issuer: &str, issued_at: Instant) {
        let mut tokens = lock(&self.local_tokens);
        let newest = tokens.entry(issuer.to_owned()).or_insert(issued_at);
        *newest = issued_at.max(*newest);
    }

    /// When the newest token that any node has reported was issued.
    pub fn newest_token(&self, issuer: &str) -> Option<Instant> {
        let local = lock(&self.local_tokens).get(issuer).copied();
        let descriptions = lock(&self.descriptions);
        descriptions.values().filter_map(|peer| peer.newest_tokens.get(issuer).copied()).chain(local).max()
    }

    /// Nodes exchange ages, which do not depend on their wall clocks.
    pub(crate) fn local_token_ages_ms(&self) -> BTreeMap<String, u64> {
        let tokens = lock(&self.local_tokens);
        tokens.iter().map(|(issuer, issued_at)| (issuer.clone(), millis(issued_at.elapsed()))).collect()
    }
}
