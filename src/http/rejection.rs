//! Logs at debug level why a request was rejected.
//!
//! The code that rejects a request attaches the reason with [`with_reason`], and the middleware logs it with
//! the client's address and the path. Neither allocates while the level is disabled. A reason must not quote
//! headers or the body, and the query string is omitted, because all of them can contain secrets.

use std::fmt::Display;
use std::net::SocketAddr;

use axum::http::{Method, Response};
use tracing::Level;

/// Longer paths are truncated.
const MAX_PATH_CHARS: usize = 512;

/// Response extension.
#[derive(Clone)]
struct RejectionReason(String);

fn is_enabled() -> bool {
    tracing::enabled!(Level::DEBUG)
}

pub(crate) fn with_reason<B>(mut response: Response<B>, reason: impl Display) -> Response<B> {
    if is_enabled() {
        response.extensions_mut().insert(RejectionReason(reason.to_string()));
    }
    response
}

/// Logs why an xDS stream, or a connection for one, was rejected.
pub(crate) fn log_stream_rejection(from: SocketAddr, reason: impl Display) {
    tracing::debug!(%from, error = reason.to_string(), "xDS stream rejected");
}

/// Logs a response that has a reason. Others, such as a failed health check or a 404 for an unknown
/// instance, are the result of the request rather than a rejection.
pub(crate) fn log_if_rejected<B>(response: &Response<B>, method: &Method, path: &str, from: SocketAddr) {
    if let Some(RejectionReason(reason)) = response.extensions().get() {
        let path: String = path.chars().take(MAX_PATH_CHARS).collect();
        tracing::debug!(
            %from,
            method = method.as_str(),
            path,
            status = response.status().as_u16(),
            error = reason.as_str(),
            "request rejected"
        );
    }
}
