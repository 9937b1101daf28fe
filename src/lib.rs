//! A replicated service registry that speaks Netflix Eureka's REST protocol.
//!
//! # A write
//!
//! A client sends a request to the HTTP port of any node. [`http`] routes it, [`access`] checks who sent it,
//! and [`eureka`] parses the body. The result is a [`command`], which [`propose`] joins with others to a
//! batch. The leader appends the batch to the replicated log of [`raft`]; a follower sends it to the leader
//! first, whose [`peer`] service receives it. Once a majority of the nodes has the batch on disk, every
//! node's [`state_machine`] applies it to the [`registry`]. The outcome goes back to the client as the
//! answer.
//!
//! # A read
//!
//! [`http`] answers a read from the [`view`]: the registry of this node, already encoded and compressed. This
//! needs neither the log nor a disk, unless the client asks for a linearizable read: then the node first asks
//! the leader how far the log is committed.
//!
//! `docs/architecture.md` says what each module is for, and which may use which.

pub mod access;
pub mod audit;
pub mod changes;
pub mod cli;
pub mod config;
pub mod dashboard;
pub mod dns;
pub mod health;
pub mod http;
pub mod lessor;
pub mod node;
pub mod outgoing;
pub mod peer;
pub mod propose;
pub mod raft;
pub mod readers;
pub mod standing;
pub mod state_machine;
pub mod storage;
pub mod xds;

#[cfg(test)]
#[path = "../crates/core/src/registry/arbitrary.rs"]
pub mod arbitrary;
#[cfg(feature = "planted-bugs")]
pub mod planted;
#[cfg(test)]
#[path = "../crates/support/src/tls/samples.rs"]
#[allow(dead_code, reason = "other tests need more of it")]
mod samples;

pub use rs_registry_core::{cluster, command, encoding, eureka, registry, view};
pub use rs_registry_support::{dir_lock, http_client, input, logging, metrics, runtime, tls, trace};
pub use rs_registry_tools::{bench, import};
