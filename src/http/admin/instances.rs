//! Handlers for `GET /api/instances` and `GET /api/instances/{app}/{id}`.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, StatusCode, header};
use rs_registry_support::runtime::blocking;
use serde_json::json;
use tokio::time::timeout;

use crate::dashboard::{InstanceQuery, detail, events, list_instances};
use crate::http::admin::dashboard::with_nosniff;
use crate::http::error::HttpError;
use crate::http::request::{self, QueryParameters};
use crate::http::response::{HttpResponse, empty, json as json_response, text, with_header};
use crate::http::state::AppState;

/// Maximum time a request waits for a permit before it is rejected.
pub(crate) const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of recent events returned per instance.
const MAX_EVENTS: usize = 16;

pub(crate) async fn get_instances(state: &AppState, query: Option<&str>) -> HttpResponse {
    let query = match InstanceQuery::parse(QueryParameters::new(query).pairs()) {
        Ok(query) => query,
        Err(error) => return json_response(StatusCode::BAD_REQUEST, &json!({"error": error.to_string()})),
    };
    let Ok(Ok(_permit)) = timeout(PERMIT_TIMEOUT, state.operators.listings.acquire()).await else {
        return busy_response();
    };
    let (view, clock) = (state.state_machine.view(), state.health.lease_clock());
    let result = blocking(move || serde_json::to_vec(&list_instances(&view, &query, clock))).await;
    match result {
        Ok(Ok(listing)) => with_nosniff(text(StatusCode::OK, "application/json", listing)),
        _ => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

pub(crate) fn busy_response() -> HttpResponse {
    with_header(empty(StatusCode::SERVICE_UNAVAILABLE), header::RETRY_AFTER, HeaderValue::from_static("1"))
}

pub(crate) async fn get_instance(
    state: &Arc<AppState>,
    app: &str,
    id: &str,
) -> Result<HttpResponse, HttpError> {
    let key = request::key(app, id)?;
    let Ok(Ok(_permit)) = timeout(PERMIT_TIMEOUT, state.operators.listings.acquire()).await else {
        return Ok(busy_response());
    };
    let (state, clock) = (state.clone(), state.health.lease_clock());
    // Runs on a blocking thread because it scans the entire event log.
    let detail = blocking(move || {
        let (log, machine) = (state.health.event_log(), &state.state_machine);
        let (records, since_ms) = (log.for_instance(&key, usize::MAX), log.since_ms());
        drop(log);
        let history = events(&records, MAX_EVENTS, since_ms);
        // Views do not track lease ownership.
        let owner =
            machine.with_registry(|registry| registry.get(&key).map(|registration| registration.lease.owner));
        let instance_detail = detail(&machine.view(), &key, owner, clock, history.clone());
        (instance_detail.map(|detail| serde_json::to_vec(&detail)), history)
    });
    Ok(match detail.await {
        Ok((Some(Ok(detail)), _)) => with_nosniff(text(StatusCode::OK, "application/json", detail)),
        Ok((Some(Err(_)), _)) | Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
        // Include the history: the operator may be investigating why the instance disappeared.
        Ok((None, history)) => {
            json_response(StatusCode::NOT_FOUND, &json!({"error": "no such instance", "history": history}))
        }
    })
}
