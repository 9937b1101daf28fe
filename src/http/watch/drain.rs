//! Drain endpoints: `PUT apps/{app}/{id}/status?value=OUT_OF_SERVICE&wait=readers` for one instance, and
//! `POST /api/drains` for many. Both take instances out of service and complete once every caller has fetched that.
//!
//! Keeps slow responses alive through proxies with idle timeouts. The response starts before its outcome is
//! known and sends a space periodically, which is valid leading whitespace in JSON.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderValue, StatusCode, header};
use futures_util::stream;
use http_body_util::BodyExt;
use rs_registry_api::InstanceRef;
use rs_registry_api::readers::{DrainRequest, DrainState, DrainStatus};
use rs_registry_core::registry::{InstanceKey, Status};
use rs_registry_support::input::parse_duration;
use rs_registry_support::runtime::millis;
use tokio::time::{Instant, timeout};

use crate::auth::audit::Requester;
use crate::drain::{Drain, DrainOutcome, DrainPolicy, DrainProgress, DrainTimeouts, MAX_LISTED, advice};
use crate::http::error::{ApiError, HttpError};
use crate::http::extract::Query;
use crate::http::rejection::with_reason;
use crate::http::request::{QueryParameters, instance_keys, reason};
use crate::http::request_body::Json;
use crate::http::response::{
    HttpResponse, LongPollDuration, empty, json as json_response, streaming, with_header,
};
use crate::http::state::AppState;

/// Spring Cloud LoadBalancer caches instances for 35 seconds.
const DEFAULT_SETTLE: Duration = Duration::from_secs(40);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_DURATION: Duration = Duration::from_secs(3600);

/// Whether a status update requests a drain. `wait=readers` is valid only with `OUT_OF_SERVICE`.
pub(crate) fn is_requested(parameters: &QueryParameters<'_>, status: Status) -> Result<bool, HttpError> {
    match parameters.first("wait").as_deref() {
        None => Ok(false),
        Some("readers") if status == Status::OutOfService => Ok(true),
        Some(_) => Err(HttpError::BadParameter("wait")),
    }
}

/// Drains one instance and responds when the drain ends.
pub(crate) async fn drain_one(
    state: &Arc<AppState>,
    requester: &Requester,
    key: InstanceKey,
    parameters: &QueryParameters<'_>,
) -> Result<HttpResponse, HttpError> {
    let timeouts = timeouts(
        parameters.first("settle").as_deref(),
        parameters.first("timeout").as_deref(),
        parameters.first("peer_wait").as_deref(),
    )?;
    let drain = authorize_and_start(state, requester, vec![key], timeouts, parameters).await?;
    if drain.is_empty() {
        return Ok(empty(StatusCode::NOT_FOUND));
    }
    Ok(with_keep_alive(run_to_completion(drain)).await)
}

async fn authorize_and_start(
    state: &AppState,
    requester: &Requester,
    keys: Vec<InstanceKey>,
    timeouts: DrainTimeouts,
    parameters: &QueryParameters<'_>,
) -> Result<Drain, HttpError> {
    let policy = DrainPolicy {
        keeps_minimum: parameters.flag("keep_minimum")?,
        has_known_callers: parameters.flag("known_callers")?,
    };
    state.check_change(requester, keys.iter().map(|key| &key.app))?;
    Ok(Drain::start(&state.subscriptions.drains, requester, keys, timeouts, policy).await?)
}

async fn run_to_completion(mut drain: Drain) -> HttpResponse {
    while let Some(progress) = drain.next().await {
        let DrainProgress::Ended(outcome) = &progress else {
            continue;
        };
        let status = match outcome {
            DrainOutcome::Drained => StatusCode::OK,
            DrainOutcome::TimedOut(_) => StatusCode::GATEWAY_TIMEOUT,
            DrainOutcome::BackInService(_) => StatusCode::CONFLICT,
            DrainOutcome::ShuttingDown => {
                let retry = HeaderValue::from_static("1");
                let response =
                    with_reason(empty(StatusCode::SERVICE_UNAVAILABLE), "this node is shutting down");
                return with_header(response, header::RETRY_AFTER, retry);
            }
        };
        let mut response = json_response(status, &drain_status(&drain, &progress));
        response.extensions_mut().insert(LongPollDuration(drain.start.elapsed()));
        return response;
    }
    empty(StatusCode::INTERNAL_SERVER_ERROR)
}

/// `POST /api/drains`: drains several instances concurrently. Streams a JSON line on every state change and
/// once per second; the last line has the outcome.
pub(crate) async fn drain(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    query: Query,
    Json(drain_request): Json<DrainRequest>,
) -> Result<HttpResponse, ApiError> {
    let keys = instance_keys(&drain_request.instances)?;
    let timeouts = timeouts(
        drain_request.settle.as_deref(),
        drain_request.timeout.as_deref(),
        drain_request.peer_wait.as_deref(),
    )?;
    let requester = requester.with_reason(reason(drain_request.reason.as_deref())?);
    Ok(stream_progress(authorize_and_start(&state, &requester, keys, timeouts, &query.parameters()).await?))
}

fn timeouts(
    settle: Option<&str>,
    timeout: Option<&str>,
    peer_wait: Option<&str>,
) -> Result<DrainTimeouts, HttpError> {
    let parse = |provided: Option<&str>, name| match provided.map(parse_duration) {
        None => Ok(None),
        Some(Ok(duration)) if duration <= MAX_DURATION => Ok(Some(duration)),
        Some(_) => Err(HttpError::BadParameter(name)),
    };
    Ok(DrainTimeouts {
        settle: parse(settle, "settle")?.unwrap_or(DEFAULT_SETTLE),
        timeout: parse(timeout, "timeout")?.unwrap_or(DEFAULT_TIMEOUT),
        peer_wait: parse(peer_wait, "peer_wait")?,
    })
}

fn stream_progress(drain: Drain) -> HttpResponse {
    struct LastLine {
        state: DrainState,
        at: Instant,
    }
    let next = |(mut drain, mut last_line): (Drain, Option<LastLine>)| async move {
        loop {
            let progress = drain.next().await?;
            let (state, now) = (drain_state(&progress), Instant::now());
            let is_due = |last_line: &LastLine| {
                last_line.state != state || now - last_line.at >= Duration::from_secs(1)
            };
            if last_line.as_ref().is_none_or(is_due) {
                last_line = Some(LastLine { state, at: now });
                let line = Bytes::from(serde_json::to_string(&drain_status(&drain, &progress)).ok()? + "\n");
                return Some((Ok::<_, Infallible>(line), (drain, last_line)));
            }
        }
    };
    streaming("application/x-ndjson", Body::from_stream(stream::unfold((drain, None), next)))
}

fn drain_state(progress: &DrainProgress) -> DrainState {
    match progress {
        DrainProgress::Waiting(_) => DrainState::Waiting,
        DrainProgress::Settling { .. } => DrainState::Settling,
        DrainProgress::Ended(DrainOutcome::Drained) => DrainState::Drained,
        DrainProgress::Ended(DrainOutcome::TimedOut(_)) => DrainState::TimedOut,
        DrainProgress::Ended(DrainOutcome::BackInService(_)) => DrainState::BackInService,
        DrainProgress::Ended(DrainOutcome::ShuttingDown) => DrainState::NodeStops,
    }
}

fn drain_status(drain: &Drain, progress: &DrainProgress) -> DrainStatus {
    let mut line = DrainStatus {
        state: drain_state(progress),
        index: drain.index,
        elapsed_ms: millis(drain.start.elapsed()),
        missing: drain.missing.iter().take(MAX_LISTED).map(instance).collect(),
        peers: drain.peer_wait.as_ref().map(|wait| wait.status(drain.start.elapsed())),
        ends_with_registration: drain.ends_with_registration,
        ..DrainStatus::default()
    };
    match progress {
        DrainProgress::Waiting(behind) => advice::add(&mut line, behind, false, Instant::now()),
        DrainProgress::Ended(DrainOutcome::TimedOut(behind)) => {
            advice::add(&mut line, behind, true, Instant::now())
        }
        DrainProgress::Settling { remaining: left } => line.left_ms = Some(millis(*left)),
        DrainProgress::Ended(DrainOutcome::BackInService(key)) => line.instance = Some(instance(key)),
        DrainProgress::Ended(DrainOutcome::Drained | DrainOutcome::ShuttingDown) => {}
    }

    line
}

fn instance(key: &InstanceKey) -> InstanceRef {
    InstanceRef { app: key.app.to_string(), id: key.id.to_string() }
}

/// Common proxies have an idle timeout of at least 30 s.
const FIRST_BYTE_DEADLINE: Duration = Duration::from_secs(25);
const PADDING_INTERVAL: Duration = Duration::from_secs(10);

type PendingResponse = Pin<Box<dyn Future<Output = HttpResponse> + Send>>;

enum PaddingState {
    Waiting(PendingResponse),
    /// The status line is already sent, so a failure is signaled by aborting the body.
    Aborting,
    Done,
}

/// Returns the response as is if it is ready in time. Otherwise, starts a padded 200 that ends with its body.
pub(crate) async fn with_keep_alive(
    pending: impl Future<Output = HttpResponse> + Send + 'static,
) -> HttpResponse {
    let mut pending: PendingResponse = Box::pin(pending);
    if let Ok(response) = timeout(FIRST_BYTE_DEADLINE, &mut pending).await {
        return response;
    }
    let mut response = streaming(
        "application/json",
        Body::from_stream(stream::unfold(PaddingState::Waiting(pending), next)),
    );
    response.extensions_mut().insert(LongPollDuration(FIRST_BYTE_DEADLINE));
    response
}

async fn next(state: PaddingState) -> Option<(Result<Bytes, &'static str>, PaddingState)> {
    let mut pending = match state {
        PaddingState::Waiting(pending) => pending,
        PaddingState::Aborting => {
            return Some((Err("operation failed after the response started"), PaddingState::Done));
        }
        PaddingState::Done => return None,
    };
    let Ok(response) = timeout(PADDING_INTERVAL, &mut pending).await else {
        return Some((Ok(Bytes::from_static(b" ")), PaddingState::Waiting(pending)));
    };
    let last = if response.status().is_success() { PaddingState::Done } else { PaddingState::Aborting };
    let body = response.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    Some((Ok(body), last))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::time::sleep;

    use super::*;
    use crate::http::response::json as json_response;

    #[test]
    fn only_out_of_service_waits_for_readers() {
        let requested = |query, status| is_requested(&QueryParameters::new(Some(query)), status);
        assert!(matches!(requested("wait=readers", Status::OutOfService), Ok(true)));
        assert!(matches!(requested("value=UP", Status::Up), Ok(false)));
        assert!(matches!(requested("wait=readers", Status::Up), Err(HttpError::BadParameter("wait"))));
        assert!(matches!(requested("wait=1", Status::OutOfService), Err(HttpError::BadParameter("wait"))));
    }

    #[test]
    fn timeouts_have_defaults_and_a_maximum() {
        let defaults = DrainTimeouts { settle: DEFAULT_SETTLE, timeout: DEFAULT_TIMEOUT, peer_wait: None };
        assert_eq!(timeouts(None, None, None).unwrap(), defaults);
        let provided =
            DrainTimeouts { settle: Duration::ZERO, timeout: MAX_DURATION, peer_wait: Some(Duration::ZERO) };
        assert_eq!(timeouts(Some("0s"), Some("60m"), Some("0s")).unwrap(), provided);
        assert!(matches!(timeouts(Some("40"), None, None), Err(HttpError::BadParameter("settle"))));
        assert!(matches!(timeouts(None, Some("61m"), None), Err(HttpError::BadParameter("timeout"))));
        assert!(matches!(timeouts(None, None, Some("61m")), Err(HttpError::BadParameter("peer_wait"))));
    }

    async fn response(status: StatusCode, after_secs: u64) -> HttpResponse {
        with_keep_alive(async move {
            sleep(Duration::from_secs(after_secs)).await;
            json_response(status, &json!({"state": "over"}))
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn slow_response_is_padded_and_aborted_on_failure() {
        assert_eq!(response(StatusCode::GATEWAY_TIMEOUT, 20).await.status(), StatusCode::GATEWAY_TIMEOUT);
        let success = response(StatusCode::OK, 65).await;
        let body = success.into_body().collect().await.expect("complete body").to_bytes();
        assert!(body.starts_with(b"   {"), "{body:?}");
        assert_eq!(serde_json::from_slice::<Value>(&body).expect("JSON"), json!({"state": "over"}));

        let failure = response(StatusCode::GATEWAY_TIMEOUT, 65).await;
        assert_eq!(failure.status(), StatusCode::OK);
        let mut body = failure.into_body();
        let mut received = Vec::new();
        let abort_error = loop {
            match body.frame().await.expect("body should end with an error") {
                Ok(frame) => received.extend(frame.into_data().unwrap_or_default()),
                Err(error) => break error,
            }
        };
        assert!(serde_json::from_slice::<Value>(&received).is_ok(), "{abort_error}: JSON should be complete");
    }
}
