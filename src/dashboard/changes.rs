//! `/api/changes`: registry events, newest first. Similar events within one minute are grouped into one row,
//! optionally across applications.

use std::collections::{HashMap, HashSet};

use rs_registry_core::registry::{AppName, Author, InstanceId, Status};
use serde::Serialize;
use serde_json::{Value, json};

use super::instance_list::BadQuery;
use crate::dashboard::event_log::{Difference, Event, Events, FieldChange, Noted};

const DEFAULT_LIMIT: usize = 50;
const MAX_LIMIT: usize = 200;
/// Similar events within this window are grouped into one row.
const TOGETHER_MS: i64 = 60_000;
/// Maximum number of instance IDs or application names listed in a row.
const NAMED: usize = 20;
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
pub struct ChangesQuery {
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
    pub fn parse(parameters: impl IntoIterator<Item = (String, String)>) -> Result<Self, BadQuery> {
        let mut query = Self::default();
        for (name, value) in parameters {
            let bad = |name, wanted| BadQuery::Value { name, wanted };
            match name.as_str() {
                "app" => query.app = Some(value.to_uppercase()),
                "id" => query.id = Some(value),
                "zone" => query.zone = Some(value),
                "who" => query.who = Some(value.to_lowercase()),
                "kind" if value == "gone" => query.kinds.extend(["cancelled", "expired"].map(str::to_owned)),
                "kind" if KINDS.contains(&value.as_str()) => query.kinds.push(value),
                "kind" => return Err(bad("kind", "an event kind, such as taken_out or gone")),
                "until" => {
                    let until_ms = value.parse().map_err(|_| bad("until", "a time in epoch milliseconds"))?;
                    query.until_ms = Some(until_ms);
                }
                "causes" if value == "yes" || value == "no" => query.by_cause = value == "yes",
                "causes" => return Err(bad("causes", "yes or no")),
                "before" => query.before = Some(value.parse().map_err(|_| bad("before", "a number"))?),
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
                    query.limit = Some(limit.ok_or_else(|| bad("limit", "a number from 1 to 200"))?);
                }
                _ => return Err(BadQuery::Unknown { name, known: PARAMETERS }),
            }
        }
        Ok(query)
    }

    fn wants(&self, noted: &Noted, kind: &str) -> bool {
        let is = |wanted: &Option<String>, found: Option<&str>| {
            wanted.as_deref().is_none_or(|wanted| found == Some(wanted))
        };
        is(&self.app, noted.app.as_ref().map(|app| app.as_str()))
            && is(&self.id, noted.id.as_ref().map(|id| id.as_str()))
            && is(&self.zone, noted.zone.as_deref())
            && self.until_ms.is_none_or(|until_ms| noted.at_ms <= until_ms)
            && self.who.as_ref().is_none_or(|who| noted.author.who.to_lowercase() == *who)
            && (self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == kind))
    }
}

/// A page of changes. Pass `next` as the `before` parameter to fetch the next page.
#[derive(Debug, Serialize)]
pub struct ChangeList {
    now_ms: i64,
    since_ms: i64,
    next: Option<u64>,
    changes: Vec<Line>,
}

/// A single event, or a group of similar events.
#[derive(Debug, Serialize)]
struct Line {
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
fn kind(event: &Event) -> Option<&'static str> {
    Some(match event {
        Event::Registered { .. } => "registered",
        Event::Cancelled => "cancelled",
        Event::Expired => "expired",
        Event::PreservationBegan { .. } | Event::PreservationEnded => "self_preservation",
        Event::Leader { .. } => "leader",
        Event::NodeLost { .. } | Event::NodeBack { .. } => "node",
        Event::Changed(Difference { status, overridden, fields, .. }) => {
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

fn details(event: &Event) -> Value {
    match event {
        Event::Changed(difference) => difference_json(difference),
        Event::PreservationBegan { silent, leases } => {
            json!({"begins": true, "silent": silent, "leases": leases})
        }
        Event::PreservationEnded => json!({"begins": false}),
        Event::Leader { node_id } => json!({"node_id": node_id}),
        Event::NodeLost { node_id } => json!({"node_id": node_id, "answers": false}),
        Event::NodeBack { node_id } => json!({"node_id": node_id, "answers": true}),
        Event::Registered { .. } | Event::Cancelled | Event::Expired => json!({}),
    }
}

/// Serializes an event's diff for the change list and the instance details.
pub(super) fn difference_json(difference: &Difference) -> Value {
    let word = |status: Option<Status>| status.map(Status::as_str);
    let Difference { status, overridden, fields, .. } = difference;
    json!({
        "status": [status.0.as_str(), status.1.as_str()],
        "overridden": [word(overridden.0), word(overridden.1)],
        "fields": fields.iter().map(field_json).collect::<Vec<_>>(),
    })
}

fn field_json(field: &FieldChange) -> Value {
    json!({"name": field.name, "is_metadata": field.is_metadata, "former": field.former, "new": field.new})
}

/// Returns the author's name and reason, mapping empty strings to `None`.
pub(super) fn author(author: &Author) -> (Option<String>, Option<String>) {
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    (text(&author.who), text(&author.reason))
}

impl Line {
    fn new(noted: &Noted, kind: &'static str, details: Value) -> Self {
        let (who, reason) = author(&noted.author);
        Self {
            seq: noted.seq,
            at_ms: noted.at_ms,
            kind,
            app: noted.app.as_ref().map(ToString::to_string),
            zone: noted.zone.as_deref().map(str::to_owned),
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
    fn alike(&self, by_cause: bool) -> Option<Alike> {
        let app = self.app.clone()?;
        let app = (!by_cause).then_some(app);
        Some((self.kind, app, self.who.clone(), self.reason.clone(), self.details.to_string()))
    }

    /// Adds an event to this row. Must also be called for the row's first event.
    fn add(&mut self, noted: &Noted) {
        self.zone = self.zone.take().filter(|zone| noted.zone.as_deref() == Some(zone));
        let Some(app) = &noted.app else { return };
        if !self.counted.contains_key(app) {
            self.add_application(app);
        }
        let known = self.counted.entry(app.clone()).or_default();
        let new_id = noted.id.as_ref().filter(|id| known.insert((*id).clone()));
        self.instances += match noted.event {
            // A batch registration event carries only the first instance's ID.
            Event::Registered { instances } => {
                u64::from(instances).saturating_sub(u64::from(new_id.is_none()))
            }
            _ => u64::from(new_id.is_some()),
        };
        // IDs are ambiguous in a row that spans several applications.
        if let Some(id) = new_id.filter(|_| self.applications.is_empty() && self.ids.len() < NAMED) {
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
        if self.applications.len() < NAMED {
            self.applications.push(app.to_string());
        }
    }
}

/// `(kind, application, author, reason, details)`. The application is `None` when grouping by cause.
type Alike = (&'static str, Option<String>, Option<String>, Option<String>, String);

/// Returns the page of changes that match `query`.
pub fn changes(events: &Events, query: &ChangesQuery, now_ms: i64) -> ChangeList {
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
    let mut lines: Vec<Line> = Vec::new();
    // Index of the last row per key. Earlier rows with that key are already outside the grouping window.
    let mut places: HashMap<Alike, usize> = HashMap::new();
    let mut next = None;
    let older = events.newest_first.iter().map(|noted| &**noted);
    for noted in older.filter(|noted| query.before.is_none_or(|before| noted.seq < before)) {
        let Some(kind) = kind(&noted.event).filter(|kind| query.wants(noted, kind)) else {
            continue;
        };
        let mut line = Line::new(noted, kind, details(&noted.event));
        let alike = line.alike(query.by_cause);
        let place = alike.as_ref().and_then(|alike| places.get(alike));
        let known = place.and_then(|place| lines.get_mut(*place));
        if let Some(known) = known.filter(|known| known.at_ms - line.at_ms <= TOGETHER_MS) {
            known.add(noted);
            continue;
        }
        if lines.len() == limit {
            // `before` is exclusive, so the next page starts with this event.
            next = Some(noted.seq + 1);
            break;
        }
        places.extend(alike.map(|alike| (alike, lines.len())));
        line.add(noted);
        lines.push(line);
    }
    ChangeList { now_ms, since_ms: events.since_ms, next, changes: lines }
}

#[cfg(test)]
mod tests;
