//! Handlers for `GET /api/instances` and `GET /api/instances/{app}/{id}`.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, StatusCode, header};
use rs_registry_support::runtime::blocking;
use serde_json::json;
use tokio::time::timeout;

use crate::dashboard::{Query, detail, events, listing};
use crate::http::admin::dashboard::data;
use crate::http::answer::{Answer, empty, json as json_answer, text, with};
use crate::http::error::HttpError;
use crate::http::request::{self, Parameters};
use crate::http::state::AppState;

/// Maximum time a request waits for a permit before it is rejected.
pub const MAX_WAIT: Duration = Duration::from_secs(2);
/// Maximum number of recent events returned per instance.
const MOST_EVENTS: usize = 16;

pub async fn list(state: &AppState, query: Option<&str>) -> Answer {
    let query = match Query::parse(Parameters::new(query).pairs()) {
        Ok(query) => query,
        Err(error) => return json_answer(StatusCode::BAD_REQUEST, &json!({"error": error.to_string()})),
    };
    let Ok(Ok(_place)) = timeout(MAX_WAIT, state.operators.listings.acquire()).await else {
        return busy();
    };
    let (view, clock) = (state.state_machine.view(), state.health.lease_clock());
    let made = blocking(move || serde_json::to_vec(&listing(&view, &query, clock))).await;
    match made {
        Ok(Ok(listing)) => data(text(StatusCode::OK, "application/json", listing)),
        _ => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

pub fn busy() -> Answer {
    with(empty(StatusCode::SERVICE_UNAVAILABLE), header::RETRY_AFTER, HeaderValue::from_static("1"))
}

pub async fn one(state: &Arc<AppState>, app: &str, id: &str) -> Result<Answer, HttpError> {
    let key = request::key(app, id)?;
    let Ok(Ok(_place)) = timeout(MAX_WAIT, state.operators.listings.acquire()).await else {
        return Ok(busy());
    };
    let (state, clock) = (state.clone(), state.health.lease_clock());
    // Runs on a blocking thread because it scans the entire event log.
    let detail = blocking(move || {
        let (log, machine) = (state.health.event_log(), &state.state_machine);
        let (noted, since_ms) = (log.of(&key, usize::MAX), log.since_ms());
        drop(log);
        let history = events(&noted, MOST_EVENTS, since_ms);
        // Views do not track lease ownership.
        let owner = machine.with_registry(|registry| registry.get(&key).map(|held| held.lease.owner));
        let found = detail(&machine.view(), &key, owner, clock, history.clone());
        (found.map(|detail| serde_json::to_vec(&detail)), history)
    });
    Ok(match detail.await {
        Ok((Some(Ok(detail)), _)) => data(text(StatusCode::OK, "application/json", detail)),
        Ok((Some(Err(_)), _)) | Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
        // Include the history: the operator may be investigating why the instance disappeared.
        Ok((None, history)) => {
            json_answer(StatusCode::NOT_FOUND, &json!({"error": "no such instance", "history": history}))
        }
    })
}
