//! Decodes an instance from a JSON or XML request body, and describes why a body is rejected.

use super::document::InstanceDocument;
use super::format::RequestFormat;
use super::validation::DirtyTimeOutOfRange;
use super::{body_text, json, xml};

/// Decodes a single instance.
///
/// JSON is wrapped in `{"instance":…}`; the wrapper is optional if the instance specifies a port. As in
/// Eureka, trailing data is ignored. XML must have an `instance` root element and no trailing content.
pub fn decode_document(format: RequestFormat, body: &[u8]) -> Result<InstanceDocument, DecodeError> {
    decode_document_with_charset(format, None, body)
}

/// Like [`decode_document`], but honors the `charset` parameter of the `Content-Type` header.
pub fn decode_document_with_charset(
    format: RequestFormat,
    charset: Option<&str>,
    body: &[u8],
) -> Result<InstanceDocument, DecodeError> {
    let text = body_text::decode(format, charset, body, MAX_DOCUMENT_BYTES)?;
    let document = match format {
        RequestFormat::Json => json::value::root(&text).and_then(json::decode::decode),
        RequestFormat::Xml => xml::decode::decode(&text),
    };
    document.map_err(|error| diagnose_empty_or_mislabeled(format, &text).unwrap_or(error))
}

/// Returns a more helpful error if the body is empty or its format does not match the `Content-Type`.
fn diagnose_empty_or_mislabeled(format: RequestFormat, text: &str) -> Option<DecodeError> {
    match (format, text.trim_start().chars().next()) {
        (_, None) => Some(DecodeError::Empty),
        (RequestFormat::Json, Some('<')) => Some(DecodeError::Mislabeled { found: "XML", label: "JSON" }),
        (RequestFormat::Xml, Some('{')) => Some(DecodeError::Mislabeled { found: "JSON", label: "XML" }),
        _ => None,
    }
}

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
    #[error("line {line} is not valid UTF-8; save the file as UTF-8")]
    FileNotUtf8 { line: usize },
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

/// Encodes the body of the 400 response: Eureka's own message plus a `reason` field.
pub fn cannot_parse_body(format: RequestFormat, reason: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(128 + reason.len());
    match format {
        RequestFormat::Json => {
            out.extend_from_slice(br#"{"error": "cannot parse request body", "reason": "#);
            json::encode::scalar(reason, &mut out);
            out.push(b'}');
        }
        RequestFormat::Xml => {
            out.extend_from_slice(b"<error><message>cannot parse request body</message><reason>");
            xml::writer::escape(reason, &mut out);
            out.extend_from_slice(b"</reason></error>");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_empty_and_malformed_bodies() {
        for format in [RequestFormat::Json, RequestFormat::Xml] {
            for body in ["", " ", "\u{feff}", "null", "hello", "{", "<"] {
                assert!(decode_document(format, body.as_bytes()).is_err(), "{format:?} {body:?}");
            }
            assert_eq!(decode_document(format, b"\n "), Err(DecodeError::Empty));
        }
    }

    #[test]
    fn reports_content_type_mismatch() {
        let mislabeled = |found, label| Err(DecodeError::Mislabeled { found, label });
        let (json, xml) = (br#" {"instance":{"app":"A"}}"#, b"\n<instance><app>A</app></instance>");
        assert_eq!(decode_document(RequestFormat::Xml, json), mislabeled("JSON", "XML"));
        assert_eq!(decode_document(RequestFormat::Json, xml), mislabeled("XML", "JSON"));
    }

    #[test]
    fn honors_content_type_charset() {
        for format in [RequestFormat::Json, RequestFormat::Xml] {
            let body: &[u8] = match format {
                RequestFormat::Json => b"{\"instance\":{\"app\":\"K\xf6ln\"}}",
                RequestFormat::Xml => b"<instance><app>K\xf6ln</app></instance>",
            };
            let app =
                |charset| decode_document_with_charset(format, charset, body).map(|document| document.app);
            assert_eq!(app(Some("ISO-8859-1")).as_deref(), Ok("Köln"));
            assert_eq!(app(None), Err(DecodeError::NotUtf8 { line: 1 }));
        }
    }

    #[test]
    fn error_body_includes_escaped_reason() {
        let response = |format| String::from_utf8(cannot_parse_body(format, "no \"<x>\"")).unwrap();
        assert_eq!(
            response(RequestFormat::Json),
            r#"{"error": "cannot parse request body", "reason": "no \"<x>\""}"#
        );
        assert_eq!(
            response(RequestFormat::Xml),
            "<error><message>cannot parse request body</message><reason>no \
             &quot;&lt;x&gt;&quot;</reason></error>"
        );
    }
}
