//! The Eureka REST API.

mod cancel;
pub(crate) mod handlers;
mod metadata;
pub(crate) mod misconfigured;
pub(crate) mod read;
mod register;
mod rejection_log;
mod renew;
mod replication;
mod status;
mod status_page;
