//! The Eureka REST API.

mod cancel;
pub mod handlers;
mod metadata;
pub mod misconfigured;
pub mod read;
mod refusals;
mod register;
mod renew;
mod replication;
mod status;
mod status_page;
