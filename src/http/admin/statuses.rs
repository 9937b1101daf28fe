//! `POST /api/statuses`: sets or removes the operator overrides of several instances.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use rs_registry_api::instances::StatusRequest;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{CommandOutcome, InstanceKey, Origin, Status};

use crate::auth::audit::Requester;
use crate::drain::guard;
use crate::http::error::{ApiError, HttpError};
use crate::http::eureka::instance::override_duration_ms;
use crate::http::extract::Query;
use crate::http::request::{instance_keys, reason};
use crate::http::request_body::Json;
use crate::http::response::{HttpResponse, empty};
use crate::http::state::AppState;

pub(crate) async fn set_statuses(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    query: Query,
    Json(request): Json<StatusRequest>,
) -> Result<HttpResponse, ApiError> {
    let keys = instance_keys(&request.instances)?;
    let status =
        request.status.map(|name| Status::from_exact(&name).ok_or(HttpError::BadParameter("status")));
    let status = status.transpose()?;
    let duration_ms = request.until.as_deref().filter(|until| *until != "removed").map(override_duration_ms);
    let duration_ms = duration_ms.transpose()?;
    let takes_out = status.is_some_and(|status| status != Status::Up);
    let keeps_minimum = query.parameters().flag("keep_minimum")? && takes_out;
    let requester = requester.with_reason(reason(request.reason.as_deref())?);
    state.check_change(&requester, keys.iter().map(|key| &key.app))?;

    for (batch, guarded) in guard::batches(&keys, keeps_minimum) {
        let commands = batch.iter().map(|key| command(key.clone(), status, duration_ms)).collect();
        let written = state.subscriptions.drains.commit_guarded(&requester, guarded, commands).await?;
        if written.outcomes.contains(&CommandOutcome::TooManyOverrides) {
            return Err(HttpError::TooManyOverrides.into());
        }
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

fn command(key: InstanceKey, status: Option<Status>, duration_ms: Option<u64>) -> Command {
    let origin = Origin::Client;
    match (status, duration_ms) {
        (None, _) => Command::RemoveStatus { key, status: None, last_dirty_ms: None, origin },
        (Some(status), None) => {
            Command::SetStatus { key, status, last_dirty_ms: None, until_removed: true, origin }
        }
        (Some(status), Some(duration_ms)) => Command::SetTimedOverride { key, status, duration_ms },
    }
}
