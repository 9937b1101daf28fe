//! ETags and the log index header, which identify the version that a client has.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::http::request::joined;

/// The node's applied log index when it built the response.
pub const INDEX: HeaderName = HeaderName::from_static("x-registry-index");

pub fn is_known(headers: &HeaderMap, tag: &HeaderValue) -> bool {
    let Some(known) = joined(headers, &header::IF_NONE_MATCH) else {
        return false;
    };
    known.split(',').map(str::trim).any(|known| known == "*" || known.as_bytes() == tag.as_bytes())
}

/// Returns the highest log index among the ETags in a header.
pub fn tagged_index(headers: &HeaderMap, name: &HeaderName) -> Option<u64> {
    let tags = joined(headers, name)?;
    let index = |tag: &str| tag.trim().strip_prefix("W/\"")?.split_once('-')?.0.parse().ok();
    tags.split(',').filter_map(index).max()
}
