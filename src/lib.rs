//! A replicated service registry that implements the Netflix Eureka REST API.
//!
//! # Write path
//!
//! A client sends a request to any node. [`http`] routes it, [`auth`] authenticates and authorizes it, and
//! [`rs_registry_core::eureka`] parses the body into a [`rs_registry_core::command`], which [`raft::propose`] adds to a batch. The leader appends the
//! batch to the [`raft`] log; a follower first forwards it to the leader's [`raft::peer_service`] service. Once a quorum
//! has persisted the batch, each node's [`state_machine`] applies it to the [`rs_registry_core::registry`], and the outcome is
//! returned to the client.
//!
//! # Read path
//!
//! [`http`] serves reads from the [`rs_registry_core::view`], a pre-encoded and compressed copy of the local registry. Reads
//! touch neither the log nor the disk. For a linearizable read, the node first fetches the commit index from
//! the leader.
//!
//! See `docs/architecture.md` for the allowed dependencies between modules.
//!
//! The Rust items of this crate are internal and may change in any release.

#![warn(unreachable_pub)]

mod alerting;
pub mod auth;
mod changes;
pub mod cli;
pub mod config;
mod dashboard;
mod dns;
mod drain;
pub mod history;
pub mod http;
pub mod lessor;
pub mod node;
pub mod outgoing;
pub mod probes;
pub mod provisional;
pub mod raft;
pub mod readers;
mod serving;
mod setup;
pub mod state_machine;
pub mod storage;
pub mod xds;

#[cfg(feature = "injected-bugs")]
pub mod injected_bugs;
