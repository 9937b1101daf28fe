//! Synthetic instances modeled on Spring Cloud clients: names, requests and 1 KB registration bodies.

use std::sync::LazyLock;

use rs_registry_core::registry::{AppName, InstanceId, Key};
use rs_registry_tools::bench::documents::Documents;
use rs_registry_tools::bench::plan::DocumentKind;

/// The `lastDirtyTimestamp` of every document.
pub const DIRTY_MS: i64 = 1_700_000_000_000;

/// Upper bound on the instances per application in any benchmark.
const MOST_PER_APP: usize = 100_000;

static DOCUMENTS: LazyLock<Documents> =
    LazyLock::new(|| Documents::new(DocumentKind::Spring, "SERVICE", MOST_PER_APP, 90));

/// A synthetic instance. Consecutive numbers belong to different applications.
#[derive(Clone, Copy)]
pub struct Service {
    pub number: usize,
    pub apps: usize,
}

impl Service {
    /// The instance's index when instances are sorted by application.
    fn place(self) -> usize {
        self.number % self.apps * MOST_PER_APP + self.number / self.apps
    }

    pub fn app(self) -> String {
        DOCUMENTS.app(self.place())
    }

    fn id(self) -> String {
        DOCUMENTS.id(self.place())
    }

    pub fn key(self) -> Key {
        Key::new(AppName::parse(&self.app()).unwrap(), InstanceId::parse(&self.id()).unwrap())
    }

    /// The path and query of a renewal.
    pub fn renewal(self) -> (String, String) {
        let path = format!("/eureka/apps/{}/{}", self.app(), self.id());
        (path, format!("status=UP&lastDirtyTimestamp={DIRTY_MS}"))
    }

    /// The body of a registration.
    pub fn json(self) -> String {
        DOCUMENTS.json(self.place())
    }
}
