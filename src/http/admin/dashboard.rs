//! Serves the dashboard's static assets, with headers that block third-party content and scripts.

use std::sync::LazyLock;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use rs_registry_core::eureka::accepts_gzip;

use crate::dashboard::{Asset, script_in_page};
use crate::http::answer::{Answer, not_modified, text, with};
use crate::http::request::joined;
use crate::http::tag::is_known;

/// Also enforces Trusted Types, so that scripts cannot inject strings as HTML.
static CONTENT_SECURITY_POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let policy = format!(
        "default-src 'none'; script-src 'self' '{}'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        script_in_page()
    );
    HeaderValue::from_str(&policy).expect("the policy is a valid header value")
});

pub fn answer(asset: &'static Asset, headers: &HeaderMap) -> Answer {
    let is_packed = accepts_gzip(joined(headers, &header::ACCEPT_ENCODING).as_deref());
    let form = if is_packed { "-gzip" } else { "" };
    let tag = HeaderValue::try_from(format!("\"{}{form}\"", asset.tag())).ok();
    let answer = match &tag {
        Some(tag) if is_known(headers, tag) => not_modified(),
        _ if is_packed => {
            let packed = text(StatusCode::OK, asset.media_type, asset.packed());
            with(packed, header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))
        }
        _ => text(StatusCode::OK, asset.media_type, asset.text),
    };
    let protections = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY.clone()),
        (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (header::VARY, HeaderValue::from_static("Accept-Encoding")),
        (HeaderName::from_static("cross-origin-opener-policy"), HeaderValue::from_static("same-origin")),
    ];
    let tagged = tag.into_iter().map(|tag| (header::ETAG, tag));
    protections
        .into_iter()
        .chain(tagged)
        .fold(data(answer), |answer, (name, value)| with(answer, name, value))
}

/// Stops browsers from sniffing a response as HTML.
pub fn data(answer: Answer) -> Answer {
    with(answer, header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"))
}
