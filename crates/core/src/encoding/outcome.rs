//! Protobuf encoding of command outcomes, which the leader returns to the forwarding node.

use std::sync::Arc;

use super::state::{registration_from_message, registration_to_message};
use super::{DecodeError, message};
use crate::registry::CommandOutcome;

/// Encodes an outcome. A conflict omits the key, which the receiver already knows.
pub fn encode_outcome(outcome: &CommandOutcome) -> message::Outcome {
    use message::outcome::Kind;
    let mut message = message::Outcome::default();
    let kind = match outcome {
        CommandOutcome::Done => Kind::Done,
        CommandOutcome::NotFound => Kind::NotFound,
        CommandOutcome::TooLarge => Kind::TooLarge,
        CommandOutcome::TooManyOverrides => Kind::TooManyOverrides,
        CommandOutcome::Conflict(stored) => {
            message.conflict = stored.as_ref().map(|stored| registration_to_message("", "", stored));
            Kind::Conflict
        }
        CommandOutcome::Expired(count) => {
            message.expired = *count;
            Kind::Expired
        }
    };
    message.kind = kind as i32;
    message
}

pub fn decode_outcome(message: message::Outcome) -> Result<CommandOutcome, DecodeError> {
    use message::outcome::Kind;
    let value = message.kind;
    match Kind::try_from(value) {
        Ok(Kind::Done) => Ok(CommandOutcome::Done),
        Ok(Kind::NotFound) => Ok(CommandOutcome::NotFound),
        Ok(Kind::TooLarge) => Ok(CommandOutcome::TooLarge),
        Ok(Kind::TooManyOverrides) => Ok(CommandOutcome::TooManyOverrides),
        Ok(Kind::Expired) => Ok(CommandOutcome::Expired(message.expired)),
        Ok(Kind::Conflict) => {
            let stored = message.conflict.map(registration_from_message).transpose()?;
            Ok(CommandOutcome::Conflict(stored.map(Arc::new)))
        }
        Ok(Kind::None) | Err(_) => Err(DecodeError::UnknownEnumValue { what: "outcome", value }),
    }
}
