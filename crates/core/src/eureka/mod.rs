//! Eureka's wire formats: decodes bytes into types and encodes types into bytes, with all of Eureka's quirks.
//! Every function is pure: no I/O, no clock, no task runtime, no web framework.
//!
//! * Request headers: [`response_format`] chooses the format of the answer, [`request_format`] recognizes that of the
//!   request's body.
//! * Request bodies: [`decode_document`] reads one instance as its client sent it (a [`Document`]).
//!   [`Document::into_registration`] checks it in the order and with the texts of a Eureka server.
//!   [`decode_batch`] reads the changes that another server replicates.
//! * Answers: a page of applications is an [`applications_header`], [`application_fragment`]s with an
//!   [`applications_separator`] between them, and an [`applications_trailer`]. [`application_document`],
//!   [`instance_document`] and [`encode_batch_response`] write a whole body.
//! * Requests to other servers: [`OutgoingBatch`] collects changes to replicate; [`decode_batch_response`] and
//!   [`decode_applications`] read the answers. [`decode_dump`] reads one that was saved to a file.
//!
//! `json/` and `xml/` have the two syntaxes, and `peers/` the bodies that only servers exchange. The files here are
//! common to all three.
//!
//! Every body is untrusted: its length and depth are limited, work is linear in its length, nothing recurses on its
//! content, and document types and custom entities are refused.

mod body_text;
mod decode;
mod dirty_time;
mod document;
mod envelope;
mod error;
mod error_body;
mod format;
mod instance_rules;
mod json;
mod negotiate;
pub mod option_names;
mod replication;
mod status_counts;
#[cfg(test)]
mod tests;
mod vocabulary;
mod xml;

#[cfg(test)]
pub use tests::{arbitrary, samples};

pub use decode::{decode_document, decode_document_in};
pub use dirty_time::{DirtyTimeOutOfRange, check_dirty_time};
pub use document::{DeclaredDataCenter, Document};
pub use envelope::{
    application_document, application_fragment, applications_header, applications_separator,
    applications_trailer, instance_document, instance_fragment,
};
pub use error::{DecodeError, MAX_DEPTH, MAX_DOCUMENT_BYTES};
pub use error_body::cannot_parse_body;
pub use format::{RequestFormat, WireFormat};
pub use instance_rules::{
    Accepted, MAX_DURATION_SECS, MAX_RENEWAL_INTERVAL_SECS, MAX_VIP_NAMES, Refusal, stored_size,
};
pub use negotiate::{
    NotAcceptable, UnsupportedMediaType, accepts_gzip, charset, request_format, response_format,
};
pub use replication::applications::{
    ListedInstance, MAX_APPLICATIONS_BYTES, MAX_LISTED_INSTANCES, UnreadableInstance, decode_applications,
    printable_name,
};
pub use replication::batch::{
    BatchAction, BatchItem, ItemAnswer, MAX_BATCH_BYTES, MAX_BATCH_ITEMS, StatusWord, decode_batch,
    encode_batch_response,
};
pub use replication::dump::decode_dump;
pub use replication::outgoing_batch::{
    ItemResponse, MAX_OUTGOING_BYTES, MAX_OUTGOING_ITEMS, OutgoingBatch, OutgoingItem, decode_batch_response,
    encode_batch,
};
pub use status_counts::{InvalidHashcode, StatusCounts};
pub use xml::names::{
    MAX_ELEMENT_NAME_CHARS, MetadataNameTooLong, check_metadata_names, encode as element_name,
};

pub use crate::registry::MAX_INSTANCE_BYTES;
