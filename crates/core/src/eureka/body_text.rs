//! Decodes request bodies in the encoding that they declare. Windows clients send UTF-16 and legacy code pages.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};
use quick_xml::Reader;
use quick_xml::events::Event;

use super::decode::DecodeError;
use super::format::RequestFormat;

/// Maximum number of bytes of an XML declaration to scan for an encoding.
const MAX_DECLARATION_BYTES: usize = 200;

/// Decodes a body and strips its byte order mark (BOM). Encoding precedence follows RFC 7303: the BOM, the
/// `Content-Type` charset, the XML declaration, then UTF-8.
pub(super) fn decode<'b>(
    format: RequestFormat,
    charset: Option<&str>,
    body: &'b [u8],
    limit: usize,
) -> Result<Cow<'b, str>, DecodeError> {
    check_length(body, limit)?;
    let encoding = match charset {
        Some(label) => Encoding::for_label_no_replacement(label.as_bytes()),
        None if format == RequestFormat::Xml => declared_encoding(body),
        None => None,
    };
    match encoding.unwrap_or(UTF_8).decode(body) {
        (text, _, false) => Ok(text),
        (_, encoding, true) if encoding == UTF_8 => from_utf8(body).map(Cow::Borrowed),
        (_, encoding, true) => Err(DecodeError::InvalidEncoding(encoding.name())),
    }
}

/// Decodes a body that must be UTF-8, stripping any BOM.
pub(super) fn utf8(body: &[u8], limit: usize) -> Result<&str, DecodeError> {
    check_length(body, limit)?;
    from_utf8(body)
}

fn check_length(body: &[u8], limit: usize) -> Result<(), DecodeError> {
    if body.len() > limit {
        return Err(DecodeError::TooLong { bytes: body.len(), limit });
    }
    Ok(())
}

fn from_utf8(body: &[u8]) -> Result<&str, DecodeError> {
    let text = std::str::from_utf8(body).map_err(|error| {
        let before = &body[..error.valid_up_to()];
        DecodeError::NotUtf8 { line: 1 + before.iter().filter(|byte| **byte == b'\n').count() }
    })?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

fn declared_encoding(body: &[u8]) -> Option<&'static Encoding> {
    let head = String::from_utf8_lossy(&body[..body.len().min(MAX_DECLARATION_BYTES)]);
    let Ok(Event::Decl(declaration)) = Reader::from_str(&head).read_event() else { return None };
    let label = declaration.encoding()?.ok()?;
    // .NET declares UTF-16 when it serializes XML to a string, regardless of the encoding on the wire.
    Encoding::for_label_no_replacement(label.as_bytes()).map(Encoding::output_encoding)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf8_strips_bom_and_enforces_size_limit() {
        assert_eq!(utf8(b"\xef\xbb\xbfx", 4), Ok("x"));
        assert_eq!(utf8(b"\xff\xff", 4), Err(DecodeError::NotUtf8 { line: 1 }));
        assert_eq!(utf8(b"12345", 4), Err(DecodeError::TooLong { bytes: 5, limit: 4 }));
    }

    const JSON: RequestFormat = RequestFormat::Json;
    const XML: RequestFormat = RequestFormat::Xml;

    fn text<'b>(
        format: RequestFormat,
        charset: Option<&str>,
        body: &'b [u8],
    ) -> Result<Cow<'b, str>, DecodeError> {
        decode(format, charset, body, 1000)
    }

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn decodes_utf16_that_has_a_bom_or_a_charset() {
        for sample in ["{\"a\":\"Köln 𝄞\"}", "<a>Köln</a>"] {
            for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                for charset in [None, Some("utf-16"), Some("UTF-8")] {
                    let with_bom = utf16(&format!("\u{feff}{sample}"), bytes);
                    assert_eq!(text(XML, charset, &with_bom).as_deref(), Ok(sample));
                }
            }
            assert_eq!(text(JSON, Some("utf-16"), &utf16(sample, u16::to_le_bytes)).as_deref(), Ok(sample));
            assert_eq!(text(JSON, Some("UTF-16BE"), &utf16(sample, u16::to_be_bytes)).as_deref(), Ok(sample));
        }
        assert_eq!(text(JSON, Some("utf-16"), b"{\0\0\xd8"), Err(DecodeError::InvalidEncoding("UTF-16LE")));
    }

    #[test]
    fn decodes_code_pages_by_charset_label() {
        let latin = b"<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?><a>K\xf6ln</a>";
        assert!(text(XML, None, latin).unwrap().ends_with("<a>Köln</a>"));
        for (charset, body, expected) in [
            ("ISO-8859-1", &b"K\xf6ln"[..], "Köln"),
            ("latin1", b"K\xf6ln", "Köln"),
            ("windows-1252", b"\x80 5", "€ 5"),
            ("Cp1252", b"\x80 5", "€ 5"),
            ("windows-1250", b"\xbf", "ż"),
            ("Shift_JIS", b"\x93\x8c", "東"),
            ("utf-8", "żó".as_bytes(), "żó"),
            ("no-such", "żó".as_bytes(), "żó"),
        ] {
            for format in [JSON, XML] {
                assert_eq!(text(format, Some(charset), body).as_deref(), Ok(expected), "{charset}");
            }
        }
    }

    #[test]
    fn encoding_precedence_is_bom_then_charset_then_declaration() {
        let declared_encoding = "<?xml version='1.0' encoding = 'windows-1250' ?><a>ż</a>";
        let with_bom = format!("\u{feff}{declared_encoding}");
        assert_eq!(text(XML, Some("latin1"), with_bom.as_bytes()).as_deref(), Ok(declared_encoding));
        assert_eq!(text(XML, Some("utf-8"), declared_encoding.as_bytes()).as_deref(), Ok(declared_encoding));
        assert!(text(XML, None, declared_encoding.as_bytes()).unwrap().ends_with("<a>ĹĽ</a>"));
        assert_eq!(text(JSON, None, declared_encoding.as_bytes()).as_deref(), Ok(declared_encoding));
    }

    #[test]
    fn utf16_declaration_in_ascii_body_is_ignored() {
        let body = "<?xml version=\"1.0\" encoding=\"utf-16\"?><a>ż</a>";
        assert_eq!(text(XML, None, body.as_bytes()).as_deref(), Ok(body));
    }

    #[test]
    fn invalid_utf8_error_reports_line_number() {
        assert_eq!(text(JSON, None, b"{\n\n\"a\":\"K\xf6ln\"}"), Err(DecodeError::NotUtf8 { line: 3 }));
    }
}
