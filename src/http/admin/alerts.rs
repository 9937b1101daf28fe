//! `/api/alerts`: lists, acknowledges and silences alerts.

mod targets;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use rs_registry_api::alerts::{self as api, AlertRequest};
use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    AlertUpdate, AppName, CommandOutcome, MAX_ALERT_RECORDS, MAX_REASON_BYTES, MAX_SILENCES, Registry,
    Severity,
};
use rs_registry_support::input::parse_duration;
use rs_registry_support::runtime::millis;

use self::targets::{Target, TargetError};
use crate::alerting::{Evaluation, HealthMonitor};
use crate::auth::audit::Requester;
use crate::http::admin::listings::{as_json, scan};
use crate::http::error::ApiError;
use crate::http::extract::{Path, Query};
use crate::http::request_body::Json;
use crate::http::response::HttpResponse;
use crate::http::state::AppState;
use crate::propose::WriteMode;

pub(crate) const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 10_000;
const MAX_SILENCE: Duration = Duration::from_secs(30 * 24 * 3600);

impl From<TargetError> for ApiError {
    fn from(error: TargetError) -> Self {
        let status = match error {
            TargetError::UnknownKey(_)
            | TargetError::UnknownSilence(_)
            | TargetError::UnknownApplication(_) => StatusCode::NOT_FOUND,
            TargetError::OtherAlertFiring { .. } => StatusCode::CONFLICT,
        };
        Self::Rejected(status, error.to_string())
    }
}

/// Runs `work` with the health monitor on a blocking thread, subject to the [`scan`] concurrency limit.
pub(crate) async fn with_monitor<T: Send + 'static>(
    state: &AppState,
    work: impl FnOnce(&HealthMonitor) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let monitor = state.health.clone();
    scan(state, move || work(&monitor)).await
}

pub(crate) async fn alerts(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let (mut app, mut limit) = (None, DEFAULT_LIMIT);
    for (name, value) in query.parameters().pairs() {
        match name.as_str() {
            "app" => app = Some(AppName::parse(&value)?),
            "limit" => {
                let parsed = value.parse().ok().filter(|limit| *limit <= MAX_LIMIT);
                limit = parsed.ok_or_else(|| {
                    ApiError::invalid(format!("invalid limit {value:?}: use 0 to {MAX_LIMIT}"))
                })?;
            }
            _ => return Err(ApiError::invalid(format!("unknown parameter {name:?}: use app or limit"))),
        }
    }
    with_monitor(&state, move |monitor| {
        as_json(&monitor.evaluate().list(app.as_ref().map(AppName::as_str), limit))
    })
    .await
}

pub(crate) async fn acknowledge_alert(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Json(body): Json<AlertRequest>,
) -> Result<StatusCode, ApiError> {
    let update = acknowledgment(&requester, body.who.as_deref().unwrap_or_default())?;
    apply(&state, &requester, body.key, update).await
}

pub(crate) async fn unacknowledge_alert(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Json(body): Json<AlertRequest>,
) -> Result<StatusCode, ApiError> {
    apply(&state, &requester, body.key, AlertUpdate::Acknowledge { who: None }).await
}

pub(crate) async fn silence_alert(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Json(body): Json<AlertRequest>,
) -> Result<StatusCode, ApiError> {
    let reason = body.reason.as_deref().map(str::trim).filter(|reason| !reason.is_empty());
    let max_severity = match body.max_severity {
        None => None,
        Some(api::Severity::Info) => Some(Severity::Info),
        Some(api::Severity::Warning) => Some(Severity::Warning),
        Some(api::Severity::Critical) => Some(Severity::Critical),
        Some(api::Severity::Unrecognized) => {
            return Err(ApiError::invalid("max_severity must be info, warning or critical"));
        }
    };
    let update = silence(body.duration.as_deref(), reason, max_severity)?;
    apply(&state, &requester.with_reason(reason.map(Arc::from)), body.key, update).await
}

pub(crate) async fn unsilence_alert(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Json(body): Json<AlertRequest>,
) -> Result<StatusCode, ApiError> {
    apply(&state, &requester, body.key, AlertUpdate::Unsilence { id: body.silence_id }).await
}

fn acknowledgment(requester: &Requester, name: &str) -> Result<AlertUpdate, ApiError> {
    let user = requester.author().user;
    let who = if user.is_empty() { name.trim() } else { &user };
    if who.is_empty() || who.len() > MAX_REASON_BYTES {
        return Err(ApiError::invalid(format!("who must be a name of 1 to {MAX_REASON_BYTES} bytes")));
    }
    Ok(AlertUpdate::Acknowledge { who: Some(who.to_owned()) })
}

fn silence(
    duration: Option<&str>,
    reason: Option<&str>,
    max_severity: Option<Severity>,
) -> Result<AlertUpdate, ApiError> {
    if reason.is_none_or(|reason| reason.len() > MAX_REASON_BYTES) {
        return Err(ApiError::invalid(format!("a silence needs a reason of 1 to {MAX_REASON_BYTES} bytes")));
    }
    let text = duration.unwrap_or_default();
    let duration = parse_duration(text).ok().filter(|it| !it.is_zero() && *it <= MAX_SILENCE);
    let duration = duration.ok_or_else(|| {
        ApiError::invalid(format!("invalid duration {text:?}: use a time of up to 30d, such as 45m or 2h"))
    })?;
    Ok(AlertUpdate::Silence { duration_ms: millis(duration), application: None, max_severity })
}

async fn apply(
    state: &AppState,
    requester: &Requester,
    key: String,
    update: AlertUpdate,
) -> Result<StatusCode, ApiError> {
    let machine = state.state_machine.clone();
    let requested = update.clone();
    let found = with_monitor(state, move |monitor| {
        let resolve = |evaluation: Evaluation| {
            let is_known = |app: &str| {
                machine.view().application(app).is_some()
                    || machine.with_registry(Registry::health).applications.contains_key(app)
            };
            targets::resolve(&evaluation, &key, &requested, is_known)
        };
        // What a silence covers depends on the current severity, so a cached scan is not good enough.
        if matches!(requested, AlertUpdate::Silence { .. }) {
            return resolve(monitor.evaluate_fresh());
        }
        resolve(monitor.evaluate()).or_else(|_| resolve(monitor.evaluate_fresh()))
    });
    let mut commands = Vec::new();
    for Target { key, application, max_severity } in found.await?? {
        state.check_alert(requester, application.as_deref())?;
        let update = match update.clone() {
            AlertUpdate::Silence { duration_ms, max_severity: requested, .. } => {
                AlertUpdate::Silence { duration_ms, application, max_severity: requested.or(max_severity) }
            }
            other => other,
        };
        commands.push(Command::UpdateAlert { key: key.into(), update });
    }
    let outcomes = state.commit(requester, &commands, WriteMode::Batch).await?.outcomes;
    if outcomes.iter().any(|outcome| *outcome != CommandOutcome::Done) {
        let error = format!(
            "the limit of {MAX_ALERT_RECORDS} alert records or {MAX_SILENCES} silences per alert is reached; clear alerts or remove silences first"
        );
        return Err(ApiError::Rejected(StatusCode::CONFLICT, error));
    }
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /api/applications/{app}/gone`: clears the application's outage and expired instances. Registered
/// instances are not affected.
pub(crate) async fn clear_application(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Path(app): Path<String>,
) -> Result<StatusCode, ApiError> {
    let app = AppName::parse(&app)?;
    state.check_change(&requester, [&app])?;
    state.commit(&requester, &[Command::ClearApplication { app }], WriteMode::Batch).await?;
    Ok(StatusCode::NO_CONTENT)
}
