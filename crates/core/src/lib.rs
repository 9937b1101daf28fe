//! The registry's state machine and its wire and storage formats. This crate uses no clocks, files or tasks,
//! so the same log produces the same state on every node.
//!
//! - [`registry`] holds instances and leases and implements their rules.
//! - [`command`] defines the commands that mutate the registry.
//! - [`eureka`] converts to and from Eureka's JSON and XML.
//! - [`view`] caches the registry as pre-encoded responses.
//! - [`encoding`] converts to and from the protobuf messages used on disk and between nodes.
//! - [`cluster`] defines the cluster ID and the storage format.
//!
//! The Rust items of this crate are internal and may change in any release.

#![warn(unreachable_pub)]

// `registry::arbitrary` is also compiled into the testkit.
#[cfg(test)]
extern crate self as rs_registry_core;

pub mod cluster;
pub mod command;
pub mod encoding;
pub mod eureka;
mod lock;
pub mod registry;
pub mod trace_context;
pub mod view;

pub use lock::lock;
