//! Keeps clients away from a new cluster until its initial registry is imported.
//!
//! The import begins in the log entry that first raises the storage format. From there on, the replicated state
//! alone decides. Before that entry, a node expects an import if it has `initial_registry` or if a peer reported
//! one during admission.

use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::registry::{InitialImport, Registry};
use tokio::sync::watch;

/// While the gate is closed, the node is not ready, rejects reads and delays client writes.
#[derive(Debug)]
pub struct ImportGate(watch::Sender<GateState>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct GateState {
    phase: ImportPhase,
    is_expected: bool,
    /// The node does not know yet whether a peer has `initial_registry`.
    is_probing: bool,
    /// This node is about to begin an import in a cluster that started without one.
    is_beginning: bool,
}

/// What the replicated state says about the import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ImportPhase {
    /// The cluster is new, so an import may still begin.
    Undecided,
    Pending,
    /// The import is done, or the cluster started without one.
    Settled,
}

impl ImportPhase {
    fn of(registry: &Registry) -> Self {
        let is_new = registry.format() == StorageFormat::FIRST && registry.sequence() == 0;
        match registry.initial_import() {
            InitialImport::None if is_new => Self::Undecided,
            InitialImport::Pending => Self::Pending,
            InitialImport::None | InitialImport::Done => Self::Settled,
        }
    }
}

impl GateState {
    fn must_begin(self) -> bool {
        self.phase == ImportPhase::Undecided && self.is_expected
    }

    fn awaits_import(self) -> bool {
        self.phase == ImportPhase::Pending || self.must_begin() || self.is_beginning
    }

    fn is_open(self) -> bool {
        let may_be_expected = self.phase == ImportPhase::Undecided && self.is_probing;
        !self.awaits_import() && !may_be_expected
    }
}

impl ImportGate {
    pub(super) fn new(registry: &Registry) -> Self {
        let phase = ImportPhase::of(registry);
        Self(watch::Sender::new(GateState {
            phase,
            is_expected: false,
            is_probing: false,
            is_beginning: false,
        }))
    }

    /// Call after the view is updated, so that the gate never opens on a partial one.
    pub(super) fn update(&self, registry: &Registry) {
        let phase = ImportPhase::of(registry);
        self.0.send_if_modified(|state| std::mem::replace(&mut state.phase, phase) != phase);
    }

    /// Records that this node or a peer has `initial_registry`. It has no effect on an existing cluster.
    pub fn expect_import(&self) {
        self.0.send_modify(|state| state.is_expected = true);
    }

    pub fn set_beginning(&self, is_beginning: bool) {
        self.0.send_modify(|state| state.is_beginning = is_beginning);
    }

    pub fn set_probing(&self, is_probing: bool) {
        self.0.send_modify(|state| state.is_probing = is_probing);
    }

    /// Whether the leader must begin the import along with the first format upgrade.
    pub fn must_begin(&self) -> bool {
        self.0.borrow().must_begin()
    }

    /// Whether an import is expected or pending.
    pub fn awaits_import(&self) -> bool {
        self.0.borrow().awaits_import()
    }

    pub fn is_open(&self) -> bool {
        self.0.borrow().is_open()
    }

    pub async fn wait_until_open(&self) {
        // Cannot fail: `self` owns the sender.
        drop(self.0.subscribe().wait_for(|state| state.is_open()).await);
    }

    /// Waits until the import has begun or can no longer begin.
    pub async fn wait_until_decided(&self) {
        drop(self.0.subscribe().wait_for(|state| state.phase != ImportPhase::Undecided).await);
    }
}
