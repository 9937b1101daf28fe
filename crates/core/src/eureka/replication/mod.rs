//! The bodies that Eureka servers exchange: batches of changes, and whole registries.

pub mod applications;
pub mod batch;
pub mod dump;
pub mod outgoing_batch;
