//! Writes to a registered instance, under `apps/{app}/{id}`: renewal, deregistration, status overrides and
//! metadata.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, StatusCode};
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{check_metadata_names, instance_document};
use rs_registry_core::registry::{CommandOutcome, InstanceKey, Metadata, Origin, Status};
use rs_registry_support::input::parse_duration;
use rs_registry_support::runtime::millis;

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::eureka::extract::TargetInstance;
use crate::http::extract::{Arrival, Query};
use crate::http::rejection::with_reason;
use crate::http::request::{self, AfterIdle, ConnectedClient, QueryParameters};
use crate::http::response::{HttpResponse, empty, text};
use crate::http::state::AppState;
use crate::http::watch::drain;
use crate::propose::WriteMode;

/// `PUT apps/{app}/{id}`: renews a lease. The outcome always comes from the Raft log, never from possibly
/// stale local state: a wrong 404 makes the client re-register, and a wrong 200 hides a lost lease.
pub(crate) async fn renew(
    State(state): State<Arc<AppState>>,
    State(arrival): State<Arc<Arrival>>,
    requester: Requester,
    TargetInstance { key, lane, format, .. }: TargetInstance,
    request: Request,
) -> Result<HttpResponse, HttpError> {
    let (head, _body) = request.into_parts();
    let client = &arrival.connection.client;
    let origin = request::origin(&head.headers);
    let is_from_client = origin == Origin::Client;
    // The command takes the key, so copy it only if the prober needs it afterward.
    let is_probed = is_from_client && client.heartbeats.is_some();
    let heartbeat = is_probed.then(|| ProbedHeartbeat {
        key: key.clone(),
        source: client.direct_source(&head.headers),
        resends_after_reset: resends_after_reset(&head.headers),
    });
    inject!(RejectsFromLocalState if !state.is_listed(&key) => return Ok(empty(StatusCode::NOT_FOUND)));
    let command = renewal(key, origin, &QueryParameters::new(head.uri.query()))?;
    let is_deferrable = is_from_client && head.extensions.get::<AfterIdle>().is_some();
    let mode = if is_deferrable { WriteMode::Deferrable } else { WriteMode::Immediate };
    // Freed before the wait for the commit, so that the next request reuses memory that is still in the CPU's cache.
    // The body stays, because hyper closes the connection if it is dropped before it has arrived.
    drop(head);

    Ok(match state.write(&requester, command, mode).await? {
        CommandOutcome::Done => {
            if let Some(heartbeat) = &heartbeat {
                watch_connection(&state, client, heartbeat);
            }
            empty(StatusCode::OK)
        }
        CommandOutcome::Conflict(Some(stored)) => {
            let document = match lane {
                Some(lane) => instance_document(format.full(), &lane.original_registration(&stored)),
                None => instance_document(format.full(), &stored),
            };
            text(StatusCode::CONFLICT, format.full().media_type(), document)
        }
        CommandOutcome::Conflict(None) => empty(StatusCode::CONFLICT),
        _ => empty(StatusCode::NOT_FOUND),
    })
}

/// The command for a heartbeat. Only a Eureka peer passes on an override, and only a client reports its own status.
fn renewal(key: InstanceKey, origin: Origin, parameters: &QueryParameters<'_>) -> Result<Command, HttpError> {
    let overridden = match origin {
        Origin::Replication => {
            parameters.status("overriddenstatus")?.filter(|status| *status != Status::Unknown)
        }
        Origin::Client | Origin::Import => None,
    };
    let reported = match origin {
        // Eureka ignores this parameter, so an unknown status is not an error.
        Origin::Client => parameters.first("status").and_then(|value| Status::from_exact(&value)),
        Origin::Replication | Origin::Import => None,
    };
    Ok(Command::Renew { key, last_dirty_ms: parameters.last_dirty_ms()?, overridden, reported, origin })
}

/// What the prober needs of a heartbeat's request.
struct ProbedHeartbeat {
    key: InstanceKey,
    /// `None` behind a proxy.
    source: Option<IpAddr>,
    resends_after_reset: bool,
}

/// Lets the prober suspect the instance when the connection that carries its heartbeats ends.
fn watch_connection(state: &AppState, client: &ConnectedClient, heartbeat: &ProbedHeartbeat) {
    let Some(prober) = &state.leases.prober else { return };
    let Some(heartbeats) = &client.heartbeats else { return };
    let is_newly_watched = prober.record_heartbeat(heartbeats, &heartbeat.key, heartbeat.source);
    if is_newly_watched && heartbeat.resends_after_reset {
        client.connection.enable_keepalive();
    }
}

/// A keepalive timeout during a brief network fault resets the client's next request. Go's `net/http` does not resend a
/// PUT, so it would lose that heartbeat.
fn resends_after_reset(headers: &HeaderMap) -> bool {
    // Kratos sends the second.
    const GO_AGENTS: [&[u8]; 2] = [b"Go-http-client/", b"go-eureka-client"];
    let agent = headers.get(USER_AGENT).map(|agent| agent.as_bytes()).unwrap_or_default();
    !GO_AGENTS.iter().any(|prefix| agent.starts_with(prefix))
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
        until @ (None | Some("removed")) => Command::SetStatus {
            key: key.clone(),
            status,
            last_dirty_ms,
            until_removed: until.is_some(),
            origin,
        },
        Some(duration) => Command::SetTimedOverride {
            key: key.clone(),
            status,
            duration_ms: override_duration_ms(duration)?,
        },
    };
    if parameters.flag("keep_minimum")? && status != Status::Up {
        state.check_change(&requester, [&key.app])?;
        let written = state.subscriptions.drains.commit_guarded(&requester, &[key], vec![command]).await?;
        return status_response(written.outcomes.first());
    }
    write_status(&state, &requester, command).await
}

pub(crate) fn override_duration_ms(text: &str) -> Result<u64, HttpError> {
    match parse_duration(text) {
        Ok(duration) if !duration.is_zero() && duration <= MAX_OVERRIDE_DURATION => Ok(millis(duration)),
        _ => Err(HttpError::BadParameter("until")),
    }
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
    status_response(Some(&state.write(requester, command, WriteMode::Immediate).await?))
}

fn status_response(outcome: Option<&CommandOutcome>) -> Result<HttpResponse, HttpError> {
    match outcome {
        Some(CommandOutcome::Done) => Ok(empty(StatusCode::OK)),
        Some(CommandOutcome::TooManyOverrides) => Err(HttpError::TooManyOverrides),
        _ => Ok(empty(StatusCode::NOT_FOUND)),
    }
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
