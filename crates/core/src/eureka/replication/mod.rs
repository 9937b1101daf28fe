//! Server-to-server payloads: replication batches and full registries.

pub(crate) mod applications;
pub(crate) mod batch;
pub(crate) mod dump;
pub(crate) mod outgoing_batch;
