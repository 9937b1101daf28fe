//! The handlers of the Eureka REST API.

pub(crate) mod client_read;
mod delta;
mod extract;
pub(crate) mod fetch;
pub(crate) mod instance;
pub(crate) mod read;
pub(crate) mod register;
pub(crate) mod rejection_log;
pub(crate) mod replication;
pub(crate) mod reregistrations;
pub(crate) mod start_burst;
