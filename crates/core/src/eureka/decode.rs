//! Decodes an instance from a JSON or XML request body.

use super::document::InstanceDocument;
use super::error::{DecodeError, MAX_DOCUMENT_BYTES};
use super::format::RequestFormat;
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
}
