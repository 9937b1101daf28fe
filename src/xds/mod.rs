//! xDS server: serves endpoints from this node's view to Envoy and to proxyless gRPC clients
//! (`xds:///orders`).
//!
//! [`Source`] builds resources as a pure function of the view, the name and the client. The per-stream state
//! machines for the two protocol variants, [`StateOfTheWorld`] and [`Delta`], perform no I/O either: they
//! consume requests and return the resources that the client is missing. [`XdsService`] exposes both over
//! gRPC and wakes streams when the registry changes.

mod catalog;
mod client;
mod cluster_traits;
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
mod subscription;
#[cfg(test)]
mod tests;
mod wanted_name;
mod warming;

pub use catalog::{Catalog, Source};
pub use client::Client;
pub use delta::Delta;
pub use protocol::Protocol;
pub use service::{Asker, XdsServer, XdsService, method_for_all};
pub use state_of_the_world::StateOfTheWorld;
