//! Handlers for `GET /api/applications`, `GET /api/applications/{app}` and `GET /api/changes`.

use std::sync::Arc;

use axum::http::StatusCode;
use rs_registry_core::registry::{AppName, Registry};
use rs_registry_support::runtime::blocking;
use serde::Serialize;
use serde_json::json;
use tokio::time::timeout;

use crate::dashboard::{ChangesQuery, application_detail, changes};
use crate::health::{AlertList, Overview};
use crate::http::admin::alerts::{DEFAULT_LIMIT, with_monitor};
use crate::http::admin::dashboard::with_nosniff;
use crate::http::admin::instances::{PERMIT_TIMEOUT, busy_response};
use crate::http::admin::troubles::Troubles;
use crate::http::error::HttpError;
use crate::http::request::QueryParameters;
use crate::http::response::{HttpResponse, empty, json as json_response, text};
use crate::http::state::AppState;

#[derive(Serialize)]
struct ApplicationsResponse<'o> {
    health: &'o AlertList,
    #[serde(flatten)]
    troubles: Troubles,
    #[serde(flatten)]
    overview: &'o Overview,
}

pub(crate) async fn list_applications(
    state: &AppState,
    query: Option<&str>,
) -> Result<HttpResponse, HttpResponse> {
    let is_fresh = QueryParameters::new(query).first("fresh").is_some_and(|value| value == "yes");
    with_monitor(state, move |monitor| {
        let evaluation = if is_fresh { monitor.evaluate_fresh() } else { monitor.evaluate() };
        let health = &evaluation.list(None, DEFAULT_LIMIT);
        as_json(&ApplicationsResponse {
            health,
            troubles: health.into(),
            overview: &evaluation.instances.overview,
        })
    })
    .await
}

pub(crate) async fn get_application(state: &Arc<AppState>, app: &str) -> Result<HttpResponse, HttpError> {
    let app = AppName::parse(app)?;
    let Ok(Ok(_permit)) = timeout(PERMIT_TIMEOUT, state.operators.listings.acquire()).await else {
        return Ok(busy_response());
    };
    let shared = state.clone();
    let task = blocking(move || {
        let (view, clock) = (shared.state_machine.view(), shared.health.lease_clock());
        application_detail(&app, &shared.state_machine.with_registry(Registry::health), &view, clock)
    });
    Ok(match task.await {
        Ok(Some(application)) => as_json(&application),
        Ok(None) => json_response(StatusCode::NOT_FOUND, &json!({"error": "no such application"})),
        Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
    })
}

pub(crate) async fn list_changes(state: &Arc<AppState>, query: Option<&str>) -> HttpResponse {
    let query = match ChangesQuery::parse(QueryParameters::new(query).pairs()) {
        Ok(query) => query,
        Err(error) => return json_response(StatusCode::BAD_REQUEST, &json!({"error": error.to_string()})),
    };
    let Ok(Ok(_permit)) = timeout(PERMIT_TIMEOUT, state.operators.listings.acquire()).await else {
        return busy_response();
    };
    let (state, now_ms) = (state.clone(), state.health.now_ms());
    let task = blocking(move || {
        let events = state.health.event_log().snapshot();
        serde_json::to_vec(&changes(&events, &query, now_ms))
    });
    match task.await {
        Ok(Ok(changes)) => with_nosniff(text(StatusCode::OK, "application/json", changes)),
        _ => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

pub(crate) fn as_json(value: &impl Serialize) -> HttpResponse {
    match serde_json::to_vec(value) {
        Ok(json) => with_nosniff(text(StatusCode::OK, "application/json", json)),
        Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}
