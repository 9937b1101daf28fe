//! The error response for a request body that fails to parse.

use super::format::RequestFormat;
use super::{json, xml};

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
