//! `PUT apps/{app}/{id}`: renews a lease. The outcome always comes from the Raft log, never from possibly
//! stale local state: a wrong 404 makes the client re-register, and a wrong 200 hides a lost lease.

use axum::http::StatusCode;
use axum::http::request::Parts;
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{WireFormat, instance_document};
use rs_registry_core::registry::{LaneName, Origin, Outcome, Status};

use crate::auth::audit::Requester;
use crate::http::answer::{Answer, empty, text};
use crate::http::error::HttpError;
use crate::http::request::{self, AfterPause, InstancePath, Parameters};
use crate::http::state::AppState;

pub async fn renew(
    state: &AppState,
    requester: &Requester,
    instance: InstancePath<'_>,
    lane: Option<&LaneName>,
    head: &Parts,
    format: WireFormat,
) -> Result<Answer, HttpError> {
    let origin = request::origin(&head.headers);
    let parameters = Parameters::new(head.uri.query());
    let overridden = match origin {
        Origin::Replication => {
            parameters.status("overriddenstatus")?.filter(|status| *status != Status::Unknown)
        }
        Origin::Client | Origin::Import => None,
    };
    // Eureka ignores this parameter, so an unknown status is not an error.
    let reported = parameters.first("status").and_then(|word| Status::from_exact(&word));
    let command = Command::Renew {
        key: instance.key()?,
        last_dirty_ms: parameters.last_dirty_ms()?,
        overridden,
        reported: reported.filter(|_| origin == Origin::Client),
        origin,
    };
    #[cfg(feature = "planted-bugs")]
    if crate::planted::denies(&command, &state.state_machine) {
        return Ok(empty(StatusCode::NOT_FOUND));
    }
    let deferrable = origin == Origin::Client && head.extensions.get::<AfterPause>().is_some();
    let outcome = if deferrable {
        state.write_deferrable(requester, command).await?
    } else {
        state.write(requester, command).await?
    };
    Ok(match outcome {
        Outcome::Done => empty(StatusCode::OK),
        Outcome::Conflict(Some(stored)) => {
            let format = format.full();
            let stored = lane.map_or_else(|| (*stored).clone(), |lane| lane.as_sent(&stored));
            text(StatusCode::CONFLICT, format.media_type(), instance_document(format, &stored))
        }
        Outcome::Conflict(None) => empty(StatusCode::CONFLICT),
        _ => empty(StatusCode::NOT_FOUND),
    })
}
