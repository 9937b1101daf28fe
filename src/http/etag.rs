//! ETags and the log index header, which identify the version that a client has.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::http::request::joined_header;

/// The node's applied log index when it built the response.
pub(crate) const INDEX_HEADER: HeaderName = HeaderName::from_static("x-registry-index");

pub(crate) fn matches_if_none_match(headers: &HeaderMap, tag: &HeaderValue) -> bool {
    let Some(candidate) = joined_header(headers, &header::IF_NONE_MATCH) else {
        return false;
    };
    candidate
        .split(',')
        .map(str::trim)
        .any(|candidate| candidate == "*" || candidate.as_bytes() == tag.as_bytes())
}

/// Returns the highest log index among the ETags in a header.
pub(crate) fn etag_index(headers: &HeaderMap, name: &HeaderName) -> Option<u64> {
    let tags = joined_header(headers, name)?;
    let index = |tag: &str| tag.trim().strip_prefix("W/\"")?.split_once('-')?.0.parse().ok();
    tags.split(',').filter_map(index).max()
}
