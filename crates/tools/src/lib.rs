//! The subcommands that need no node in their process.
//!
//! - [`cli`] has a file for each of them, and what all subcommands need to speak to nodes.
//! - [`import`] copies the registry of running Eureka servers into a cluster.
//! - [`bench`] measures a running server or cluster under load.
//! - [`spring`] loads Spring Boot configuration files, and [`translate`] turns a Eureka server's into a node's.

pub mod bench;
pub mod cli;
pub mod import;
#[cfg(test)]
#[path = "../../support/src/tls/samples.rs"]
#[allow(dead_code, reason = "other tests need more of it")]
mod samples;
pub mod spring;
pub mod translate;

use rs_registry_core::{eureka, registry};
use rs_registry_support::{dir_lock, http_client, input, logging, runtime};
