//! Client attributes, taken from the `Node` message in a stream's first request.

use super::message::Node;

/// Longer zone names are ignored.
const MAX_ZONE_BYTES: usize = 256;

/// The client attributes that affect the content of resources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct XdsClient {
    /// Lowercase. Empty if the client reports no zone.
    pub zone: Box<str>,
    /// A proxyless gRPC client, which is given the gRPC port. Any other client is treated as Envoy.
    pub is_grpc: bool,
    /// grpc-js, which does not notice when a deleted cluster or listener reappears unchanged.
    pub is_node_js: bool,
    /// An Envoy that uses another control plane for ADS and opens one stream per resource type here.
    pub is_non_ads: bool,
}

impl XdsClient {
    pub fn new(node: &Node, is_non_ads: bool) -> Self {
        let zone = node.locality.as_ref().map(|locality| locality.zone.trim());
        let zone = zone.filter(|zone| zone.len() <= MAX_ZONE_BYTES).unwrap_or_default();
        // For example `gRPC C-core`, `gRPC Java` or `gRPC Go`.
        let is_grpc = node.user_agent_name.get(..4).is_some_and(|name| name.eq_ignore_ascii_case("grpc"));
        let is_node_js = is_grpc && node.user_agent_name.to_ascii_lowercase().contains("node");
        Self { zone: zone.to_ascii_lowercase().into(), is_grpc, is_node_js, is_non_ads }
    }

    pub fn is_in_zone(&self, zone: &str) -> bool {
        !self.zone.is_empty() && self.zone.eq_ignore_ascii_case(zone)
    }
}
