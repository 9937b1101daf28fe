//! The error for protobuf messages that fail to decode or validate.
use super::name::NameError;
use crate::cluster::FormatError;

/// A stored or received protobuf message is invalid.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("malformed protobuf message: {0}")]
    Malformed(#[from] prost::DecodeError),
    #[error("message is missing {0}")]
    Missing(&'static str),
    #[error("message has an unknown {what} ({value})")]
    UnknownEnumValue { what: &'static str, value: i32 },
    #[error("message has a name that is not valid UTF-8: {0}")]
    InvalidUtf8(#[from] std::str::Utf8Error),
    #[error("message has an invalid name: {0}")]
    Name(#[from] NameError),
    #[error("the log has a gap: {next} does not follow {before}")]
    Gap { before: String, next: String },
    #[error(transparent)]
    Format(#[from] FormatError),
}
