//! `GET /api/watch`: instance changes as server-sent events or as a long poll.
//!
//! A watcher that cannot resume from its position gets a `reset` and a full snapshot instead of an error, so
//! there is no error path for clients to forget.

mod candidates;
mod frames;
mod poll;
mod poll_body;
mod progress;
mod request;
pub(crate) mod snapshot;
mod snapshot_body;
mod stream;

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
pub(crate) use candidates::candidates;
pub(crate) use progress::WatchProgress;
use request::WatchRequest;

use crate::changes::{FeedPosition, QualifiedPosition};
use crate::http::request::{SingleRequestSlot, joined_header};
use crate::http::response::{HttpResponse, empty, text, with_header};
use crate::http::state::AppState;
use crate::serving::ClientKind;

/// Disables response buffering in nginx.
const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

pub(crate) async fn handle(state: &Arc<AppState>, head: &Parts) -> HttpResponse {
    let request = match WatchRequest::parse(head, state.state_machine.cluster_tag()) {
        Ok(request) => request,
        Err(message) => return text(StatusCode::BAD_REQUEST, "text/plain", message + "\n"),
    };
    let accept = joined_header(&head.headers, &header::ACCEPT).unwrap_or_default().to_ascii_lowercase();
    let is_stream = accept.contains("text/event-stream");
    let is_single_request = head.extensions.get::<SingleRequestSlot>().is_some();
    let can_start = !state.serving.is_stopping()
        && state.serving.current().serves(ClientKind::Polling)
        && !is_single_request;
    match (is_stream, can_start) {
        (true, true) => events(stream::events(state, request)),
        // EventSource gives up after an error status, but reconnects when a stream ends.
        (true, false) => {
            events(frames::retry(if is_single_request { 5000 } else { reconnect_jitter_ms() }).into())
        }
        (false, true) => poll::handle(state, request).await,
        (false, false) => with_header(
            empty(StatusCode::SERVICE_UNAVAILABLE),
            header::RETRY_AFTER,
            HeaderValue::from_static("1"),
        ),
    }
}

/// Qualifies a position with the cluster mark, for sending to clients.
fn marked(state: &AppState, position: FeedPosition) -> QualifiedPosition {
    QualifiedPosition { position, cluster: state.state_machine.cluster_tag() }
}

/// Random reconnection delay, so that a node's watchers do not all hit the next node simultaneously.
fn reconnect_jitter_ms() -> u32 {
    rand::random_range(0..1000)
}

fn events(events: stream::EventStream) -> HttpResponse {
    let mut response = text(StatusCode::OK, "text/event-stream", "");
    *response.body_mut() = events.body;
    if let Some(progress) = events.progress {
        response.extensions_mut().insert(progress);
    }
    let response = with_header(response, header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    with_header(response, X_ACCEL_BUFFERING, HeaderValue::from_static("no"))
}
