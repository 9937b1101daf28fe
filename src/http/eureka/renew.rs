//! `PUT apps/{app}/{id}`: renews a lease. The outcome always comes from the Raft log, never from possibly
//! stale local state: a wrong 404 makes the client re-register, and a wrong 200 hides a lost lease.

use axum::http::StatusCode;
use axum::http::request::Parts;
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{WireFormat, instance_document};
use rs_registry_core::registry::{CommandOutcome, LaneName, Origin, Status};

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::request::{self, AfterIdle, InstancePath, QueryParameters};
use crate::http::response::{HttpResponse, empty, text};
use crate::http::state::AppState;
use crate::raft::propose::WriteMode;

pub(crate) async fn renew(
    state: &AppState,
    requester: &Requester,
    instance: InstancePath<'_>,
    lane: Option<&LaneName>,
    head: &Parts,
    format: WireFormat,
) -> Result<HttpResponse, HttpError> {
    let origin = request::origin(&head.headers);
    let parameters = QueryParameters::new(head.uri.query());
    let overridden = match origin {
        Origin::Replication => {
            parameters.status("overriddenstatus")?.filter(|status| *status != Status::Unknown)
        }
        Origin::Client | Origin::Import => None,
    };
    // Eureka ignores this parameter, so an unknown status is not an error.
    let reported = parameters.first("status").and_then(|value| Status::from_exact(&value));
    let command = Command::Renew {
        key: instance.key()?,
        last_dirty_ms: parameters.last_dirty_ms()?,
        overridden,
        reported: reported.filter(|_| origin == Origin::Client),
        origin,
    };
    #[cfg(feature = "injected-bugs")]
    if crate::injected_bugs::rejects_renewal_locally(&command, &state.state_machine) {
        return Ok(empty(StatusCode::NOT_FOUND));
    }
    let deferrable = origin == Origin::Client && head.extensions.get::<AfterIdle>().is_some();
    let mode = if deferrable { WriteMode::Deferrable } else { WriteMode::Immediate };
    let outcome = state.write(requester, command, mode).await?;
    Ok(match outcome {
        CommandOutcome::Done => empty(StatusCode::OK),
        CommandOutcome::Conflict(Some(stored)) => {
            let format = format.full();
            let stored = lane.map_or_else(|| (*stored).clone(), |lane| lane.original_registration(&stored));
            text(StatusCode::CONFLICT, format.media_type(), instance_document(format, &stored))
        }
        CommandOutcome::Conflict(None) => empty(StatusCode::CONFLICT),
        _ => empty(StatusCode::NOT_FOUND),
    })
}
