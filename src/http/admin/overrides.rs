//! `GET /api/overrides`: all status overrides, including those whose instance is not currently registered.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use rs_registry_core::registry::{AppName, Registry, Status};
use rs_registry_support::runtime::blocking;
use serde_json::json;
use tokio::time::timeout;

use crate::dashboard::override_list;
use crate::http::admin::dashboard::data;
use crate::http::admin::instances::{MAX_WAIT, busy};
use crate::http::answer::{Answer, empty, json as json_answer, text};
use crate::http::error::HttpError;
use crate::http::eureka::read;
use crate::http::request::Parameters;
use crate::http::state::AppState;

/// Lists the overrides, optionally filtered by `?app=`.
pub async fn list(state: &AppState, query: Option<&str>) -> Result<Answer, HttpError> {
    let app = Parameters::new(query).first("app").map(|app| AppName::parse(&app)).transpose()?;
    let Ok(Ok(_place)) = timeout(MAX_WAIT, state.operators.listings.acquire()).await else {
        return Ok(busy());
    };
    let (machine, now_ms) = (state.state_machine.clone(), state.health.now_ms());
    let made = blocking(move || {
        let waiting = machine.with_registry(Registry::waiting_overrides);
        serde_json::to_vec(&override_list(&machine.view(), &waiting, app.as_ref(), now_ms))
    });
    Ok(match made.await {
        Ok(Ok(list)) => data(text(StatusCode::OK, "application/json", list)),
        _ => empty(StatusCode::INTERNAL_SERVER_ERROR),
    })
}

/// `GET /serverinfo/statusoverrides`: overrides by instance ID, in Eureka's format.
pub async fn by_instance(state: &AppState, query: Option<&str>) -> Result<Answer, HttpError> {
    read::consistency(state, &Parameters::new(query)).await?;
    let overrides = |registry: &Registry| {
        let waiting = registry.waiting_overrides().into_iter();
        let waiting = waiting.map(|(key, kept)| (key.id.to_string(), kept.status));
        let in_force = registry
            .registrations()
            .filter_map(|(key, registration)| Some((key.id.to_string(), registration.overridden?)));
        let by_id = waiting.chain(in_force).map(|(id, status)| (id, Status::as_str(status)));
        by_id.collect::<BTreeMap<String, &'static str>>()
    };
    Ok(json_answer(StatusCode::OK, &json!(state.state_machine.with_registry(overrides))))
}
