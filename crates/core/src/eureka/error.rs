//! Decoding errors and body size limits.

use super::dirty_time::DirtyTimeOutOfRange;

/// Maximum size of a single-instance body. Also the upper bound for the configurable body size limit.
pub const MAX_DOCUMENT_BYTES: usize = 8 * 1024 * 1024;

/// Maximum nesting depth of JSON objects and arrays, or XML elements.
pub const MAX_DEPTH: usize = 32;

/// A body failed to decode. For requests, this results in a 400 built by [`super::cannot_parse_body`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("body is {bytes} bytes long; the limit is {limit}")]
    TooLong { bytes: usize, limit: usize },
    #[error("body is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("the body is empty; send an instance")]
    Empty,
    #[error("body looks like {found} but is labeled as {label}; correct the Content-Type")]
    Mislabeled { found: &'static str, label: &'static str },
    #[error(
        "line {line} of the body is not UTF-8; send UTF-8, or set the encoding in Content-Type, e.g. \
         charset=windows-1252"
    )]
    NotUtf8 { line: usize },
    #[error("body is not valid {0}, its declared encoding; send UTF-8")]
    InvalidEncoding(&'static str),
    #[error("the body is not well-formed JSON: {0}")]
    Json(String),
    #[error("the body is not well-formed XML: {0}")]
    Xml(String),
    #[error("the body has a document type declaration; remove it")]
    DocumentType,
    #[error("body references a custom XML entity; use the literal text instead")]
    Entity,
    #[error("the root is not an instance; send {expected}")]
    Root { expected: &'static str },
    #[error("field {field:?} is not {expected}")]
    WrongType { field: Box<str>, expected: &'static str },
    #[error(
        "instance has neither an {{\"instance\":…}} wrapper nor a port; configure the client's JSON mapper \
         for Eureka"
    )]
    UnwrappedWithoutPort,
    #[error("{0}")]
    DirtyTime(#[from] DirtyTimeOutOfRange),
    #[error("dataCenterInfo {0}")]
    DataCenter(&'static str),
    #[error("instance has no app field; set it to the application name")]
    MissingApp,
    #[error("invalid replication batch: {0}")]
    Batch(&'static str),
    #[error("response is not a Eureka registry: {0}")]
    Applications(&'static str),
    #[error("response exceeds the limit of {limit} instances")]
    TooManyInstances { limit: usize },
    #[error("list has more than {limit} items; split it into several batches")]
    TooManyItems { limit: usize },
}

impl DecodeError {
    pub(super) fn wrong_type(field: &str, expected: &'static str) -> Self {
        DecodeError::WrongType { field: field.into(), expected }
    }
}
