//! `POST peerreplication/batch`: a batch of changes replicated by, or imported from, a Eureka server. The
//! items are proposed together, and each gets its own response, in order.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{
    BatchAction, BatchItem, BatchItemResult, InstanceDocument, RequestFormat, decode_batch,
    encode_batch_response,
};
use rs_registry_core::registry::{
    AppName, CommandOutcome, InstanceId, InstanceKey, LaneName, MAX_INSTANCE_BYTES, Origin, Status,
};
use rs_registry_support::metrics::ReplicatedItems;

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::eureka::{register, rejection_log};
use crate::http::extract::Arrival;
use crate::http::request_body;
use crate::http::response::{HttpResponse, text};
use crate::http::state::AppState;
use crate::propose::WriteMode;
use crate::quota::Reservation;

/// rs-registry extension: marks a batch as an import instead of peer replication.
const IMPORT: HeaderName = HeaderName::from_static("x-registry-import");

/// A batch item after validation.
enum ValidatedItem {
    Proposed(BatchAction, Command),
    /// A registration that the sender has canceled since. It succeeds without a write.
    Superseded,
    /// The reason is set only for imports, which show it to the operator.
    Rejected(StatusCode, Option<String>),
}

/// Why an item was rejected, and the status code to return for it.
struct ItemRejection {
    status: StatusCode,
    reason: String,
}

pub(crate) async fn replicate(
    State(state): State<Arc<AppState>>,
    State(arrival): State<Arc<Arrival>>,
    requester: Requester,
    headers: HeaderMap,
    body: Body,
) -> Result<HttpResponse, HttpError> {
    register::negotiate(&requester, "", &headers)?;
    let lane = arrival.path.options.lane.as_ref();
    let items = read_items(&state, &headers, body).await;
    let mut items = items.inspect_err(|error| rejection_log::log(&requester, "", "", error))?;
    if let Some(lane) = lane {
        items.iter_mut().for_each(|item| move_to_lane(item, lane));
    }
    let origin = origin(&headers);
    let mut reservations = Vec::new();
    let items: Vec<ValidatedItem> =
        items.into_iter().map(|item| validate(&state, &requester, item, origin, &mut reservations)).collect();
    let commands: Vec<Command> = items.iter().filter_map(ValidatedItem::command).cloned().collect();
    let replicated = &state.metrics.replicated;
    let result = state.commit(&requester, &commands, WriteMode::Batch).await.map(|batch| batch.outcomes);
    let mut outcomes = result.inspect_err(|_| {
        replicated.unavailable.inc_by(items.len() as u64);
    })?;
    state.reregistrations.record(&commands, &outcomes);
    if let Some(lane) = lane {
        outcomes.iter_mut().for_each(|outcome| restore_names(outcome, lane));
    }
    let mut outcomes = outcomes.iter();
    let responses: Vec<BatchItemResult<'_>> =
        items.iter().map(|item| item_response(item, &mut outcomes)).collect();
    items
        .iter()
        .zip(&responses)
        .for_each(|(item, item_response)| record_outcome(replicated, item, item_response));
    Ok(text(StatusCode::OK, "application/json", encode_batch_response(&responses)))
}

async fn read_items(state: &AppState, headers: &HeaderMap, body: Body) -> Result<Vec<BatchItem>, HttpError> {
    let payload = request_body::read(state, headers, body).await?;
    if payload.format != RequestFormat::Json {
        return Err(request_body::parse_error(headers, payload.format, "replication batches must be JSON"));
    }
    decode_batch(&payload.bytes).map_err(|error| request_body::parse_error(headers, payload.format, error))
}

/// Rewrites an item to use its lane-qualified names.
fn move_to_lane(item: &mut BatchItem, lane: &LaneName) {
    item.app = lane.qualify_app(&item.app).into();
    item.instance = item.instance.take().map(|document| document.in_lane(lane));
}

/// Reverts the lane-qualified names, because the sender knows the instance by its original names.
fn restore_names(outcome: &mut CommandOutcome, lane: &LaneName) {
    if let CommandOutcome::Conflict(Some(stored)) = outcome {
        *stored = lane.original_registration(stored).into();
    }
}

impl ValidatedItem {
    fn command(&self) -> Option<&Command> {
        match self {
            ValidatedItem::Proposed(_, command) => Some(command),
            ValidatedItem::Superseded | ValidatedItem::Rejected(..) => None,
        }
    }
}

impl ItemRejection {
    /// Rejects an item that Eureka also fails on. Eureka returns 500, which makes the sender continue with
    /// the remaining items and not retry this one.
    fn internal_error(reason: impl ToString) -> Self {
        Self { status: StatusCode::INTERNAL_SERVER_ERROR, reason: reason.to_string() }
    }
}

fn origin(headers: &HeaderMap) -> Origin {
    let is_import = headers.get(IMPORT).is_some_and(|value| value.as_bytes() == b"true");
    if is_import { Origin::Import } else { Origin::Replication }
}

fn validate<'s>(
    state: &'s AppState,
    requester: &Requester,
    mut item: BatchItem,
    origin: Origin,
    reservations: &mut Vec<Reservation<'s>>,
) -> ValidatedItem {
    let instance = item.instance.take();
    let (action, command) = match command(&item, instance, origin) {
        Ok(parsed) => parsed,
        Err(ItemRejection { status, reason }) => {
            rejection_log::log(requester, &item.app, &item.id, &reason);
            return ValidatedItem::Rejected(status, None);
        }
    };
    let command = match state.authorize(requester, command) {
        Ok(command) if state.reregistrations.admit(&command) => command,
        Ok(_) => return ValidatedItem::Superseded,
        // Eureka peers do not know the `reason` field.
        Err(forbidden) => {
            let reason = (origin == Origin::Import).then(|| forbidden.to_string());
            return ValidatedItem::Rejected(StatusCode::FORBIDDEN, reason);
        }
    };
    match state.quota.reserve(&state.state_machine, &command) {
        Ok(reservation) => {
            reservations.extend(reservation);
            ValidatedItem::Proposed(action, command)
        }
        Err(error) => {
            rejection_log::log(requester, &item.app, &item.id, &error);
            if origin == Origin::Import {
                // In a batch, 409 means that a client owns the instance.
                ValidatedItem::Rejected(StatusCode::INSUFFICIENT_STORAGE, Some(error.to_string()))
            } else {
                ValidatedItem::Rejected(StatusCode::OK, None)
            }
        }
    }
}

/// Eureka peers get 200 even for a rejected registration; they would otherwise retry it indefinitely.
fn registration(
    app: &str,
    instance: Option<InstanceDocument>,
    origin: Origin,
) -> Result<Command, ItemRejection> {
    let reject = |rejection, reason| {
        let status = if origin == Origin::Import { rejection } else { StatusCode::OK };
        ItemRejection { status, reason }
    };
    let document = instance.ok_or_else(|| ItemRejection::internal_error("missing instanceInfo"))?;
    let accepted = document
        .into_registration(app)
        .map_err(|rejection| reject(StatusCode::BAD_REQUEST, rejection.to_string()))?;
    if accepted.instance.stored_bytes() > MAX_INSTANCE_BYTES {
        return Err(reject(StatusCode::PAYLOAD_TOO_LARGE, HttpError::TooLarge.to_string()));
    }
    Ok(Command::Register {
        key: accepted.key,
        instance: accepted.instance.into(),
        last_dirty_ms: accepted.last_dirty_ms,
        origin,
    })
}

fn command(
    item: &BatchItem,
    instance: Option<InstanceDocument>,
    origin: Origin,
) -> Result<(BatchAction, Command), ItemRejection> {
    if let Some(error) = &item.decode_error {
        return Err(ItemRejection::internal_error(error));
    }
    let action = item.action.ok_or_else(|| ItemRejection::internal_error("missing action"))?;
    let last_dirty_ms = item.last_dirty_ms;
    let no_status = || ItemRejection::internal_error("missing or invalid status");
    let status = item.status.as_ref().map(|value| value.valid().ok_or_else(no_status)).transpose();
    let command = match action {
        BatchAction::Register => registration(&item.app, instance, origin)?,
        BatchAction::Cancel => Command::Cancel { key: key(item)?, origin },
        BatchAction::StatusUpdate => Command::SetStatus {
            key: key(item)?,
            status: status?.ok_or_else(no_status)?,
            last_dirty_ms,
            until_removed: false,
            origin,
        },
        BatchAction::DeleteStatusOverride => {
            Command::RemoveStatus { key: key(item)?, status: status?, last_dirty_ms, origin }
        }
        BatchAction::Heartbeat => {
            let overridden = item.overridden_status.as_ref().and_then(|value| value.valid());
            let overridden = overridden.filter(|status| *status != Status::Unknown);
            Command::Renew { key: key(item)?, last_dirty_ms, overridden, reported: None, origin }
        }
    };
    Ok((action, command))
}

fn key(item: &BatchItem) -> Result<InstanceKey, ItemRejection> {
    let parsed =
        AppName::parse(&item.app).and_then(|app| Ok(InstanceKey::new(app, InstanceId::parse(&item.id)?)));
    parsed.map_err(ItemRejection::internal_error)
}

fn item_response<'o>(
    item: &'o ValidatedItem,
    outcomes: &mut impl Iterator<Item = &'o CommandOutcome>,
) -> BatchItemResult<'o> {
    let status =
        |status: StatusCode| BatchItemResult { status_code: status.as_u16(), entity: None, reason: None };
    let action = match item {
        ValidatedItem::Rejected(code, reason) => {
            return BatchItemResult { reason: reason.as_deref(), ..status(*code) };
        }
        ValidatedItem::Superseded => return status(StatusCode::OK),
        ValidatedItem::Proposed(action, _) => action,
    };
    match outcomes.next() {
        Some(CommandOutcome::Conflict(stored)) => {
            BatchItemResult { entity: stored.as_deref(), ..status(StatusCode::CONFLICT) }
        }
        Some(CommandOutcome::NotFound) if *action != BatchAction::Register => status(StatusCode::NOT_FOUND),
        Some(_) => status(StatusCode::OK),
        None => status(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

fn record_outcome(replicated: &ReplicatedItems, item: &ValidatedItem, item_response: &BatchItemResult<'_>) {
    let counter = match (item, StatusCode::from_u16(item_response.status_code)) {
        (ValidatedItem::Rejected(..), _) => &replicated.rejected,
        (_, Ok(StatusCode::OK)) => &replicated.done,
        (_, Ok(StatusCode::NOT_FOUND)) => &replicated.not_found,
        (_, Ok(StatusCode::CONFLICT)) => &replicated.conflict,
        _ => &replicated.unavailable,
    };
    counter.inc();
}
