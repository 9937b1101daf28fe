//! Resends endpoints to complete Envoy's cluster warming.
//!
//! Envoy activates a new or updated cluster only after receiving endpoints for it, and does not reuse the
//! ones it already has. Until then it keeps using the previous cluster, if any, and it waits up to 15 s.

use std::collections::BTreeSet;

use super::subscription::{ResourceUpdate, TypeSubscription};

/// The clusters that were added or updated since their endpoints were last resent.
#[derive(Debug, Default)]
pub(crate) struct WarmingClusters(BTreeSet<Box<str>>);

impl WarmingClusters {
    /// Records the new and updated clusters in a response. Envoy ignores unchanged ones.
    pub(crate) fn record(&mut self, clusters: &[ResourceUpdate]) {
        let new = clusters.iter().filter(|cluster| cluster.is_new && cluster.resource.is_some());
        self.0.extend(new.map(|cluster| cluster.name.clone()));
    }

    /// Schedules the endpoints of the warming clusters to be sent again.
    pub(crate) fn resend_endpoints(&mut self, endpoints: &mut TypeSubscription) {
        let clusters = std::mem::take(&mut self.0);
        if !clusters.is_empty() {
            endpoints.resend(|name| clusters.contains(name));
        }
    }
}
