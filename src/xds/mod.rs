//! xDS server: serves endpoints from this node's view to Envoy and to proxyless gRPC clients
//! (`xds:///orders`).
//!
//! [`ResourceSource`] builds resources as a pure function of the view, the name and the client. The per-stream state
//! machines for the two protocol variants, [`StateOfTheWorld`] and [`DeltaXds`], perform no I/O either: they
//! consume requests and return the resources that the client is missing. [`XdsService`] exposes both over
//! gRPC and wakes streams when the registry changes.

mod catalog;
mod clusters;
mod delta;
mod endpoints;
pub mod message;
mod progress;
mod protocol;
mod scope;
mod service;
mod state_of_the_world;
mod stream;
mod subscription;
#[cfg(test)]
mod tests;
mod upstream_tls;

pub use catalog::{ResourceCatalog, ResourceSource};
pub use delta::DeltaXds;
pub use protocol::{XdsClient, XdsProtocol};
pub use service::{XdsCaller, XdsServer, XdsService, ads_method_for};
pub use state_of_the_world::StateOfTheWorld;
