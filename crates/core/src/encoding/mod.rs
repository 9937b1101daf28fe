//! Conversions between registry types and the protobuf messages used on disk and between nodes.
//!
//! The messages are generated from `proto/`. Decoding validates names, statuses and all other values, so
//! corrupt input yields a [`DecodeError`] instead of reaching the registry.

mod command;
pub mod message;
mod outcome;
mod peer_progress;
mod self_preservation;
mod state;
#[cfg(test)]
mod tests;
mod trace_context;
mod turnover;

pub use command::{EncodedBatch, EncodedCommands, decode_cluster_ids, encode_cluster_ids};
pub use outcome::{decode_outcome, encode_outcome};
pub use peer_progress::{decode_peer_progress, encode_peer_progress};
pub use self_preservation::{decode_self_preservation, encode_self_preservation};
pub use state::{
    StoredKeys, decode_delta_entry, decode_kept_override, decode_lease, decode_registration,
    encode_delta_entry, encode_kept_override, encode_lease, encode_registration, encode_removal,
};
pub use trace_context::TraceContext;
pub use turnover::{decode_known_trouble, decode_turnover, encode_known_trouble, encode_turnover};

pub use crate::registry::DecodeError;
use crate::registry::{AppName, InstanceId, Key};

fn key(app: &str, id: &str) -> Result<Key, DecodeError> {
    Ok(Key::new(AppName::parse(app)?, InstanceId::parse(id)?))
}
