//! This node's load, as far as leases depend on it. The HTTP server reports it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rs_registry_support::metrics::{Metrics, RENEWALS_AT_RISK, WarningKind};

pub struct NodeLoad {
    sheds_renewals: AtomicBool,
    queued: AtomicUsize,
    metrics: Arc<Metrics>,
}

/// Expensive client work that waits for its turn until this is dropped.
pub(crate) struct QueuedWork<'l>(&'l NodeLoad);

impl NodeLoad {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Self { sheds_renewals: AtomicBool::new(false), queued: AtomicUsize::new(0), metrics }
    }

    /// While this is set, the leader holds the leases that were last renewed here. Peers learn it from the warning.
    pub fn set_sheds_renewals(&self, sheds_renewals: bool) {
        self.sheds_renewals.store(sheds_renewals, Ordering::Relaxed);
        let text = sheds_renewals.then(|| "overloaded: rejecting new connections or renewals".to_owned());
        self.metrics.warnings.set(WarningKind::Overload, RENEWALS_AT_RISK, text);
    }

    pub(crate) fn sheds_renewals(&self) -> bool {
        self.sheds_renewals.load(Ordering::Relaxed)
    }

    pub(crate) fn enqueue(&self) -> QueuedWork<'_> {
        self.queued.fetch_add(1, Ordering::Relaxed);
        self.metrics.overload.queued.inc();
        QueuedWork(self)
    }

    pub(crate) fn has_queued_work(&self) -> bool {
        self.queued.load(Ordering::Relaxed) > 0
    }
}

impl Drop for QueuedWork<'_> {
    fn drop(&mut self) {
        self.0.queued.fetch_sub(1, Ordering::Relaxed);
        self.0.metrics.overload.queued.dec();
    }
}
