//! Server-to-server payloads: replication batches and full registries.

pub mod applications;
pub mod batch;
pub mod dump;
pub mod outgoing_batch;
