//! A replicated service registry that implements the Netflix Eureka REST API.
//!
//! # The core
//!
//! - [`http`] is the axum facade for the Eureka API and the admin API.
//! - [`rs_registry_core::command`] has the commands that writes become.
//! - [`raft`] replicates them with openraft, over a tonic transport.
//! - [`state_machine`] applies them, and [`storage`] keeps a copy of the state in sled.
//! - [`leases`] has the leader propose the expiry of leases that are due.
//!
//! # Write path
//!
//! A client sends a request to any node. [`http`] routes it, [`auth`] authenticates and authorizes it, and
//! [`rs_registry_core::eureka`] parses the body into a [`rs_registry_core::command`], which [`propose`] adds to a batch. The leader appends the
//! batch to the [`raft`] log; a follower first forwards it to the leader's `peer_service`. Once a quorum
//! has persisted the batch, each node's [`state_machine`] applies it to the [`rs_registry_core::registry`], and the outcome is
//! returned to the client.
//!
//! # Read path
//!
//! [`http`] serves reads from the [`rs_registry_core::view`], a pre-encoded and compressed copy of the local registry. Reads
//! touch neither the log nor the disk. For a linearizable read, the node first fetches the commit index from
//! the leader.
//!
//! See `docs/internals/architecture.md` for a code map and the allowed dependencies between modules.
//!
//! The Rust items of this crate are internal and may change in any release.

#![warn(unreachable_pub)]

/// Injects a bug of `injected_bugs.rs` as a statement that runs while the bug is enabled. Expands to nothing without the
/// `injected-bugs` feature.
macro_rules! inject {
    ($bug:ident $(if $condition:expr)? => $effect:expr) => {
        #[cfg(feature = "injected-bugs")]
        if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::$bug) $(&& $condition)? {
            $effect;
        }
    };
}

/// Injects a bug as a function of `injected_bugs.rs` that may alter its first argument. Evaluates to that argument
/// without the `injected-bugs` feature.
macro_rules! injected {
    ($function:ident($value:expr $(, $argument:expr)*)) => {{
        let value = $value;
        #[cfg(feature = "injected-bugs")]
        let value = crate::injected_bugs::$function(value $(, $argument)*);
        value
    }};
}

// The core.
pub mod http;
pub mod leases;
pub mod propose;
pub mod raft;
pub mod state_machine;
pub mod storage;

// Running a node.
pub mod auth;
pub mod cli;
pub mod config;
pub mod context;
mod diagnosis;
pub mod memory_budget;
pub mod node;
mod peer_service;
pub mod peers;
mod quota;
mod serving;
mod setup;

// Other ways to read the registry.
mod changes;
mod dns;
pub mod outgoing;
pub mod xds;

// Keeping callers away from instances that are stopping or dead.
mod drain;
pub mod provisional;
pub mod readers;

// For operators.
mod alerting;
mod dashboard;
pub mod history;

#[cfg(feature = "injected-bugs")]
pub mod injected_bugs;
