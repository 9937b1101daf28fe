//! Conversions between registry types and the protobuf messages used on disk and between nodes.
//!
//! The messages are generated from `proto/`. Decoding validates names, statuses and all other values, so
//! corrupt input yields a [`DecodeError`] instead of reaching the registry.

mod churn;
mod command;
pub mod message;
mod outcome;
mod peer_progress;
mod self_preservation;
mod state;
#[cfg(test)]
mod tests;

pub use churn::{decode_churn, decode_legacy_alert, encode_churn, encode_legacy_alert};
pub use command::{EncodedBatch, EncodedCommands, decode_cluster_ids, encode_cluster_ids};
pub use outcome::{decode_outcome, encode_outcome};
pub use peer_progress::{decode_peer_progress, encode_peer_progress};
pub use self_preservation::{decode_self_preservation, encode_self_preservation};
pub use state::{
    KeyDecoder, decode_delta_entry, decode_lease, decode_operator_override, decode_registration,
    encode_delta_entry, encode_lease, encode_operator_override, encode_registration, encode_removal,
};

pub use crate::registry::DecodeError;
use crate::registry::{AppName, InstanceId, InstanceKey};

fn parse_key(app: &str, id: &str) -> Result<InstanceKey, DecodeError> {
    Ok(InstanceKey::new(AppName::parse(app)?, InstanceId::parse(id)?))
}
