//! Synthetic instances modeled on Spring Cloud clients: names, requests and 1 KB registration bodies.

use std::sync::LazyLock;

use rs_registry_core::registry::{AppName, InstanceId, InstanceKey};
use rs_registry_tools::bench::documents::InstanceGenerator;
use rs_registry_tools::bench::plan::DocumentKind;

/// The `lastDirtyTimestamp` of every document.
pub const DIRTY_MS: i64 = 1_700_000_000_000;

/// Upper bound on the instances per application in any benchmark.
const MAX_INSTANCES_PER_APP: usize = 100_000;

static DOCUMENTS: LazyLock<InstanceGenerator> =
    LazyLock::new(|| InstanceGenerator::new(DocumentKind::Spring, "SERVICE", MAX_INSTANCES_PER_APP, 90));

/// A synthetic instance. Consecutive numbers belong to different applications.
#[derive(Clone, Copy)]
pub struct SyntheticInstance {
    pub number: usize,
    pub apps: usize,
}

impl SyntheticInstance {
    /// The instance's index when instances are sorted by application.
    fn document_index(self) -> usize {
        self.number % self.apps * MAX_INSTANCES_PER_APP + self.number / self.apps
    }

    pub fn app(self) -> String {
        DOCUMENTS.app(self.document_index())
    }

    fn id(self) -> String {
        DOCUMENTS.id(self.document_index())
    }

    pub fn key(self) -> InstanceKey {
        InstanceKey::new(AppName::parse(&self.app()).unwrap(), InstanceId::parse(&self.id()).unwrap())
    }

    /// The path and query of a renewal.
    pub fn renewal(self) -> (String, String) {
        let path = format!("/eureka/apps/{}/{}", self.app(), self.id());
        (path, format!("status=UP&lastDirtyTimestamp={DIRTY_MS}"))
    }

    /// The body of a registration.
    pub fn json(self) -> String {
        DOCUMENTS.json(self.document_index())
    }
}
