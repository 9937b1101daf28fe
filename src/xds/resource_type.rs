//! xDS resource types and their type URLs.

use prost::Message;

use super::message::Any;

const CLUSTER_TYPE_URL: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
const ENDPOINTS_TYPE_URL: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
const LISTENER_TYPE_URL: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";

/// Variants are in send order: Envoy discards endpoints for a cluster that it has not received yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResourceType {
    Clusters,
    Endpoints,
    Listeners,
    /// A type for which the registry has no resources.
    Other(Box<str>),
}

impl ResourceType {
    pub fn from_url(url: &str) -> Self {
        match url {
            CLUSTER_TYPE_URL => Self::Clusters,
            ENDPOINTS_TYPE_URL => Self::Endpoints,
            LISTENER_TYPE_URL => Self::Listeners,
            other => Self::Other(other.into()),
        }
    }

    pub fn url(&self) -> &str {
        match self {
            Self::Clusters => CLUSTER_TYPE_URL,
            Self::Endpoints => ENDPOINTS_TYPE_URL,
            Self::Listeners => LISTENER_TYPE_URL,
            Self::Other(url) => url,
        }
    }
}

/// Packs a message into a protobuf `Any`.
pub(crate) fn pack_any(type_url: &str, message: &impl Message) -> Any {
    Any { type_url: type_url.to_owned(), value: message.encode_to_vec().into() }
}
