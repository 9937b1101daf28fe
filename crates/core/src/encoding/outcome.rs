//! Protobuf encoding of command outcomes, which the leader returns to the forwarding node.

use std::sync::Arc;

use super::state::{registration_from_message, registration_to_message};
use super::{DecodeError, message};
use crate::registry::Outcome;

/// Encodes an outcome. A conflict omits the key, which the receiver already knows.
pub fn encode_outcome(outcome: &Outcome) -> message::Outcome {
    use message::outcome::Kind;
    let mut message = message::Outcome::default();
    let kind = match outcome {
        Outcome::Done => Kind::Done,
        Outcome::NotFound => Kind::NotFound,
        Outcome::TooLarge => Kind::TooLarge,
        Outcome::TooManyOverrides => Kind::TooManyOverrides,
        Outcome::Conflict(stored) => {
            message.conflict = stored.as_ref().map(|stored| registration_to_message("", "", stored));
            Kind::Conflict
        }
        Outcome::Expired(count) => {
            message.expired = *count;
            Kind::Expired
        }
    };
    message.kind = kind as i32;
    message
}

pub fn decode_outcome(message: message::Outcome) -> Result<Outcome, DecodeError> {
    use message::outcome::Kind;
    let value = message.kind;
    match Kind::try_from(value) {
        Ok(Kind::Done) => Ok(Outcome::Done),
        Ok(Kind::NotFound) => Ok(Outcome::NotFound),
        Ok(Kind::TooLarge) => Ok(Outcome::TooLarge),
        Ok(Kind::TooManyOverrides) => Ok(Outcome::TooManyOverrides),
        Ok(Kind::Expired) => Ok(Outcome::Expired(message.expired)),
        Ok(Kind::Conflict) => {
            let stored = message.conflict.map(registration_from_message).transpose()?;
            Ok(Outcome::Conflict(stored.map(Arc::new)))
        }
        Ok(Kind::None) | Err(_) => Err(DecodeError::UnknownConstant { what: "outcome", value }),
    }
}
