//! The client half of the CLI: the subcommands that do not run a node in their own process.
//!
//! - [`cli`] has one module per subcommand, plus the shared client code.
//! - [`import`] copies the registry of running Eureka servers into a cluster.
//! - [`mod@bench`] load tests a running server or cluster.
//! - `spring` loads Spring Boot configuration files, and `translate` converts a Eureka server's
//!   configuration to a node's.
//!
//! The Rust items of this crate are internal and may change in any release.

#![warn(unreachable_pub)]

mod auth_failure;
pub mod bench;
pub mod cli;
pub mod import;
mod spring;
mod translate;
