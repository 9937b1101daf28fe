//! `/api/changes`: registry events, newest first. Similar events within one minute are grouped into one row,
//! optionally across applications.

use std::collections::{HashMap, HashSet};

use rs_registry_api::changes::{self as api, ChangeDetails, ChangeKind, ChangeList, ChangeRow, FieldDiff};
use rs_registry_core::registry::{AppName, Author, InstanceId, Status};

use super::instance_list::QueryError;
use crate::dashboard::event_log::{EventKind, EventLogSnapshot, FieldChange, InstanceDiff, LoggedEvent};

const DEFAULT_LIMIT: usize = 50;
const MAX_LIMIT: usize = 200;
/// Similar events within this window are grouped into one row.
const GROUPING_WINDOW_MS: i64 = 60_000;
/// Maximum number of instance IDs or application names listed in a row.
const MAX_LISTED_NAMES: usize = 20;
const PARAMETERS: &str = "app, id, zone, who, kind, until, causes, before or limit";

/// Filters and pagination for the change list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChangesQuery {
    app: Option<String>,
    id: Option<String>,
    zone: Option<String>,
    who: Option<String>,
    kinds: Vec<ChangeKind>,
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
                "kind" if value == "gone" => query.kinds.extend([ChangeKind::Cancelled, ChangeKind::Expired]),
                "kind" => match serde_json::from_value(value.into()) {
                    Ok(ChangeKind::Other(_)) | Err(_) => {
                        return Err(invalid("kind", "an event kind, such as taken_out or gone"));
                    }
                    Ok(kind) => query.kinds.push(kind),
                },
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

    fn matches(&self, record: &LoggedEvent, kind: &ChangeKind) -> bool {
        let matches_filter = |expected: &Option<String>, actual: Option<&str>| {
            expected.as_deref().is_none_or(|expected| actual == Some(expected))
        };
        matches_filter(&self.app, record.app.as_ref().map(|app| app.as_str()))
            && matches_filter(&self.id, record.id.as_ref().map(|id| id.as_str()))
            && matches_filter(&self.zone, record.zone.as_deref())
            && self.until_ms.is_none_or(|until_ms| record.at_ms <= until_ms)
            && self.who.as_ref().is_none_or(|who| record.author.user.to_lowercase() == *who)
            && (self.kinds.is_empty() || self.kinds.contains(kind))
    }
}

/// A single event, or a group of similar events.
struct ChangeGroup {
    row: ChangeRow,
    /// Instances already counted, so that repeated changes to one instance count once.
    counted: HashMap<AppName, HashSet<InstanceId>>,
}

/// Classifies an event. Returns `None` if nothing changed.
fn kind(event: &EventKind) -> Option<ChangeKind> {
    Some(match event {
        EventKind::Registered { .. } => ChangeKind::Registered,
        EventKind::Cancelled => ChangeKind::Cancelled,
        EventKind::Expired => ChangeKind::Expired,
        EventKind::PreservationActivated { .. } | EventKind::PreservationDeactivated => {
            ChangeKind::SelfPreservation
        }
        EventKind::LeaderChanged { .. } => ChangeKind::Leader,
        EventKind::NodeUnreachable { .. } | EventKind::NodeRecovered { .. } => ChangeKind::Node,
        EventKind::Changed(InstanceDiff { status, overridden, fields, .. }) => {
            match (overridden.0 == overridden.1, overridden.1) {
                (false, Some(Status::OutOfService)) => ChangeKind::TakenOut,
                (false, Some(_)) => ChangeKind::Overridden,
                (false, None) => ChangeKind::PutBack,
                _ if status.0 != status.1 => ChangeKind::Status,
                _ if !fields.is_empty() && fields.iter().all(|field| field.is_metadata) => {
                    ChangeKind::Metadata
                }
                _ if !fields.is_empty() => ChangeKind::Document,
                _ => return None,
            }
        }
    })
}

fn details(event: &EventKind) -> ChangeDetails {
    let none = ChangeDetails::default();
    match *event {
        EventKind::Changed(ref difference) => ChangeDetails { diff: api_diff(difference), ..none },
        EventKind::PreservationActivated { overdue, leases } => {
            ChangeDetails { begins: Some(true), overdue: Some(overdue), leases: Some(leases), ..none }
        }
        EventKind::PreservationDeactivated => ChangeDetails { begins: Some(false), ..none },
        EventKind::LeaderChanged { node_id } => ChangeDetails { node_id: Some(node_id), ..none },
        EventKind::NodeUnreachable { node_id } | EventKind::NodeRecovered { node_id } => {
            let answers = Some(matches!(event, EventKind::NodeRecovered { .. }));
            ChangeDetails { node_id: Some(Some(node_id)), answers, ..none }
        }
        EventKind::Registered { .. } | EventKind::Cancelled | EventKind::Expired => none,
    }
}

pub(super) fn api_diff(InstanceDiff { status, overridden, fields, .. }: &InstanceDiff) -> api::InstanceDiff {
    let name = |status: Status| status.as_str().to_owned();
    let field = |field: &FieldChange| FieldDiff {
        name: field.name.to_string(),
        is_metadata: field.is_metadata,
        old: field.old.as_deref().map(str::to_owned),
        new: field.new.as_deref().map(str::to_owned),
    };
    api::InstanceDiff {
        status: Some((name(status.0), name(status.1))),
        overridden: Some((overridden.0.map(name), overridden.1.map(name))),
        fields: Some(fields.iter().map(field).collect()),
    }
}

/// Returns the author's name and reason, mapping empty strings to `None`.
pub(super) fn author_and_reason(author: &Author) -> (Option<String>, Option<String>) {
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    (text(&author.user), text(&author.reason))
}

impl ChangeGroup {
    fn new(record: &LoggedEvent, kind: ChangeKind) -> Self {
        let (who, reason) = author_and_reason(&record.author);
        let row = ChangeRow {
            seq: record.seq,
            at_ms: record.at_ms,
            kind,
            app: record.app.as_ref().map(ToString::to_string),
            zone: record.zone.as_deref().map(str::to_owned),
            who,
            reason,
            details: details(&record.event),
            ..ChangeRow::default()
        };
        Self { row, counted: HashMap::new() }
    }

    /// Returns the key that events are grouped by, or `None` for cluster events, which are never grouped.
    fn group_key(&self, by_cause: bool) -> Option<GroupKey> {
        let app = self.row.app.clone()?;
        let app = (!by_cause).then_some(app);
        Some((
            self.row.kind.clone(),
            app,
            self.row.who.clone(),
            self.row.reason.clone(),
            self.row.details.clone(),
        ))
    }

    /// Adds an event to this row. Must also be called for the row's first event.
    fn add(&mut self, record: &LoggedEvent) {
        self.row.zone = self.row.zone.take().filter(|zone| record.zone.as_deref() == Some(zone));
        let Some(app) = &record.app else { return };
        if !self.counted.contains_key(app) {
            self.add_application(app);
        }
        let seen_ids = self.counted.entry(app.clone()).or_default();
        let new_id = record.id.as_ref().filter(|id| seen_ids.insert((*id).clone()));
        self.row.instances += match record.event {
            // A batch registration event carries only the first instance's ID.
            EventKind::Registered { instances } => {
                u64::from(instances).saturating_sub(u64::from(new_id.is_none()))
            }
            _ => u64::from(new_id.is_some()),
        };
        // IDs are ambiguous in a row that spans several applications.
        if let Some(id) =
            new_id.filter(|_| self.row.applications.is_empty() && self.row.ids.len() < MAX_LISTED_NAMES)
        {
            self.row.ids.push(id.to_string());
        }
    }

    fn add_application(&mut self, app: &AppName) {
        self.row.application_count += 1;
        if self.row.application_count == 1 {
            return;
        }
        self.row.ids.clear();
        self.row.applications.extend(self.row.app.take());
        if self.row.applications.len() < MAX_LISTED_NAMES {
            self.row.applications.push(app.to_string());
        }
    }
}

/// `(kind, application, author, reason, details)`. The application is `None` when grouping by cause.
type GroupKey = (ChangeKind, Option<String>, Option<String>, Option<String>, ChangeDetails);

/// Returns the page of changes that match `query`.
pub(crate) fn changes(events: &EventLogSnapshot, query: &ChangesQuery, now_ms: i64) -> ChangeList {
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
    let mut rows: Vec<ChangeGroup> = Vec::new();
    // Index of the last row per key. Earlier rows with that key are already outside the grouping window.
    let mut row_indexes: HashMap<GroupKey, usize> = HashMap::new();
    let mut next = None;
    let records = events.newest_first.iter().map(|record| &**record);
    for record in records.filter(|record| query.before.is_none_or(|before| record.seq < before)) {
        let Some(kind) = kind(&record.event).filter(|kind| query.matches(record, kind)) else {
            continue;
        };
        let mut row = ChangeGroup::new(record, kind);
        let group_key = row.group_key(query.by_cause);
        let row_index = group_key.as_ref().and_then(|group_key| row_indexes.get(group_key));
        let existing_row = row_index.and_then(|row_index| rows.get_mut(*row_index));
        if let Some(existing_row) =
            existing_row.filter(|existing| existing.row.at_ms - record.at_ms <= GROUPING_WINDOW_MS)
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
    ChangeList {
        now_ms,
        since_ms: events.since_ms,
        next,
        changes: rows.into_iter().map(|group| group.row).collect(),
    }
}

#[cfg(test)]
mod tests;
