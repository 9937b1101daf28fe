//! `DELETE apps/{app}/{id}`: deregisters an instance.

use axum::http::StatusCode;
use axum::http::request::Parts;
use rs_registry_core::command::Command;
use rs_registry_core::registry::Outcome;

use crate::auth::audit::Requester;
use crate::http::answer::{Answer, empty};
use crate::http::error::HttpError;
use crate::http::request;
use crate::http::request::{InstancePath, Parameters};
use crate::http::state::AppState;

pub async fn cancel(
    state: &AppState,
    requester: &Requester,
    instance: InstancePath<'_>,
    head: &Parts,
) -> Result<Answer, HttpError> {
    let command = Command::Cancel { key: instance.key()?, origin: request::origin(&head.headers) };
    let requester = requester.because(Parameters::new(head.uri.query()).reason()?);
    Ok(match state.write(&requester, command).await? {
        Outcome::Done => empty(StatusCode::OK),
        _ => empty(StatusCode::NOT_FOUND),
    })
}
