//! The routes that read the event history. A disk that stalls them does not stall other listings.

use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use rs_registry_api::changes::{HistoryGap, InstanceHistory};
use rs_registry_core::registry::{AppName, InstanceKey};
use rs_registry_support::runtime::blocking;
use tokio::time::timeout;

use super::listings::{as_json, busy};
use crate::dashboard::{
    ChangesQuery, CurrentInstances, changes, instance_history, timeline, timeline_period,
};
use crate::history::message::Gap;
use crate::history::{GapCause, HistoryReader};
use crate::http::error::HttpError;
use crate::http::request::QueryParameters;
use crate::http::response::{HttpResponse, json_error};
use crate::http::state::AppState;

const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// An instance is shown without its events rather than late.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `work` on a blocking thread, with the history (`None` if it is disabled) and the log time.
async fn read<T: Send + 'static>(
    state: &Arc<AppState>,
    limit: Duration,
    work: impl FnOnce(&AppState, Option<HistoryReader>, i64) -> T + Send + 'static,
) -> Result<T, HttpResponse> {
    let state = state.clone();
    let read = async move {
        let permit = state.operators.history_reads.clone().acquire_owned().await.ok()?;
        let task = blocking(move || {
            // The thread keeps the permit, because it continues after a timeout.
            let (_permit, now_ms) = (permit, state.health.now_ms());
            work(&state, state.state_machine.history().reader(now_ms), now_ms)
        });
        task.await.ok()
    };
    timeout(limit, read).await.ok().flatten().ok_or_else(|| busy("reading the event history timed out"))
}

pub(super) async fn list_changes(state: &Arc<AppState>, query: Option<&str>) -> HttpResponse {
    let query = match ChangesQuery::parse(QueryParameters::new(query).pairs(), state.health.now_ms()) {
        Ok(query) => query,
        Err(error) => return json_error(StatusCode::BAD_REQUEST, error),
    };
    let response = read(state, QUERY_TIMEOUT, move |state, history, now_ms| {
        as_json(&changes(history, &query, &state.state_machine.view(), now_ms))
    });
    response.await.unwrap_or_else(identity)
}

pub(super) async fn get_timeline(
    state: &Arc<AppState>,
    app: &str,
    query: Option<&str>,
) -> Result<HttpResponse, HttpError> {
    let app = AppName::parse(app)?;
    let period = match timeline_period(QueryParameters::new(query).pairs(), state.health.now_ms()) {
        Ok(period) => period,
        Err(error) => return Ok(json_error(StatusCode::BAD_REQUEST, error)),
    };
    let response = read(state, QUERY_TIMEOUT, move |state, history, now_ms| {
        let current = CurrentInstances::new(&app, &state.state_machine.view(), state.health.clock());
        as_json(&timeline(&app, period, &current, history, now_ms))
    });
    Ok(response.await.unwrap_or_else(identity))
}

pub(super) async fn of_instance(state: &Arc<AppState>, key: InstanceKey) -> InstanceHistory {
    let history =
        read(state, INSTANCE_TIMEOUT, move |_, history, now_ms| instance_history(history, &key, now_ms));
    history.await.unwrap_or_else(|_| {
        let Gap { from_ms, to_ms, cause } = GapCause::Disk.gap(0, state.health.now_ms());
        InstanceHistory {
            since_ms: to_ms,
            gaps: vec![HistoryGap { from_ms, to_ms, cause }],
            ..Default::default()
        }
    })
}
