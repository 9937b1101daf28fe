//! Per-instance import state: which sources list the instance, and its state in this cluster.

use std::sync::Arc;
use std::time::Instant;

use rs_registry_core::eureka::StatusCounts;
use rs_registry_core::registry::Registration;

use crate::import::listed::SourceInstance;

#[derive(Debug, Default)]
pub(crate) struct ImportEntry {
    pub claims: Vec<SourceClaim>,
    pub local: LocalState,
}

/// One source's version of an instance.
#[derive(Debug)]
pub(crate) struct SourceClaim {
    pub source: usize,
    pub listed: Arc<SourceInstance>,
    /// Set if the source may no longer list the instance. The claim is dropped at this time.
    pub stale_deadline: Option<Instant>,
}

/// The state of an instance in this cluster.
#[derive(Debug, Default)]
pub(crate) enum LocalState {
    #[default]
    Unknown,
    /// Registered before the import, and not yet renewed by it.
    Preexisting(Arc<SourceInstance>),
    /// Registered with this data, and renewed by the import.
    Registered(Arc<SourceInstance>),
    /// Not written again unless a source lists different data.
    Unmanaged(Arc<SourceInstance>),
}

impl ImportEntry {
    /// The newest claim: by dirty timestamp, then fresh over stale, then by last renewal.
    pub(crate) fn newest(&self) -> Option<&Arc<SourceInstance>> {
        let recency = |claim: &&SourceClaim| {
            let Registration { last_dirty_ms, lease, .. } = &claim.listed.registration;
            (*last_dirty_ms, claim.stale_deadline.is_none(), lease.renewed_ms)
        };
        self.claims.iter().max_by_key(recency).map(|claim| &claim.listed)
    }
}

impl SourceClaim {
    pub(crate) fn remove_from_counts(&self, counts: &mut StatusCounts) {
        if self.stale_deadline.is_none() {
            counts.remove(self.listed.status());
        }
    }
}

impl LocalState {
    pub(crate) fn listed(&self) -> Option<&SourceInstance> {
        match self {
            LocalState::Unknown | LocalState::Unmanaged(_) => None,
            LocalState::Preexisting(listed) | LocalState::Registered(listed) => Some(listed),
        }
    }
}
