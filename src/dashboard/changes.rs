//! `/api/changes`: registry events, newest first. Similar events within one minute are grouped into one row,
//! optionally across applications.

use std::collections::{HashMap, HashSet};

use rs_registry_core::registry::{AppName, Author, InstanceId, Status};
use serde::Serialize;
use serde_json::{Value, json};

use super::instance_list::QueryError;
use crate::dashboard::event_log::{EventKind, EventLogSnapshot, FieldChange, InstanceDiff, LoggedEvent};

const DEFAULT_LIMIT: usize = 50;
const MAX_LIMIT: usize = 200;
/// Similar events within this window are grouped into one row.
const GROUPING_WINDOW_MS: i64 = 60_000;
/// Maximum number of instance IDs or application names listed in a row.
const MAX_LISTED_NAMES: usize = 20;
const PARAMETERS: &str = "app, id, zone, who, kind, until, causes, before or limit";

/// Valid values of the `kind` parameter, in addition to the alias `gone`.
const KINDS: [&str; 12] = [
    "registered",
    "cancelled",
    "expired",
    "taken_out",
    "put_back",
    "overridden",
    "status",
    "metadata",
    "document",
    "self_preservation",
    "leader",
    "node",
];

/// Filters and pagination for the change list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChangesQuery {
    app: Option<String>,
    id: Option<String>,
    zone: Option<String>,
    who: Option<String>,
    kinds: Vec<String>,
    /// Inclusive upper bound on the event time.
    until_ms: Option<i64>,
    /// Whether to group similar events across applications.
    by_cause: bool,
    before: Option<u64>,
    limit: Option<usize>,
}

impl ChangesQuery {
    pub(crate) fn parse(parameters: impl IntoIterator<Item = (String, String)>) -> Result<Self, QueryError> {
        let mut query = Self::default();
        for (name, value) in parameters {
            let invalid = |name, wanted| QueryError::InvalidValue { name, wanted };
            match name.as_str() {
                "app" => query.app = Some(value.to_uppercase()),
                "id" => query.id = Some(value),
                "zone" => query.zone = Some(value),
                "who" => query.who = Some(value.to_lowercase()),
                "kind" if value == "gone" => query.kinds.extend(["cancelled", "expired"].map(str::to_owned)),
                "kind" if KINDS.contains(&value.as_str()) => query.kinds.push(value),
                "kind" => return Err(invalid("kind", "an event kind, such as taken_out or gone")),
                "until" => {
                    let until_ms =
                        value.parse().map_err(|_| invalid("until", "a time in epoch milliseconds"))?;
                    query.until_ms = Some(until_ms);
                }
                "causes" if value == "yes" || value == "no" => query.by_cause = value == "yes",
                "causes" => return Err(invalid("causes", "yes or no")),
                "before" => query.before = Some(value.parse().map_err(|_| invalid("before", "a number"))?),
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
                    query.limit = Some(limit.ok_or_else(|| invalid("limit", "a number from 1 to 200"))?);
                }
                _ => return Err(QueryError::UnknownParameter { name, known: PARAMETERS }),
            }
        }
        Ok(query)
    }

    fn matches(&self, record: &LoggedEvent, kind: &str) -> bool {
        let matches_filter = |expected: &Option<String>, actual: Option<&str>| {
            expected.as_deref().is_none_or(|expected| actual == Some(expected))
        };
        matches_filter(&self.app, record.app.as_ref().map(|app| app.as_str()))
            && matches_filter(&self.id, record.id.as_ref().map(|id| id.as_str()))
            && matches_filter(&self.zone, record.zone.as_deref())
            && self.until_ms.is_none_or(|until_ms| record.at_ms <= until_ms)
            && self.who.as_ref().is_none_or(|who| record.author.user.to_lowercase() == *who)
            && (self.kinds.is_empty() || self.kinds.iter().any(|expected| expected == kind))
    }
}

/// A page of changes. Pass `next` as the `before` parameter to fetch the next page.
#[derive(Debug, Serialize)]
pub(crate) struct ChangeList {
    now_ms: i64,
    since_ms: i64,
    next: Option<u64>,
    changes: Vec<ChangeRow>,
}

/// A single event, or a group of similar events.
#[derive(Debug, Serialize)]
struct ChangeRow {
    seq: u64,
    at_ms: i64,
    kind: &'static str,
    /// `None` for cluster events and for rows that span several applications.
    app: Option<String>,
    zone: Option<String>,
    instances: u64,
    ids: Vec<String>,
    application_count: usize,
    /// A sample of the applications, if the row spans more than one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    applications: Vec<String>,
    /// Instances already counted, so that repeated changes to one instance count once.
    #[serde(skip)]
    counted: HashMap<AppName, HashSet<InstanceId>>,
    who: Option<String>,
    reason: Option<String>,
    #[serde(flatten)]
    details: Value,
}

/// Classifies an event. Returns `None` if nothing changed.
fn kind(event: &EventKind) -> Option<&'static str> {
    Some(match event {
        EventKind::Registered { .. } => "registered",
        EventKind::Cancelled => "cancelled",
        EventKind::Expired => "expired",
        EventKind::PreservationActivated { .. } | EventKind::PreservationDeactivated => "self_preservation",
        EventKind::LeaderChanged { .. } => "leader",
        EventKind::NodeUnreachable { .. } | EventKind::NodeRecovered { .. } => "node",
        EventKind::Changed(InstanceDiff { status, overridden, fields, .. }) => {
            match (overridden.0 == overridden.1, overridden.1) {
                (false, Some(Status::OutOfService)) => "taken_out",
                (false, Some(_)) => "overridden",
                (false, None) => "put_back",
                _ if status.0 != status.1 => "status",
                _ if !fields.is_empty() && fields.iter().all(|field| field.is_metadata) => "metadata",
                _ if !fields.is_empty() => "document",
                _ => return None,
            }
        }
    })
}

fn details(event: &EventKind) -> Value {
    match event {
        EventKind::Changed(difference) => difference_json(difference),
        EventKind::PreservationActivated { overdue: silent, leases } => {
            json!({"begins": true, "silent": silent, "leases": leases})
        }
        EventKind::PreservationDeactivated => json!({"begins": false}),
        EventKind::LeaderChanged { node_id } => json!({"node_id": node_id}),
        EventKind::NodeUnreachable { node_id } => json!({"node_id": node_id, "answers": false}),
        EventKind::NodeRecovered { node_id } => json!({"node_id": node_id, "answers": true}),
        EventKind::Registered { .. } | EventKind::Cancelled | EventKind::Expired => json!({}),
    }
}

/// Serializes an event's diff for the change list and the instance details.
pub(super) fn difference_json(difference: &InstanceDiff) -> Value {
    let status_name = |status: Option<Status>| status.map(Status::as_str);
    let InstanceDiff { status, overridden, fields, .. } = difference;
    json!({
        "status": [status.0.as_str(), status.1.as_str()],
        "overridden": [status_name(overridden.0), status_name(overridden.1)],
        "fields": fields.iter().map(field_json).collect::<Vec<_>>(),
    })
}

fn field_json(field: &FieldChange) -> Value {
    json!({"name": field.name, "is_metadata": field.is_metadata, "former": field.old, "new": field.new})
}

/// Returns the author's name and reason, mapping empty strings to `None`.
pub(super) fn author_and_reason(author_and_reason: &Author) -> (Option<String>, Option<String>) {
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    (text(&author_and_reason.user), text(&author_and_reason.reason))
}

impl ChangeRow {
    fn new(record: &LoggedEvent, kind: &'static str, details: Value) -> Self {
        let (who, reason) = author_and_reason(&record.author);
        Self {
            seq: record.seq,
            at_ms: record.at_ms,
            kind,
            app: record.app.as_ref().map(ToString::to_string),
            zone: record.zone.as_deref().map(str::to_owned),
            instances: 0,
            ids: Vec::new(),
            application_count: 0,
            applications: Vec::new(),
            counted: HashMap::new(),
            who,
            reason,
            details,
        }
    }

    /// Returns the key that events are grouped by, or `None` for cluster events, which are never grouped.
    fn group_key(&self, by_cause: bool) -> Option<GroupKey> {
        let app = self.app.clone()?;
        let app = (!by_cause).then_some(app);
        Some((self.kind, app, self.who.clone(), self.reason.clone(), self.details.to_string()))
    }

    /// Adds an event to this row. Must also be called for the row's first event.
    fn add(&mut self, record: &LoggedEvent) {
        self.zone = self.zone.take().filter(|zone| record.zone.as_deref() == Some(zone));
        let Some(app) = &record.app else { return };
        if !self.counted.contains_key(app) {
            self.add_application(app);
        }
        let seen_ids = self.counted.entry(app.clone()).or_default();
        let new_id = record.id.as_ref().filter(|id| seen_ids.insert((*id).clone()));
        self.instances += match record.event {
            // A batch registration event carries only the first instance's ID.
            EventKind::Registered { instances } => {
                u64::from(instances).saturating_sub(u64::from(new_id.is_none()))
            }
            _ => u64::from(new_id.is_some()),
        };
        // IDs are ambiguous in a row that spans several applications.
        if let Some(id) = new_id.filter(|_| self.applications.is_empty() && self.ids.len() < MAX_LISTED_NAMES)
        {
            self.ids.push(id.to_string());
        }
    }

    fn add_application(&mut self, app: &AppName) {
        self.application_count += 1;
        if self.application_count == 1 {
            return;
        }
        self.ids.clear();
        self.applications.extend(self.app.take());
        if self.applications.len() < MAX_LISTED_NAMES {
            self.applications.push(app.to_string());
        }
    }
}

/// `(kind, application, author, reason, details)`. The application is `None` when grouping by cause.
type GroupKey = (&'static str, Option<String>, Option<String>, Option<String>, String);

/// Returns the page of changes that match `query`.
pub(crate) fn changes(events: &EventLogSnapshot, query: &ChangesQuery, now_ms: i64) -> ChangeList {
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
    let mut rows: Vec<ChangeRow> = Vec::new();
    // Index of the last row per key. Earlier rows with that key are already outside the grouping window.
    let mut row_indexes: HashMap<GroupKey, usize> = HashMap::new();
    let mut next = None;
    let records = events.newest_first.iter().map(|record| &**record);
    for record in records.filter(|record| query.before.is_none_or(|before| record.seq < before)) {
        let Some(kind) = kind(&record.event).filter(|kind| query.matches(record, kind)) else {
            continue;
        };
        let mut row = ChangeRow::new(record, kind, details(&record.event));
        let group_key = row.group_key(query.by_cause);
        let row_index = group_key.as_ref().and_then(|group_key| row_indexes.get(group_key));
        let existing_row = row_index.and_then(|row_index| rows.get_mut(*row_index));
        if let Some(existing_row) =
            existing_row.filter(|existing_row| existing_row.at_ms - row.at_ms <= GROUPING_WINDOW_MS)
        {
            existing_row.add(record);
            continue;
        }
        if rows.len() == limit {
            // `before` is exclusive, so the next page starts with this event.
            next = Some(record.seq + 1);
            break;
        }
        row_indexes.extend(group_key.map(|group_key| (group_key, rows.len())));
        row.add(record);
        rows.push(row);
    }
    ChangeList { now_ms, since_ms: events.since_ms, next, changes: rows }
}

#[cfg(test)]
mod tests;
