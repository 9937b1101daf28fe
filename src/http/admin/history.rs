//! The routes that read the event history. A disk that stalls them does not stall other listings.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use rs_registry_api::changes::{HistoryGap, InstanceHistory};
use rs_registry_core::registry::{AppName, InstanceKey};
use rs_registry_support::runtime::blocking;
use tokio::time::timeout;

use super::listings::as_json;
use crate::dashboard::{self, ChangesQuery, CurrentInstances, instance_history, timeline_period};
use crate::history::message::Gap;
use crate::history::{GapCause, HistoryReader};
use crate::http::error::ApiError;
use crate::http::extract::{Path, Query};
use crate::http::response::HttpResponse;
use crate::http::state::AppState;

const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// An instance is shown without its events rather than late.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `work` on a blocking thread, with the history (`None` if it is disabled) and the log time.
async fn read<T: Send + 'static>(
    state: &Arc<AppState>,
    limit: Duration,
    work: impl FnOnce(&AppState, Option<HistoryReader>, i64) -> T + Send + 'static,
) -> Result<T, ApiError> {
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
    timeout(limit, read).await.ok().flatten().ok_or(ApiError::Busy("reading the event history timed out"))
}

pub(crate) async fn changes(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let query =
        ChangesQuery::parse(query.parameters().pairs(), state.health.now_ms()).map_err(ApiError::invalid)?;
    let response = read(&state, QUERY_TIMEOUT, move |state, history, now_ms| {
        as_json(&dashboard::changes(history, &query, &state.state_machine.view(), now_ms))
    });
    response.await
}

pub(crate) async fn timeline(
    State(state): State<Arc<AppState>>,
    Path(app): Path<String>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let app = AppName::parse(&app)?;
    let period =
        timeline_period(query.parameters().pairs(), state.health.now_ms()).map_err(ApiError::invalid)?;
    let response = read(&state, QUERY_TIMEOUT, move |state, history, now_ms| {
        let current = CurrentInstances::new(&app, &state.state_machine.view(), state.leases.timeline.clock());
        as_json(&dashboard::timeline(&app, period, &current, history, now_ms))
    });
    response.await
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
