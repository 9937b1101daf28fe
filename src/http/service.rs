//! What the connection handling needs from a node.

use std::sync::Arc;

use crate::http::overload::LoadShedder;
use crate::http::state::AppState;
use crate::leases::probes::Prober;
use crate::serving::ClientKind;
use crate::xds::XdsService;

/// Clones share their state.
#[derive(Clone)]
pub struct HttpService {
    pub(super) state: Arc<AppState>,
}

impl HttpService {
    pub fn new(state: Arc<AppState>) -> Self {
        Self { state }
    }

    pub(crate) fn load_shedder(&self) -> &LoadShedder {
        &self.state.load_shedder
    }

    pub fn prober(&self) -> Option<&Prober> {
        self.state.cluster.prober.as_deref()
    }

    pub fn xds(&self) -> &XdsService {
        &self.state.subscriptions.xds
    }

    pub fn is_stopping(&self) -> bool {
        self.state.serving.is_stopping()
    }

    /// Why this node does not serve xDS at all, or `None` if it does.
    pub fn xds_unavailable_reason(&self) -> Option<&'static str> {
        self.state.serving.current().rejection(ClientKind::Streaming)
    }

    /// Why this node does not accept a new xDS stream, or `None` if it does.
    pub fn xds_rejection_reason(&self) -> Option<&'static str> {
        self.xds_unavailable_reason()
            .or_else(|| (!self.xds().has_capacity()).then_some("max_xds_streams is reached"))
    }
}
