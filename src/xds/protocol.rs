//! The interface shared by both xDS protocol variants. Each is a per-stream state machine driven by requests
//! and registry views, with no clock or I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost::Message;
use rs_registry_core::view::{AppView, View};
use rs_registry_support::runtime::MAX_INLINE_INSTANCES;

use super::catalog::ResourceSource;
use super::message::{Any, Node};
use super::scope;
use super::subscription::{Nack, TooManyNames, TypeSubscription};

/// Maximum resource types per stream. Envoy has about a dozen.
const MAX_RESOURCE_TYPES: usize = 32;
const MAX_URL_BYTES: usize = 1024;
/// Memory limit for a stream's resource names across all types. Fits over 100,000 clusters and their
/// endpoints.
const MAX_SUBSCRIPTION_BYTES: usize = 32 * 1024 * 1024;

/// Resolving more names than this is considered expensive.
const LARGE_SUBSCRIPTION_NAMES: usize = 64;

fn instance_count(subscription: &TypeSubscription, view: &View) -> usize {
    let members = subscription.explicit_names().filter_map(|name| scope::members(view, name));
    members.map(|members| members.applications().map(AppView::instance_count).sum::<usize>()).sum()
}

/// The resource name that subscribes to all resources of a type.
pub(crate) const WILDCARD: &str = "*";

/// The protocol state of one stream.
pub trait XdsProtocol: Default + Send + 'static {
    type Request: Send + 'static;
    type Response: Send + 'static;

    /// Returns the client's identity, which only the first request is guaranteed to carry.
    fn node(request: &Self::Request) -> Option<&Node>;

    /// Handles a request and returns its NACK, if it is one.
    /// Fails if the request exceeds a subscription limit. The caller must then close the stream.
    fn handle_request(&mut self, request: Self::Request) -> Result<Option<Nack>, SubscriptionLimitError>;

    /// Returns the next response, or `None` if there is nothing to send yet.
    fn next_response(&mut self, source: &ResourceSource<'_>) -> Option<Self::Response>;

    fn subscriptions(&self) -> &Subscriptions;
}

/// A stream's subscriptions, in the order in which they are served.
#[derive(Debug, Default)]
pub struct Subscriptions {
    by_type: BTreeMap<ResourceType, TypeSubscription>,
}

/// A stream exceeded a subscription limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionLimitError {
    #[error(transparent)]
    Names(#[from] TooManyNames),
    #[error(
        "resource type limit exceeded: at most {MAX_RESOURCE_TYPES} types, with URLs of up to \
         {MAX_URL_BYTES} bytes"
    )]
    Types,
    #[error("resource names exceed {} MiB per stream: request fewer or shorter names", MAX_SUBSCRIPTION_BYTES >> 20)]
    Bytes,
}

impl Subscriptions {
    /// Returns the subscription for this type, creating it if the type limits allow.
    pub fn get_or_create(
        &mut self,
        resource_type: &ResourceType,
    ) -> Result<&mut TypeSubscription, SubscriptionLimitError> {
        let is_known = self.by_type.contains_key(resource_type);
        if !is_known
            && (self.by_type.len() >= MAX_RESOURCE_TYPES || resource_type.url().len() > MAX_URL_BYTES)
        {
            return Err(SubscriptionLimitError::Types);
        }
        let new = || TypeSubscription::new(resource_type.clone());
        Ok(self.by_type.entry(resource_type.clone()).or_insert_with(new))
    }

    /// Enforces the memory limit. Call after adding names.
    pub fn check_size(&self) -> Result<(), SubscriptionLimitError> {
        let bytes: usize = self.iter().map(TypeSubscription::bytes).sum();
        if bytes > MAX_SUBSCRIPTION_BYTES { Err(SubscriptionLimitError::Bytes) } else { Ok(()) }
    }

    pub fn iter(&self) -> impl Iterator<Item = &TypeSubscription> {
        self.by_type.values()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut TypeSubscription> {
        self.by_type.values_mut()
    }

    /// Returns the log index up to which the client has acknowledged every resource that it does not reject,
    /// or `None` until it has acknowledged a response of each type.
    pub fn acked_index(&self) -> Option<u64> {
        self.iter().map(TypeSubscription::acked_index).min().flatten()
    }

    /// Returns the last accepted log index and the names of the resources that the client rejects, if any.
    pub fn rejected(&self) -> Option<(u64, BTreeSet<&str>)> {
        let rejected = self.iter().filter_map(TypeSubscription::rejected);
        rejected.reduce(|(index, mut names), (other_index, others)| {
            names.extend(others);
            (index.min(other_index), names)
        })
    }

    /// Returns the requested endpoint names that match no registration. Empty for large subscriptions.
    pub fn unknown_names(&self, view: &View) -> impl Iterator<Item = &str> {
        let endpoints = self.iter().find(|it| *it.resource_type() == ResourceType::Endpoints);
        let endpoints = endpoints.filter(|it| it.name_count() <= LARGE_SUBSCRIPTION_NAMES).into_iter();
        endpoints
            .flat_map(TypeSubscription::explicit_names)
            .filter(|name| scope::members(view, name).is_none())
    }

    /// Whether computing a response for these subscriptions may be expensive.
    pub fn are_expensive(&self, view: &View) -> bool {
        self.iter().any(|subscription| {
            subscription.is_wildcard()
                || subscription.name_count() > LARGE_SUBSCRIPTION_NAMES
                || instance_count(subscription, view) > MAX_INLINE_INSTANCES
        })
    }
}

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

/// Longer zone names are ignored.
const MAX_ZONE_BYTES: usize = 256;
/// The key of the node metadata that names Envoy's CA bundle.
const CA_FILE_KEY: &str = "upstream_ca_file";
/// `PATH_MAX`, so Envoy cannot open a path that was cut here either.
const MAX_PATH_CHARS: usize = 4096;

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
    /// The CA bundle on Envoy's disk, if it is not the default one.
    pub ca_file: Option<Arc<str>>,
}

impl XdsClient {
    pub fn new(node: &Node, is_non_ads: bool) -> Self {
        let zone = node.locality.as_ref().map(|locality| locality.zone.trim());
        let zone = zone.filter(|zone| zone.len() <= MAX_ZONE_BYTES).unwrap_or_default();
        // For example `gRPC C-core`, `gRPC Java` or `gRPC Go`.
        let is_grpc = node.user_agent_name.get(..4).is_some_and(|name| name.eq_ignore_ascii_case("grpc"));
        let is_node_js = is_grpc && node.user_agent_name.to_ascii_lowercase().contains("node");
        let ca_file = node.metadata.as_ref().and_then(|metadata| metadata.fields.get(CA_FILE_KEY));
        let ca_file = ca_file.map(|value| value.string_value.as_str()).filter(|path| !path.is_empty());
        let ca_file = ca_file.map(|path| path.chars().take(MAX_PATH_CHARS).collect::<String>().into());
        Self { zone: zone.to_ascii_lowercase().into(), is_grpc, is_node_js, is_non_ads, ca_file }
    }

    pub fn is_in_zone(&self, zone: &str) -> bool {
        !self.zone.is_empty() && self.zone.eq_ignore_ascii_case(zone)
    }
}
