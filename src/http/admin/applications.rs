//! Handlers for `GET /api/applications`, `GET /api/applications/{app}` and `GET /api/changes`.

use std::sync::Arc;

use axum::http::StatusCode;
use rs_registry_core::registry::{AppName, Registry};
use rs_registry_support::runtime::blocking;
use serde::Serialize;
use serde_json::json;
use tokio::time::timeout;

use crate::dashboard::{ChangesQuery, application, changes};
use crate::health::{AlertList, Overview};
use crate::http::admin::alerts::{DEFAULT_LIMIT, with_monitor};
use crate::http::admin::dashboard::data;
use crate::http::admin::instances::{MAX_WAIT, busy};
use crate::http::admin::troubles::Troubles;
use crate::http::answer::{Answer, empty, json as json_answer, text};
use crate::http::error::HttpError;
use crate::http::request::Parameters;
use crate::http::state::AppState;

#[derive(Serialize)]
struct Applications<'o> {
    health: &'o AlertList,
    #[serde(flatten)]
    troubles: Troubles,
    #[serde(flatten)]
    overview: &'o Overview,
}

pub async fn all(state: &AppState, query: Option<&str>) -> Result<Answer, Answer> {
    let is_fresh = Parameters::new(query).first("fresh").is_some_and(|value| value == "yes");
    with_monitor(state, move |monitor| {
        let evaluation = if is_fresh { monitor.evaluate_fresh() } else { monitor.evaluate() };
        let health = &evaluation.list(None, DEFAULT_LIMIT);
        as_json(&Applications { health, troubles: health.into(), overview: &evaluation.instances.overview })
    })
    .await
}

pub async fn one(state: &Arc<AppState>, app: &str) -> Result<Answer, HttpError> {
    let app = AppName::parse(app)?;
    let Ok(Ok(_place)) = timeout(MAX_WAIT, state.operators.listings.acquire()).await else {
        return Ok(busy());
    };
    let shared = state.clone();
    let made = blocking(move || {
        let (view, clock) = (shared.state_machine.view(), shared.health.lease_clock());
        application(&app, &shared.state_machine.with_registry(Registry::health), &view, clock)
    });
    Ok(match made.await {
        Ok(Some(application)) => as_json(&application),
        Ok(None) => json_answer(StatusCode::NOT_FOUND, &json!({"error": "no such application"})),
        Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
    })
}

pub async fn list_changes(state: &Arc<AppState>, query: Option<&str>) -> Answer {
    let query = match ChangesQuery::parse(Parameters::new(query).pairs()) {
        Ok(query) => query,
        Err(error) => return json_answer(StatusCode::BAD_REQUEST, &json!({"error": error.to_string()})),
    };
    let Ok(Ok(_place)) = timeout(MAX_WAIT, state.operators.listings.acquire()).await else {
        return busy();
    };
    let (state, now_ms) = (state.clone(), state.health.now_ms());
    let made = blocking(move || {
        let events = state.health.event_log().events();
        serde_json::to_vec(&changes(&events, &query, now_ms))
    });
    match made.await {
        Ok(Ok(changes)) => data(text(StatusCode::OK, "application/json", changes)),
        _ => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

pub fn as_json(value: &impl Serialize) -> Answer {
    match serde_json::to_vec(value) {
        Ok(json) => data(text(StatusCode::OK, "application/json", json)),
        Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}
