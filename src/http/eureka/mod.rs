//! The Eureka REST API.

mod cancel;
pub mod handlers;
mod metadata;
pub mod misconfigured;
pub mod read;
mod register;
mod rejection_log;
mod renew;
mod replication;
mod status;
mod status_page;
