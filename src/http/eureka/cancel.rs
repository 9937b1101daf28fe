//! `DELETE apps/{app}/{id}`: deregisters an instance.

use axum::http::StatusCode;
use axum::http::request::Parts;
use rs_registry_core::command::Command;
use rs_registry_core::registry::CommandOutcome;

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::request;
use crate::http::request::{InstancePath, QueryParameters};
use crate::http::response::{HttpResponse, empty};
use crate::http::state::AppState;
use crate::raft::propose::WriteMode;

pub(crate) async fn cancel(
    state: &AppState,
    requester: &Requester,
    instance: InstancePath<'_>,
    head: &Parts,
) -> Result<HttpResponse, HttpError> {
    let command = Command::Cancel { key: instance.key()?, origin: request::origin(&head.headers) };
    let requester = requester.with_reason(QueryParameters::new(head.uri.query()).reason()?);
    Ok(match state.write(&requester, command, WriteMode::Immediate).await? {
        CommandOutcome::Done => empty(StatusCode::OK),
        _ => empty(StatusCode::NOT_FOUND),
    })
}
