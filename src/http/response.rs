//! Response builders, and the ETag and log index headers that identify a client's version. Eureka clients
//! parse any write response body as a document, so those bodies are empty, except for the message of a 400.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use futures_util::stream;
use http_body::{Frame, SizeHint};
use rs_registry_api::ErrorResponse;
use rs_registry_core::view::{Page, PageChunks};
use serde::Serialize;

use crate::http::rejection::with_reason;
use crate::http::request::joined_header;
use crate::http::unsent_pages::PagePermit;

const CHALLENGE: HeaderValue = HeaderValue::from_static("Basic realm=\"rs-registry\", charset=\"UTF-8\"");

pub(crate) type HttpResponse = Response<Body>;

/// Response extension: how long a long poll waited. This time is excluded from the latency metrics.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LongPollDuration(pub Duration);

pub(crate) fn empty(status: StatusCode) -> HttpResponse {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Omits `Content-Length`, which on a 304 would have to match the full document.
pub(crate) fn not_modified() -> HttpResponse {
    let mut response = Response::new(Body::from_stream(stream::empty::<Result<Bytes, Infallible>>()));
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    response
}

pub(crate) fn text(status: StatusCode, media_type: &'static str, text: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(Body::from(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

/// Rounds `wait` up to whole seconds, with a minimum of one.
pub(crate) fn retry_after(status: StatusCode, wait: Duration) -> HttpResponse {
    let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    with_header(empty(status), header::RETRY_AFTER, HeaderValue::from(seconds.max(1)))
}

pub(crate) fn json(status: StatusCode, value: &impl Serialize) -> HttpResponse {
    match serde_json::to_vec(value) {
        Ok(json) => text(status, "application/json", json),
        Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

pub(crate) fn json_error(status: StatusCode, error: impl ToString) -> HttpResponse {
    let body = ErrorResponse { error: error.to_string() };
    with_reason(json(status, &body), &body.error)
}

/// `location` must be relative to the request path, because a proxy may have added a prefix.
pub(crate) fn redirect(location: &str) -> HttpResponse {
    let location = HeaderValue::try_from(location).unwrap_or(HeaderValue::from_static("./"));
    with_header(empty(StatusCode::FOUND), header::LOCATION, location)
}

/// A 401 with a Basic challenge. Browsers also get `page`, which they show if the user cancels the prompt.
pub(crate) fn unauthorized(headers: &HeaderMap, page: &'static str) -> HttpResponse {
    let accept = headers.get(header::ACCEPT).map(HeaderValue::as_bytes).unwrap_or_default();
    let response = if accept.starts_with(b"text/html") {
        text(StatusCode::UNAUTHORIZED, "text/html; charset=utf-8", page)
    } else {
        empty(StatusCode::UNAUTHORIZED)
    };
    with_header(response, header::WWW_AUTHENTICATE, CHALLENGE)
}

/// A response whose parts must reach the client as they are produced. Every streaming route uses this.
pub(crate) fn streaming(media_type: &'static str, body: Body) -> HttpResponse {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // nginx buffers responses by default.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

pub(crate) fn with_header(mut response: HttpResponse, name: HeaderName, value: HeaderValue) -> HttpResponse {
    response.headers_mut().insert(name, value);
    response
}

pub(crate) fn page(page: Page, permit: Option<PagePermit>) -> HttpResponse {
    let media_type = page.media_type();
    let gzip = page.gzip();
    let remaining = page.len() as u64;
    let is_streamed = page.is_streamed();
    let body = PageBody { chunks: page.into_iter(), remaining, is_streamed, must_yield: false, permit };
    let mut response = Response::new(Body::new(body));
    let headers = response.headers_mut();
    if is_streamed {
        headers.insert(header::CONTENT_LENGTH, remaining.into());
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    if gzip {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// Sends a page's chunks without copying them.
struct PageBody {
    chunks: PageChunks,
    remaining: u64,
    /// See [`Page::is_streamed`]. Such a body yields after each chunk, so that it cannot delay heartbeats.
    is_streamed: bool,
    must_yield: bool,
    permit: Option<PagePermit>,
}

/// The server takes chunks before it has sent them, and sends them in order. The last one therefore carries the permit.
struct LastChunk {
    bytes: Bytes,
    _permit: PagePermit,
}

impl AsRef<[u8]> for LastChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl http_body::Body for PageBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if std::mem::take(&mut self.must_yield) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.must_yield = self.is_streamed;
        let Some(mut chunk) = self.chunks.next() else { return Poll::Ready(None) };
        self.remaining -= chunk.len() as u64;
        if self.remaining == 0
            && let Some(permit) = self.permit.take()
        {
            chunk = Bytes::from_owner(LastChunk { bytes: chunk, _permit: permit });
        }
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == 0
    }

    fn size_hint(&self) -> SizeHint {
        // A body of an exact size is read many chunks ahead.
        if self.is_streamed { SizeHint::default() } else { SizeHint::with_exact(self.remaining) }
    }
}

/// The node's applied log index when it built the response.
pub(crate) const INDEX_HEADER: HeaderName = HeaderName::from_static("x-registry-index");
/// The number of uncommitted changes that a response may reflect. Absent if there are none.
pub(crate) const PROVISIONAL_HEADER: HeaderName = HeaderName::from_static("x-registry-provisional");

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
