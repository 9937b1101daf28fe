//! xDS server: serves endpoints from this node's view to Envoy and to proxyless gRPC clients
//! (`xds:///orders`).
//!
//! [`ResourceSource`] builds resources as a pure function of the view, the name and the client. The per-stream state
//! machines for the two protocol variants, [`StateOfTheWorld`] and [`DeltaXds`], perform no I/O either: they
//! consume requests and return the resources that the client is missing. [`XdsService`] exposes both over
//! gRPC and wakes streams when the registry changes.

mod catalog;
mod client;
mod cluster_options;
mod clusters;
mod delta;
mod endpoints;
mod listener;
pub mod message;
mod name;
mod progress;
mod protocol;
mod resource_type;
mod scope;
mod service;
mod state_of_the_world;
mod stream;
mod subscribed_name;
mod subscription;
#[cfg(test)]
mod tests;
mod warming;

pub use catalog::{ResourceCatalog, ResourceSource};
pub use client::XdsClient;
pub use delta::DeltaXds;
pub use protocol::XdsProtocol;
pub use service::{XdsCaller, XdsServer, XdsService, ads_method_for};
pub use state_of_the_world::StateOfTheWorld;
