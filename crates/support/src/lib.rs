//! Infrastructure shared by the server and the CLI tools. Nothing here depends on registry semantics.
//!
//! - [`input`] parses human-written input.
//! - [`tls`] loads certificates and keys.
//! - [`stream`] intercepts operations on a connection.
//! - [`http_client`] sends requests to other servers.
//! - [`port_check`] checks whether a port accepts connections.
//! - [`runtime`] runs blocking work and provides the wall clock; simulations replace both.
//! - [`ownership`] explains how to give this process a file that it may not use.
//! - [`dir_lock`] locks a directory for exclusive use by one process.
//! - [`metrics`] defines the counters, histograms and gauges served at `/metrics`.
//! - [`trace`] records spans for individual requests.
//! - [`logging`] sets up log output.
//!
//! The Rust items of this crate are internal and may change in any release.

#![warn(unreachable_pub)]

pub mod dir_lock;
pub mod http_client;
pub mod input;
pub mod logging;
pub mod metrics;
pub mod ownership;
pub mod port_check;
pub mod runtime;
pub mod stream;
pub mod tls;
pub mod trace;
