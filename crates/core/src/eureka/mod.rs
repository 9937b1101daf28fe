//! Codecs for Eureka's wire formats, including their quirks. All functions are pure: this module uses no I/O,
//! clock, async runtime or web framework.
//!
//! * Content negotiation: [`response_format`] selects the response format, and [`request_format`] identifies
//!   the format of the request body.
//! * Request bodies: [`decode_document`] decodes an instance into a [`InstanceDocument`], which
//!   [`InstanceDocument::into_registration`] validates with Eureka's rules and error messages.
//!   [`decode_batch`] decodes a replication batch from another server.
//! * Responses: a page of applications consists of an [`applications_header`], [`application_fragment`]s
//!   joined by [`applications_separator`], and an [`applications_trailer`]. [`application_document`],
//!   [`instance_document`] and [`encode_batch_response`] each encode a complete body.
//! * Prometheus: [`prometheus_target`] encodes an instance with the labels of `eureka_sd_configs`.
//! * Outgoing requests: [`OutgoingBatch`] accumulates changes to replicate; [`decode_batch_response`] and
//!   [`decode_applications`] decode the responses. [`decode_dump`] decodes a response saved to a file.
//!
//! `json/` and `xml/` implement the two syntaxes, and `replication/` the server-to-server payloads. The
//! top-level files are shared by all three.
//!
//! All input is untrusted: size and depth are bounded, decoding takes linear time and never recurses, and
//! DTDs and custom entities are rejected.

mod body_text;
mod decode;
mod document;
mod envelope;
mod format;
mod json;
pub mod negotiate;
mod prometheus;
mod replication;
mod status_counts;
#[cfg(test)]
mod tests;
mod validation;
mod xml;

pub use decode::{
    DecodeError, MAX_DEPTH, MAX_DOCUMENT_BYTES, cannot_parse_body, decode_document,
    decode_document_with_charset,
};
pub use document::{DeclaredDataCenter, InstanceDocument};
pub use envelope::{
    ApplicationLayout, PartPosition, TextSink, application_document, application_fragment, application_part,
    application_wrapper, applications_header, applications_separator, applications_trailer,
    instance_document, instance_fragment,
};
pub use format::{RequestFormat, WireFormat};
pub use negotiate::{
    NotAcceptable, UnsupportedMediaType, accepts_gzip, charset, request_format, response_format,
};
pub use prometheus::prometheus_target;
pub use replication::applications::{
    InvalidInstance, ListedInstance, MAX_APPLICATIONS_BYTES, MAX_LISTED_INSTANCES, decode_applications,
    decode_listed_instance, printable_name,
};
pub use replication::batch::{
    BatchAction, BatchItem, BatchItemResult, BatchStatus, MAX_BATCH_BYTES, MAX_BATCH_ITEMS, decode_batch,
    encode_batch_response,
};
pub use replication::dump::decode_dump;
pub use replication::outgoing_batch::{
    ItemResponse, MAX_OUTGOING_BYTES, MAX_OUTGOING_ITEMS, OutgoingBatch, OutgoingItem, decode_batch_response,
    encode_batch,
};
pub use status_counts::{InvalidHashcode, StatusCounts};
#[cfg(test)]
pub use tests::{arbitrary, samples};
pub use validation::{
    DirtyTimeOutOfRange, InvalidRegistration, MAX_DURATION_SECS, MAX_RENEWAL_INTERVAL_SECS, MAX_VIP_NAMES,
    ValidatedInstance, check_dirty_time, stored_size,
};
pub use xml::names::{MAX_ELEMENT_NAME_CHARS, MetadataNameTooLong, check_metadata_names};

pub use crate::registry::MAX_INSTANCE_BYTES;
