//! Drain endpoints: `PUT apps/{app}/{id}/status?value=OUT_OF_SERVICE&wait=readers` for one instance, and
//! `POST /api/drains` for many. Both take instances out of service and complete once no caller uses them.

mod advice;
mod callers;
mod late_answer;
mod peer_wait;
mod run;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Request, StatusCode, header};
use futures_util::stream;
use rs_registry_core::registry::{Key, Status};
use rs_registry_support::input::parse_duration;
use rs_registry_support::runtime::millis;
use run::{Drain, End, Patience, Progress};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::auth::audit::Requester;
use crate::http::answer::{Answer, HeldFor, empty, json as json_answer, text, with};
use crate::http::error::HttpError;
use crate::http::request::{Parameters, key, reason};
use crate::http::request_body;
use crate::http::state::AppState;

/// Spring Cloud LoadBalancer caches instances for 35 seconds.
const USUAL_SETTLE: Duration = Duration::from_secs(40);
const USUAL_TIMEOUT: Duration = Duration::from_secs(120);
const LONGEST: Duration = Duration::from_secs(3600);
const MAX_INSTANCES: usize = 10_000;
/// Maximum number of callers or missing instances listed in a response.
const NAMED: usize = 20;

/// The body of `POST /api/drains`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    instances: Vec<Instance>,
    settle: Option<String>,
    timeout: Option<String>,
    peer_wait: Option<String>,
    reason: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Instance {
    app: String,
    id: String,
}

/// Whether a status update requests a drain. `wait=readers` is valid only with `OUT_OF_SERVICE`.
pub fn is_wanted(parameters: &Parameters<'_>, status: Status) -> Result<bool, HttpError> {
    match parameters.first("wait").as_deref() {
        None => Ok(false),
        Some("readers") if status == Status::OutOfService => Ok(true),
        Some(_) => Err(HttpError::BadParameter("wait")),
    }
}

/// Drains one instance and responds when the drain ends.
pub async fn one(
    state: &Arc<AppState>,
    requester: &Requester,
    key: Key,
    parameters: &Parameters<'_>,
) -> Result<Answer, HttpError> {
    let patience = patience(
        parameters.first("settle").as_deref(),
        parameters.first("timeout").as_deref(),
        parameters.first("peer_wait").as_deref(),
    )?;
    let drain = Drain::begin(state, requester, vec![key], patience).await?;
    if drain.is_empty() {
        return Ok(empty(StatusCode::NOT_FOUND));
    }
    Ok(late_answer::begun_in_time(to_its_end(drain)).await)
}

async fn to_its_end(mut drain: Drain) -> Answer {
    while let Some(progress) = drain.next().await {
        let Progress::Ended(end) = &progress else {
            continue;
        };
        let status = match end {
            End::Drained => StatusCode::OK,
            End::TimedOut(_) => StatusCode::GATEWAY_TIMEOUT,
            End::BackInService(_) => StatusCode::CONFLICT,
            End::NodeStops => {
                let retry = HeaderValue::from_static("1");
                return with(empty(StatusCode::SERVICE_UNAVAILABLE), header::RETRY_AFTER, retry);
            }
        };
        let mut answer = json_answer(status, &line(&drain, &progress));
        answer.extensions_mut().insert(HeldFor(drain.begin.elapsed()));
        return answer;
    }
    empty(StatusCode::INTERNAL_SERVER_ERROR)
}

/// `POST /api/drains`: drains several instances concurrently. Streams a JSON line on every state change and
/// once per second; the last line has the outcome.
pub async fn many(state: &Arc<AppState>, request: Request<Body>) -> Answer {
    let requester = Requester::of(request.extensions());
    // Also accepted in the query, which older versions ignore; they reject an unknown field in the body.
    let peer_wait = Parameters::new(request.uri().query()).first("peer_wait");
    let wanted = match request_body::json::<Wanted>(state, request).await {
        Ok(wanted) => Wanted { peer_wait: wanted.peer_wait.or(peer_wait), ..wanted },
        Err(answer) => return answer,
    };
    match begin(state, &requester, wanted).await {
        Ok(drain) => lines(drain),
        Err(error) => error.into(),
    }
}

async fn begin(state: &Arc<AppState>, requester: &Requester, wanted: Wanted) -> Result<Drain, HttpError> {
    if wanted.instances.len() > MAX_INSTANCES {
        return Err(HttpError::TooLarge);
    }
    let patience =
        patience(wanted.settle.as_deref(), wanted.timeout.as_deref(), wanted.peer_wait.as_deref())?;
    let keys = wanted.instances.iter().map(|instance| key(&instance.app, &instance.id));
    let mut keys = keys.collect::<Result<Vec<Key>, _>>()?;
    keys.sort_unstable();
    keys.dedup();
    let requester = requester.because(reason(wanted.reason.as_deref())?);
    Drain::begin(state, &requester, keys, patience).await
}

fn patience(
    settle: Option<&str>,
    timeout: Option<&str>,
    peer_wait: Option<&str>,
) -> Result<Patience, HttpError> {
    let read = |given: Option<&str>, name| match given.map(parse_duration) {
        None => Ok(None),
        Some(Ok(duration)) if duration <= LONGEST => Ok(Some(duration)),
        Some(_) => Err(HttpError::BadParameter(name)),
    };
    Ok(Patience {
        settle: read(settle, "settle")?.unwrap_or(USUAL_SETTLE),
        timeout: read(timeout, "timeout")?.unwrap_or(USUAL_TIMEOUT),
        peer_wait: read(peer_wait, "peer_wait")?,
    })
}

fn lines(drain: Drain) -> Answer {
    struct Sent {
        state: &'static str,
        at: Instant,
    }
    let next = |(mut drain, mut sent): (Drain, Option<Sent>)| async move {
        loop {
            let progress = drain.next().await?;
            let (state, now) = (name(&progress), Instant::now());
            let is_old = |sent: &Sent| sent.state != state || now - sent.at >= Duration::from_secs(1);
            if sent.as_ref().is_none_or(is_old) {
                sent = Some(Sent { state, at: now });
                let line = Bytes::from(format!("{}\n", line(&drain, &progress)));
                return Some((Ok::<_, Infallible>(line), (drain, sent)));
            }
        }
    };
    let mut answer = text(StatusCode::OK, "application/x-ndjson", Bytes::new());
    *answer.body_mut() = Body::from_stream(stream::unfold((drain, None), next));
    with(answer, header::CACHE_CONTROL, HeaderValue::from_static("no-store"))
}

fn name(progress: &Progress) -> &'static str {
    match progress {
        Progress::Waiting(_) => "waiting",
        Progress::Settling { .. } => "settling",
        Progress::Ended(End::Drained) => "drained",
        Progress::Ended(End::TimedOut(_)) => "timed_out",
        Progress::Ended(End::BackInService(_)) => "back_in_service",
        Progress::Ended(End::NodeStops) => "node_stops",
    }
}

fn line(drain: &Drain, progress: &Progress) -> Value {
    let mut line = json!({
        "state": name(progress),
        "index": drain.index,
        "elapsed_ms": millis(drain.begin.elapsed()),
    });
    if !drain.missing.is_empty() {
        let missing = drain.missing.iter().take(NAMED).map(instance);
        line["missing"] = missing.collect();
    }
    match progress {
        Progress::Waiting(behind) => advice::add(&mut line, behind, false, Instant::now()),
        Progress::Ended(End::TimedOut(behind)) => advice::add(&mut line, behind, true, Instant::now()),
        Progress::Settling { left } => line["left_ms"] = millis(*left).into(),
        Progress::Ended(End::BackInService(key)) => line["instance"] = instance(key),
        Progress::Ended(End::Drained | End::NodeStops) => {}
    }
    if let Some(peer_wait) = drain.peer_wait {
        line["peers"] = peer_wait.to_json(drain.begin.elapsed());
    }
    if let Some(ends) = drain.ends_with_registration {
        line["ends_with_registration"] = ends.into();
    }
    line
}

fn instance(key: &Key) -> Value {
    json!({"app": key.app.as_str(), "id": key.id.as_str()})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_out_of_service_waits_for_readers() {
        let wanted = |query, status| is_wanted(&Parameters::new(Some(query)), status);
        assert!(matches!(wanted("wait=readers", Status::OutOfService), Ok(true)));
        assert!(matches!(wanted("value=UP", Status::Up), Ok(false)));
        assert!(matches!(wanted("wait=readers", Status::Up), Err(HttpError::BadParameter("wait"))));
        assert!(matches!(wanted("wait=1", Status::OutOfService), Err(HttpError::BadParameter("wait"))));
    }

    #[test]
    fn times_have_a_default_and_a_limit() {
        let usual = Patience { settle: USUAL_SETTLE, timeout: USUAL_TIMEOUT, peer_wait: None };
        assert_eq!(patience(None, None, None).unwrap(), usual);
        let given = Patience { settle: Duration::ZERO, timeout: LONGEST, peer_wait: Some(Duration::ZERO) };
        assert_eq!(patience(Some("0s"), Some("60m"), Some("0s")).unwrap(), given);
        assert!(matches!(patience(Some("40"), None, None), Err(HttpError::BadParameter("settle"))));
        assert!(matches!(patience(None, Some("61m"), None), Err(HttpError::BadParameter("timeout"))));
        assert!(matches!(patience(None, None, Some("61m")), Err(HttpError::BadParameter("peer_wait"))));
    }
}
