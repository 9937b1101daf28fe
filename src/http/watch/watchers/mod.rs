//! `GET /api/watch`: instance changes as server-sent events or as a long poll.
//!
//! A watcher that cannot resume from its position gets a `reset` and a full snapshot instead of an error, so
//! there is no error path for clients to forget.

mod begin;
mod candidates;
mod frames;
mod poll;
mod poll_body;
mod progress;
pub mod snapshot;
mod stream;
mod whole;

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use begin::Request;
pub use candidates::candidates;
pub use progress::Progress;

use crate::changes::{MarkedPosition, Position};
use crate::http::answer::{Answer, empty, text, with};
use crate::http::request::{OnLastPlace, joined};
use crate::http::state::AppState;
use crate::serving::Clients;

/// Disables response buffering in nginx.
const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

pub async fn answer(state: &Arc<AppState>, head: &Parts) -> Answer {
    let request = match Request::parse(head, state.state_machine.cluster_mark()) {
        Ok(request) => request,
        Err(problem) => return text(StatusCode::BAD_REQUEST, "text/plain", problem + "\n"),
    };
    let accept = joined(&head.headers, &header::ACCEPT).unwrap_or_default().to_ascii_lowercase();
    let is_stream = accept.contains("text/event-stream");
    let is_on_last_place = head.extensions.get::<OnLastPlace>().is_some();
    let may_begin =
        !state.standing.is_stopping() && state.standing.now().serves(Clients::Read) && !is_on_last_place;
    match (is_stream, may_begin) {
        (true, true) => events(stream::events(state, request)),
        // EventSource gives up after an error status, but reconnects when a stream ends.
        (true, false) => events(frames::retry(if is_on_last_place { 5000 } else { soon() }).into()),
        (false, true) => poll::answer(state, request).await,
        (false, false) => {
            with(empty(StatusCode::SERVICE_UNAVAILABLE), header::RETRY_AFTER, HeaderValue::from_static("1"))
        }
    }
}

/// Qualifies a position with the cluster mark, for sending to clients.
fn marked(state: &AppState, position: Position) -> MarkedPosition {
    MarkedPosition { position, cluster: state.state_machine.cluster_mark() }
}

/// Random reconnection delay, so that a node's watchers do not all hit the next node simultaneously.
fn soon() -> u32 {
    rand::random_range(0..1000)
}

fn events(events: stream::Events) -> Answer {
    let mut answer = text(StatusCode::OK, "text/event-stream", "");
    *answer.body_mut() = events.body;
    if let Some(progress) = events.progress {
        answer.extensions_mut().insert(progress);
    }
    let answer = with(answer, header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    with(answer, X_ACCEL_BUFFERING, HeaderValue::from_static("no"))
}
