//! Per-instance import state: which sources list the instance, and its state in this cluster.

use std::sync::Arc;
use std::time::Instant;

use rs_registry_core::eureka::StatusCounts;
use rs_registry_core::registry::Registration;

use crate::import::listed::Listed;

#[derive(Debug, Default)]
pub struct Entry {
    pub claims: Vec<Claim>,
    pub local: LocalState,
}

/// One source's version of an instance.
#[derive(Debug)]
pub struct Claim {
    pub source: usize,
    pub listed: Arc<Listed>,
    /// Set if the source may no longer list the instance. The claim is dropped at this time.
    pub doubted_until: Option<Instant>,
}

/// The state of an instance in this cluster.
#[derive(Debug, Default)]
pub enum LocalState {
    #[default]
    Unknown,
    /// Registered before the import, and not yet renewed by it.
    Found(Arc<Listed>),
    /// Registered with this data, and renewed by the import.
    Registered(Arc<Listed>),
    /// Not written again unless a source lists different data.
    LeftAlone(Arc<Listed>),
}

impl Entry {
    /// The newest claim: by dirty timestamp, then fresh over stale, then by last renewal.
    pub fn newest(&self) -> Option<&Arc<Listed>> {
        let recency = |claim: &&Claim| {
            let Registration { last_dirty_ms, lease, .. } = &claim.listed.registration;
            (*last_dirty_ms, claim.doubted_until.is_none(), lease.renewed_ms)
        };
        self.claims.iter().max_by_key(recency).map(|claim| &claim.listed)
    }
}

impl Claim {
    pub fn uncount(&self, counts: &mut StatusCounts) {
        if self.doubted_until.is_none() {
            counts.remove(self.listed.status());
        }
    }
}

impl LocalState {
    pub fn listed(&self) -> Option<&Listed> {
        match self {
            LocalState::Unknown | LocalState::LeftAlone(_) => None,
            LocalState::Found(listed) | LocalState::Registered(listed) => Some(listed),
        }
    }
}
