//! Rejects requests addressed to another cluster or node. If this node responded, the sender would mistake
//! it for the intended recipient.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::logging::DistinctLogThrottle;
use rs_registry_support::runtime::lock;
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::raft::{ClusterIdentity, NodeId, RECIPIENT_HEADER};

/// Minimum interval between identical log lines: several senders may each retry many times per second.
const LOG_THROTTLE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct RecipientCheck {
    identity: ClusterIdentity,
    node_id: NodeId,
    log_throttle: Arc<Mutex<DistinctLogThrottle>>,
}

impl RecipientCheck {
    pub fn new(identity: ClusterIdentity, node_id: NodeId) -> Self {
        Self {
            identity,
            node_id,
            log_throttle: Arc::new(Mutex::new(DistinctLogThrottle::new(LOG_THROTTLE_INTERVAL))),
        }
    }

    /// The error names both this node and the intended recipient.
    fn check(&self, headers: &MetadataMap) -> Result<(), String> {
        let to = headers.get(RECIPIENT_HEADER).and_then(|to| to.to_str().ok()).unwrap_or("?");
        let checked = self.identity.check(headers);
        if to.parse() == Ok(self.node_id) && checked.is_ok() {
            return Ok(());
        }
        let (this, other) = match checked {
            Ok(_) => (self.identity.to_string(), self.identity.to_string()),
            Err(clusters) => (clusters.this, clusters.other),
        };
        Err(format!("this is node {} of cluster {this}, not node {to} of cluster {other}", self.node_id))
    }

    fn log(&self, rejection: &str) {
        if lock(&self.log_throttle).should_log(rejection) {
            tracing::warn!(
                target: "rs_registry::peer::recipient",
                "rejected peer request addressed to another node: {rejection}; check both peer addresses"
            );
        }
    }
}

impl Interceptor for RecipientCheck {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        match self.check(request.metadata()) {
            Ok(()) => Ok(request),
            Err(rejection) => {
                self.log(&rejection);
                Err(Status::failed_precondition(rejection))
            }
        }
    }
}
