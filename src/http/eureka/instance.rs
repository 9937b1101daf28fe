//! Writes to a registered instance, under `apps/{app}/{id}`: renewal, deregistration, status overrides and
//! metadata.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, StatusCode};
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{check_metadata_names, instance_document};
use rs_registry_core::registry::{CommandOutcome, Metadata, Origin, Status};
use rs_registry_support::input::parse_duration;
use rs_registry_support::runtime::millis;

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::eureka::extract::TargetInstance;
use crate::http::extract::{Arrival, Query};
use crate::http::rejection::with_reason;
use crate::http::request::{self, AfterIdle, QueryParameters};
use crate::http::response::{HttpResponse, empty, text};
use crate::http::state::AppState;
use crate::http::watch::drain;
use crate::raft::propose::WriteMode;

/// `PUT apps/{app}/{id}`: renews a lease. The outcome always comes from the Raft log, never from possibly
/// stale local state: a wrong 404 makes the client re-register, and a wrong 200 hides a lost lease.
pub(crate) async fn renew(
    State(state): State<Arc<AppState>>,
    State(arrival): State<Arc<Arrival>>,
    requester: Requester,
    TargetInstance { key, lane, format, .. }: TargetInstance,
    request: Request,
) -> Result<HttpResponse, HttpError> {
    let origin = request::origin(request.headers());
    let parameters = QueryParameters::new(request.uri().query());
    let overridden = match origin {
        Origin::Replication => {
            parameters.status("overriddenstatus")?.filter(|status| *status != Status::Unknown)
        }
        Origin::Client | Origin::Import => None,
    };
    // Eureka ignores this parameter, so an unknown status is not an error.
    let reported = parameters.first("status").and_then(|value| Status::from_exact(&value));
    inject!(RejectsFromLocalState if !state.is_listed(&key) => return Ok(empty(StatusCode::NOT_FOUND)));
    let prober = state.cluster.prober.as_deref().zip(arrival.connection.client.heartbeats.as_deref());
    let probed = prober.map(|(prober, heartbeats)| (prober, heartbeats, key.clone()));
    let command = Command::Renew {
        key,
        last_dirty_ms: parameters.last_dirty_ms()?,
        overridden,
        reported: reported.filter(|_| origin == Origin::Client),
        origin,
    };
    let deferrable = origin == Origin::Client && request.extensions().get::<AfterIdle>().is_some();
    let mode = if deferrable { WriteMode::Deferrable } else { WriteMode::Immediate };
    let outcome = state.write(&requester, command, mode).await?;
    Ok(match outcome {
        CommandOutcome::Done => {
            if origin == Origin::Client
                && let Some((prober, heartbeats, key)) = probed
            {
                let is_newly_watched = prober.record_heartbeat(heartbeats, &key);
                if is_newly_watched && resends_after_reset(&request) {
                    arrival.connection.client.connection.enable_keepalive();
                }
            }
            empty(StatusCode::OK)
        }
        CommandOutcome::Conflict(Some(stored)) => {
            let format = format.full();
            let stored = lane.map_or_else(|| (*stored).clone(), |lane| lane.original_registration(&stored));
            text(StatusCode::CONFLICT, format.media_type(), instance_document(format, &stored))
        }
        CommandOutcome::Conflict(None) => empty(StatusCode::CONFLICT),
        _ => empty(StatusCode::NOT_FOUND),
    })
}

/// A keepalive timeout during a brief network fault resets the client's next request. Go's `net/http` does not resend a
/// PUT, so it would lose that heartbeat.
fn resends_after_reset(request: &Request) -> bool {
    !request.headers().get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Go-http-client/"))
}

/// `DELETE apps/{app}/{id}`: deregisters an instance.
pub(crate) async fn cancel(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    instance: TargetInstance,
    request: Request,
) -> Result<HttpResponse, HttpError> {
    let command = Command::Cancel { key: instance.key, origin: request::origin(request.headers()) };
    let requester = requester.with_reason(QueryParameters::new(request.uri().query()).reason()?);
    Ok(match state.write(&requester, command, WriteMode::Immediate).await? {
        CommandOutcome::Done => empty(StatusCode::OK),
        _ => empty(StatusCode::NOT_FOUND),
    })
}

const MAX_OVERRIDE_DURATION: Duration = Duration::from_secs(365 * 24 * 3600);

/// `PUT apps/{app}/{id}/status`: sets a status override.
pub(crate) async fn set_status(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    instance: TargetInstance,
    request: Request,
) -> Result<HttpResponse, HttpError> {
    let parameters = QueryParameters::new(request.uri().query());
    let key = instance.key;
    let status = parameters.status("value")?.ok_or(HttpError::BadParameter("value"))?;
    let requester = requester.with_reason(parameters.reason()?);
    if drain::is_requested(&parameters, status)? {
        return drain::drain_one(&state, &requester, key, &parameters).await;
    }
    let origin = request::origin(request.headers());
    let last_dirty_ms = parameters.last_dirty_ms()?;
    // A standard Eureka request has no `until`. It usually comes from the instance or its shutdown hook, not
    // from an operator.
    let command = match parameters.first("until").as_deref() {
        until @ (None | Some("removed")) => {
            Command::SetStatus { key, status, last_dirty_ms, until_removed: until.is_some(), origin }
        }
        Some(duration) => {
            let duration =
                parse_duration(duration).ok().filter(|it| !it.is_zero() && *it <= MAX_OVERRIDE_DURATION);
            let duration_ms = millis(duration.ok_or(HttpError::BadParameter("until"))?);
            if state.state_machine.format() < StorageFormat::ALERTS {
                return Err(HttpError::NeedsUpgrade);
            }
            Command::SetTimedOverride { key, status, duration_ms }
        }
    };
    write_status(&state, &requester, command).await
}

/// `DELETE apps/{app}/{id}/status`: removes a status override.
pub(crate) async fn remove_status(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    instance: TargetInstance,
    request: Request,
) -> Result<HttpResponse, HttpError> {
    let parameters = QueryParameters::new(request.uri().query());
    let command = Command::RemoveStatus {
        key: instance.key,
        status: parameters.status("value")?,
        last_dirty_ms: parameters.last_dirty_ms()?,
        origin: request::origin(request.headers()),
    };
    write_status(&state, &requester.with_reason(parameters.reason()?), command).await
}

async fn write_status(
    state: &AppState,
    requester: &Requester,
    command: Command,
) -> Result<HttpResponse, HttpError> {
    Ok(match state.write(requester, command, WriteMode::Immediate).await? {
        CommandOutcome::Done => empty(StatusCode::OK),
        CommandOutcome::TooManyOverrides => return Err(HttpError::TooManyOverrides),
        _ => empty(StatusCode::NOT_FOUND),
    })
}

/// `PUT apps/{app}/{id}/metadata`: merges key-value pairs into an instance's metadata.
///
/// The metadata that the instance's lane sets cannot be overwritten.
pub(crate) async fn put_metadata(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    TargetInstance { key, path, lane, .. }: TargetInstance,
    query: Query,
) -> Result<HttpResponse, HttpError> {
    let lane_metadata = lane.map(|lane| lane.metadata(path.app())).unwrap_or_default();
    let parameters = query.parameters();
    // Like Eureka, use the first value of a repeated key. Skip `@class`, which marks empty metadata in JSON.
    let mut names = HashSet::from(["@class".to_owned()]);
    let first = parameters.pairs().filter(|(name, _)| names.insert(name.clone()));
    let pairs = Metadata::from_pairs(first).merged(&lane_metadata);
    check_metadata_names(&pairs)?;
    let command = Command::PutMetadata { key, pairs };
    Ok(match state.write(&requester, command, WriteMode::Immediate).await? {
        CommandOutcome::Done => empty(StatusCode::OK),
        CommandOutcome::TooLarge => return Err(HttpError::TooLarge),
        _ => empty(StatusCode::NOT_FOUND),
    })
}

/// `PUT asg/{name}/status`: sets the status of an AWS Auto Scaling group. Eureka servers outside AWS also return 400.
pub(crate) async fn set_asg(headers: HeaderMap) -> Result<HttpResponse, HttpError> {
    request::format(&headers)?;
    Ok(with_reason(empty(StatusCode::BAD_REQUEST), "Auto Scaling groups are not supported"))
}
