//! `POST peerreplication/batch`: a batch of changes replicated by, or imported from, a Eureka server. The
//! items are proposed together, and each gets its own response, in order.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{
    BatchAction, BatchItem, Document, ItemAnswer, RequestFormat, decode_batch, encode_batch_response,
};
use rs_registry_core::registry::{
    AppName, InstanceId, Key, LaneName, MAX_INSTANCE_BYTES, Origin, Outcome, Status,
};
use rs_registry_support::metrics::ReplicatedItems;

use crate::auth::audit::Requester;
use crate::http::answer::{Answer, text};
use crate::http::error::HttpError;
use crate::http::eureka::refusals;
use crate::http::request_body;
use crate::http::state::AppState;

/// rs-registry extension: marks a batch as an import instead of peer replication.
const IMPORT: HeaderName = HeaderName::from_static("x-registry-import");

/// A batch item after validation.
enum Item {
    Proposed(BatchAction, Command),
    /// The reason is set only for imports, which show it to the operator.
    Answered(StatusCode, Option<String>),
}

/// Why an item was rejected, and the status code to return for it.
struct Refused {
    status: StatusCode,
    reason: String,
}

pub async fn replicate(
    state: &AppState,
    requester: &Requester,
    lane: Option<&LaneName>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Answer, HttpError> {
    let items = sent_items(state, headers, body).await;
    let mut items = items.inspect_err(|error| refusals::log(requester, "", "", error))?;
    if let Some(lane) = lane {
        items.iter_mut().for_each(|item| move_to_lane(item, lane));
    }
    let origin = origin(headers);
    let items: Vec<Item> = items.into_iter().map(|item| checked(state, requester, item, origin)).collect();
    let commands: Vec<Command> = items.iter().filter_map(Item::command).cloned().collect();
    let replicated = &state.metrics.replicated;
    let decided = state.write_all(requester, &commands).await;
    let mut outcomes = decided.inspect_err(|_| {
        replicated.unavailable.inc_by(items.len() as u64);
    })?;
    if let Some(lane) = lane {
        outcomes.iter_mut().for_each(|outcome| restore_names(outcome, lane));
    }
    let mut outcomes = outcomes.iter();
    let answers: Vec<ItemAnswer<'_>> = items.iter().map(|item| answer(item, &mut outcomes)).collect();
    items.iter().zip(&answers).for_each(|(item, answer)| count(replicated, item, answer));
    Ok(text(StatusCode::OK, "application/json", encode_batch_response(&answers)))
}

async fn sent_items(state: &AppState, headers: &HeaderMap, body: Body) -> Result<Vec<BatchItem>, HttpError> {
    let sent = request_body::read(state, headers, body).await?;
    if sent.format != RequestFormat::Json {
        return Err(request_body::unreadable(headers, sent.format, "replication batches must be JSON"));
    }
    decode_batch(&sent.bytes).map_err(|error| request_body::unreadable(headers, sent.format, error))
}

/// Rewrites an item to use its lane-qualified names.
fn move_to_lane(item: &mut BatchItem, lane: &LaneName) {
    item.app = lane.application(&item.app).into();
    item.instance = item.instance.take().map(|document| document.in_lane(lane));
}

/// Reverts the lane-qualified names, because the sender knows the instance by its original names.
fn restore_names(outcome: &mut Outcome, lane: &LaneName) {
    if let Outcome::Conflict(Some(stored)) = outcome {
        *stored = lane.as_sent(stored).into();
    }
}

impl Item {
    fn command(&self) -> Option<&Command> {
        match self {
            Item::Proposed(_, command) => Some(command),
            Item::Answered(..) => None,
        }
    }
}

impl Refused {
    /// Rejects an item that Eureka also fails on. Eureka returns 500, which makes the sender continue with
    /// the remaining items and not retry this one.
    fn failed(reason: impl ToString) -> Self {
        Self { status: StatusCode::INTERNAL_SERVER_ERROR, reason: reason.to_string() }
    }
}

fn origin(headers: &HeaderMap) -> Origin {
    let is_import = headers.get(IMPORT).is_some_and(|value| value.as_bytes() == b"true");
    if is_import { Origin::Import } else { Origin::Replication }
}

fn checked(state: &AppState, requester: &Requester, mut item: BatchItem, origin: Origin) -> Item {
    let instance = item.instance.take();
    let (action, command) = match command(&item, instance, origin) {
        Ok(made) => made,
        Err(Refused { status, reason }) => {
            refusals::log(requester, &item.app, &item.id, &reason);
            return Item::Answered(status, None);
        }
    };
    match state.permitted(requester, command) {
        Ok(command) => Item::Proposed(action, command),
        // Eureka peers do not know the `reason` field.
        Err(forbidden) => {
            let reason = (origin == Origin::Import).then(|| forbidden.to_string());
            Item::Answered(StatusCode::FORBIDDEN, reason)
        }
    }
}

/// Eureka peers get 200 even for a rejected registration; they would otherwise retry it indefinitely.
fn registration(app: &str, instance: Option<Document>, origin: Origin) -> Result<Command, Refused> {
    let refused = |refusal, reason| {
        let status = if origin == Origin::Import { refusal } else { StatusCode::OK };
        Refused { status, reason }
    };
    let document = instance.ok_or_else(|| Refused::failed("missing instanceInfo"))?;
    let accepted = document
        .into_registration(app)
        .map_err(|refusal| refused(StatusCode::BAD_REQUEST, refusal.to_string()))?;
    if accepted.instance.stored_bytes() > MAX_INSTANCE_BYTES {
        return Err(refused(StatusCode::PAYLOAD_TOO_LARGE, HttpError::TooLarge.to_string()));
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
    instance: Option<Document>,
    origin: Origin,
) -> Result<(BatchAction, Command), Refused> {
    if let Some(error) = &item.unreadable {
        return Err(Refused::failed(error));
    }
    let action = item.action.ok_or_else(|| Refused::failed("missing action"))?;
    let last_dirty_ms = item.last_dirty_ms;
    let no_status = || Refused::failed("missing or invalid status");
    let status = item.status.as_ref().map(|word| word.known().ok_or_else(no_status)).transpose();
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
            let overridden = item.overridden_status.as_ref().and_then(|word| word.known());
            let overridden = overridden.filter(|status| *status != Status::Unknown);
            Command::Renew { key: key(item)?, last_dirty_ms, overridden, reported: None, origin }
        }
    };
    Ok((action, command))
}

fn key(item: &BatchItem) -> Result<Key, Refused> {
    let parsed = AppName::parse(&item.app).and_then(|app| Ok(Key::new(app, InstanceId::parse(&item.id)?)));
    parsed.map_err(Refused::failed)
}

fn answer<'o>(item: &'o Item, outcomes: &mut impl Iterator<Item = &'o Outcome>) -> ItemAnswer<'o> {
    let status = |status: StatusCode| ItemAnswer { status_code: status.as_u16(), entity: None, reason: None };
    let action = match item {
        Item::Answered(code, reason) => return ItemAnswer { reason: reason.as_deref(), ..status(*code) },
        Item::Proposed(action, _) => action,
    };
    match outcomes.next() {
        Some(Outcome::Conflict(stored)) => {
            ItemAnswer { entity: stored.as_deref(), ..status(StatusCode::CONFLICT) }
        }
        Some(Outcome::NotFound) if *action != BatchAction::Register => status(StatusCode::NOT_FOUND),
        Some(_) => status(StatusCode::OK),
        None => status(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

fn count(replicated: &ReplicatedItems, item: &Item, answer: &ItemAnswer<'_>) {
    let counter = match (item, StatusCode::from_u16(answer.status_code)) {
        (Item::Answered(..), _) => &replicated.refused,
        (_, Ok(StatusCode::OK)) => &replicated.done,
        (_, Ok(StatusCode::NOT_FOUND)) => &replicated.not_found,
        (_, Ok(StatusCode::CONFLICT)) => &replicated.conflict,
        _ => &replicated.unavailable,
    };
    counter.inc();
}
