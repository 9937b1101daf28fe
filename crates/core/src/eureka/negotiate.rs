//! HTTP content negotiation. Callers pass raw header values, joining repeated headers with commas.

use super::format::{RequestFormat, WireFormat};

/// The client accepts neither JSON nor XML. The server responds with 406 and does not apply a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("accept application/json or application/xml")]
pub struct NotAcceptable;

/// The request body is neither JSON nor XML. The server responds with 415.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unsupported Content-Type; send JSON as application/json, or an XML instance as application/xml")]
pub struct UnsupportedMediaType;

/// Selects the response format from the `Accept` and `X-Eureka-Accept` headers.
///
/// As in Eureka, the request is rejected if no media range matches JSON or XML. Otherwise the format is JSON
/// if `Accept` contains `json`, and XML if not. Clients that omit `Accept` rely on getting XML.
pub fn response_format(
    accept: Option<&str>,
    eureka_accept: Option<&str>,
) -> Result<WireFormat, NotAcceptable> {
    let accept = accept.unwrap_or_default();
    if !accepts_json_or_xml(accept) {
        return Err(NotAcceptable);
    }
    let full = if contains_ignore_case(accept, "json") { WireFormat::Json } else { WireFormat::Xml };
    // The Java client mistakenly sends `[compact]`, for which Eureka returns the full format.
    let compact = eureka_accept.is_some_and(|value| value.eq_ignore_ascii_case("compact"));
    Ok(if compact { full.compact() } else { full })
}

/// Determines the request body format from `Content-Type`. A missing header is an error.
pub fn request_format(content_type: Option<&str>) -> Result<RequestFormat, UnsupportedMediaType> {
    let (kind, subtype) = content_type.and_then(media_type).ok_or(UnsupportedMediaType)?;
    if subtype.eq_ignore_ascii_case("json") {
        return Ok(RequestFormat::Json);
    }
    let application = kind.eq_ignore_ascii_case("application");
    let any = subtype == "*" && (application || kind == "*");
    if any || (application && subtype.eq_ignore_ascii_case("xml")) {
        return Ok(RequestFormat::Xml);
    }
    Err(UnsupportedMediaType)
}

/// Extracts the `charset` parameter from a `Content-Type` value.
pub fn charset(content_type: &str) -> Option<&str> {
    let parameters = content_type.split(';').skip(1).filter_map(|parameter| parameter.split_once('='));
    let mut charsets = parameters.filter(|(name, _)| name.trim().eq_ignore_ascii_case("charset"));
    charsets.next().map(|(_, value)| value.trim().trim_matches(['"', '\'']))
}

/// Whether `Accept-Encoding` contains `gzip`. As in Eureka, the q-value is ignored.
pub fn accepts_gzip(accept_encoding: Option<&str>) -> bool {
    accept_encoding.is_some_and(|value| contains_ignore_case(value, "gzip"))
}

/// Case-insensitive substring search, since media types and content codings are case-insensitive.
fn contains_ignore_case(value: &str, word: &str) -> bool {
    let mut words = value.as_bytes().windows(word.len());
    value.contains(word) || words.any(|other| other.eq_ignore_ascii_case(word.as_bytes()))
}

fn accepts_json_or_xml(accept: &str) -> bool {
    let mut ranges = accept.split(',').map(str::trim).filter(|range| !range.is_empty()).peekable();
    ranges.peek().is_none() || ranges.any(range_matches_json_or_xml)
}

fn range_matches_json_or_xml(range: &str) -> bool {
    // Java's HttpURLConnection sends a lone `*` for any type.
    let Some((kind, subtype)) = media_type(range) else { return without_parameters(range) == "*" };
    if kind == "*" {
        return subtype == "*";
    }
    kind.eq_ignore_ascii_case("application")
        && ["*", "json", "xml"].iter().any(|known| subtype.eq_ignore_ascii_case(known))
}

fn media_type(value: &str) -> Option<(&str, &str)> {
    let (kind, subtype) = without_parameters(value).split_once('/')?;
    Some((kind.trim(), subtype.trim()))
}

fn without_parameters(value: &str) -> &str {
    value.split(';').next().unwrap_or_default().trim()
}

pub const HOLD: &str = "hold-";
pub const ONLY: &str = "only-";
pub const LANE: &str = "lane-";
pub const ELSE: &str = "else-";
pub const WITH_LANES: &str = "with-lanes";

/// Whether a path segment is a base URL option, which clients insert between the prefix and the resource.
pub fn is_option(segment: &str) -> bool {
    [HOLD, ONLY, LANE, ELSE].iter().any(|prefix| segment.starts_with(prefix)) || is_with_lanes(segment)
}

/// Matches `with-lanes`, with or without `;matrix=parameters`.
fn is_with_lanes(segment: &str) -> bool {
    segment.split(';').next() == Some(WITH_LANES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_json_iff_accept_contains_json() {
        for accept in [
            "application/json",
            "application/json, application/*+json",
            "application/xml, application/json;q=0.5",
            "text/html, application/json",
            "application/json;charset=UTF-8",
            "APPLICATION/JSON",
            "Application/Xml, Application/Json",
        ] {
            assert_eq!(response_format(Some(accept), None), Ok(WireFormat::Json), "{accept}");
        }
        for accept in [
            "",
            " , ",
            "*/*",
            "application/*",
            "application/xml",
            "*; q=.2",
            "text/html, image/gif, image/jpeg, */*; q=0.2",
            "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,*/*;q=0.8",
        ] {
            assert_eq!(response_format(Some(accept), None), Ok(WireFormat::Xml), "{accept}");
        }
        assert_eq!(response_format(None, None), Ok(WireFormat::Xml));
    }

    #[test]
    fn rejects_accept_without_json_or_xml() {
        for accept in
            ["text/html", "text/json", "application/vnd.x+json", "image/png", "text/*", "text/plain", "json"]
        {
            assert_eq!(response_format(Some(accept), Some("compact")), Err(NotAcceptable), "{accept}");
        }
    }

    #[test]
    fn compact_header_matches_exactly_ignoring_case() {
        let json = |value| response_format(Some("application/json"), Some(value));
        for value in ["compact", "COMPACT", "Compact"] {
            assert_eq!(json(value), Ok(WireFormat::CompactJson), "{value}");
        }
        for value in ["[compact]", "full", "", "compact,full"] {
            assert_eq!(json(value), Ok(WireFormat::Json), "{value}");
        }
        assert_eq!(response_format(None, Some("compact")), Ok(WireFormat::CompactXml));
    }

    #[test]
    fn content_type_must_be_json_or_xml() {
        for json in
            ["application/json", "APPLICATION/JSON", "application/json;charset=UTF-8", "text/json; a=b"]
        {
            assert_eq!(request_format(Some(json)), Ok(RequestFormat::Json), "{json}");
        }
        for xml in ["application/xml", "Application/XML ; charset=utf-8", "*/*", "application/*"] {
            assert_eq!(request_format(Some(xml)), Ok(RequestFormat::Xml), "{xml}");
        }
        for other in [
            "text/plain",
            "text/xml",
            "application/x-www-form-urlencoded",
            "application/vnd.x+json",
            "garbage",
            "",
        ] {
            assert_eq!(request_format(Some(other)), Err(UnsupportedMediaType), "{other}");
        }
        assert_eq!(request_format(None), Err(UnsupportedMediaType));
    }

    #[test]
    fn parses_charset_parameter_variants() {
        for (content_type, expected) in [
            ("application/xml;charset=ISO-8859-1", Some("ISO-8859-1")),
            ("application/xml; a=b; Charset = \"utf-16\"", Some("utf-16")),
            ("application/xml; charset='latin1'; charset=x", Some("latin1")),
            ("application/xml; charset", None),
            ("application/xml", None),
            ("charset=x", None),
        ] {
            assert_eq!(charset(content_type), expected, "{content_type}");
        }
    }

    #[test]
    fn gzip_matches_case_insensitively() {
        for (value, expected) in [("gzip", true), ("deflate, gzip;q=0", true), ("GZIP", true), ("br", false)]
        {
            assert_eq!(accepts_gzip(Some(value)), expected, "{value}");
        }
        assert!(!accepts_gzip(None));
    }
}
