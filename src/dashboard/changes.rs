//! `/api/changes`: the event history, newest first. Similar events within one minute are grouped into one row,
//! optionally across applications.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::LazyLock;

use rs_registry_api::changes::{
    self as api, ChangeDetails, ChangeKind, ChangeList, ChangeRow, ChangedAlert, Deployment, DeploymentState,
    FieldDiff, HistoryGap,
};
use rs_registry_core::registry::{Author, redact_text};
use rs_registry_core::view::View;
use rs_registry_support::input::PointInTime;

use super::deployments::deployments;
use super::instance_list::{QueryError, yes_or_no};
use crate::history::message::{Event, EventKind, Gap, InstanceDiff};
use crate::history::{EventRange, HistoryReader};

const DEFAULT_LIMIT: usize = 50;
pub(super) const MAX_LIMIT: usize = 200;
/// Similar events within this window are grouped into one row.
const GROUPING_WINDOW_MS: i64 = 60_000;
/// Maximum number of instance IDs or application names listed in a row.
const MAX_LISTED_NAMES: usize = 20;
const PARAMETERS: &str =
    "app, id, zone, who, kind, since, until, partial, ids, causes, deployments, before or limit";

static KIND_NAMES: LazyLock<String> =
    LazyLock::new(|| format!("{}, gone or alert_ended", EventKind::names().collect::<Vec<_>>().join(", ")));

/// Filters and pagination for the change list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChangesQuery {
    app: Option<String>,
    id: Option<String>,
    zone: Option<String>,
    who: Option<String>,
    kinds: Vec<ChangeKind>,
    /// Whether `kind` selects the alerts that were resolved or dropped.
    has_ended_alerts: bool,
    since_ms: Option<i64>,
    until_ms: Option<i64>,
    /// Whether to group similar events across applications.
    by_cause: bool,
    with_deployments: bool,
    with_all_ids: bool,
    /// Whether the names may be parts of names, in any letter case.
    is_partial: bool,
    before: Option<u64>,
    limit: Option<usize>,
}

pub(super) fn parse_time(name: &'static str, value: &str, now_ms: i64) -> Result<i64, QueryError> {
    // In a query string, the unescaped plus sign of a UTC offset is a space.
    let with_plus =
        || value.rsplit_once(' ').and_then(|(time, offset)| format!("{time}+{offset}").parse().ok());
    let time = || value.parse::<PointInTime>().ok().or_else(with_plus).map(|time| time.epoch_ms(now_ms));
    let wanted =
        "a duration such as 12h, an RFC 3339 time such as 2026-01-31T03:00:00Z, or epoch milliseconds";
    value.parse().ok().or_else(time).ok_or(QueryError::InvalidValue { name, wanted })
}

impl ChangesQuery {
    pub(crate) fn parse(
        parameters: impl IntoIterator<Item = (String, String)>,
        now_ms: i64,
    ) -> Result<Self, QueryError> {
        let mut query = Self::default();
        for (name, value) in parameters {
            let invalid = |name, wanted| QueryError::InvalidValue { name, wanted };
            match name.as_str() {
                "app" => query.app = Some(value.to_uppercase()),
                "id" => query.id = Some(value),
                "zone" => query.zone = Some(value),
                "who" => query.who = Some(value.to_lowercase()),
                "kind" => query.add_kind(&value)?,
                "since" => query.since_ms = Some(parse_time("since", &value, now_ms)?),
                "until" => query.until_ms = Some(parse_time("until", &value, now_ms)?),
                "partial" => query.is_partial = yes_or_no("partial", &value)?,
                "ids" => query.with_all_ids = yes_or_no("ids", &value)?,
                "causes" => query.by_cause = yes_or_no("causes", &value)?,
                "deployments" => query.with_deployments = yes_or_no("deployments", &value)?,
                "before" => query.before = Some(value.parse().map_err(|_| invalid("before", "a number"))?),
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
                    query.limit = Some(limit.ok_or_else(|| invalid("limit", "a number from 1 to 200"))?);
                }
                _ => return Err(QueryError::UnknownParameter { name, known: PARAMETERS }),
            }
        }
        if query.since_ms.zip(query.until_ms).is_some_and(|(since_ms, until_ms)| since_ms > until_ms) {
            return Err(QueryError::InvalidValue { name: "since", wanted: "earlier than until" });
        }
        Ok(query)
    }

    fn add_kind(&mut self, name: &str) -> Result<(), QueryError> {
        match name.trim().to_lowercase().replace(['-', ' '], "_").as_str() {
            // The words that the CLI and the dashboard print.
            "deregistered" => self.kinds.push(ChangeKind::Cancelled),
            "lease_expired" | "crashed" => self.kinds.push(ChangeKind::Expired),
            "missing_heartbeats" => self.kinds.push(ChangeKind::Overdue),
            "taken_out_of_service" => self.kinds.push(ChangeKind::TakenOut),
            "returned_to_service" | "override_removed" => self.kinds.push(ChangeKind::PutBack),
            "leader_changed" => self.kinds.push(ChangeKind::Leader),
            "gone" => self.kinds.extend([ChangeKind::Cancelled, ChangeKind::Expired]),
            "alert_ended" => self.has_ended_alerts = true,
            name => match serde_json::from_value(name.into()) {
                Ok(ChangeKind::Other(_)) | Err(_) => {
                    return Err(QueryError::InvalidValue { name: "kind", wanted: KIND_NAMES.as_str() });
                }
                Ok(kind) => self.kinds.push(kind),
            },
        }
        Ok(())
    }

    fn matches(&self, event: &Event) -> bool {
        let kind = event.kind().api_kind();
        // The log cannot record an alert for a quorum loss, only its end.
        let is_ending = kind == ChangeKind::QuorumRestored
            || (kind == ChangeKind::Alert && matches!(event.action.as_str(), "resolved" | "dropped"));
        let has_kind = match (&self.kinds[..], self.has_ended_alerts) {
            ([], false) => kind != ChangeKind::RegisteredAgain,
            (kinds, has_ended_alerts) => kinds.contains(&kind) || (has_ended_alerts && is_ending),
        };
        // Without an application, the unlisted instances of repeats would match every ID.
        let has_id = |id: &String| match &event.repeats {
            Some(repeats) if self.app.is_none() => event.id == *id || repeats.ids.contains(id),
            _ => event.may_concern(id),
        };
        has_kind
            && self.id.as_ref().is_none_or(|id| has_id(id) || self.is_part(id, &event.id))
            && self.zone.as_ref().is_none_or(|zone| event.zone == *zone || self.is_part(zone, &event.zone))
            && self
                .who
                .as_ref()
                .is_none_or(|who| event.who.to_lowercase() == *who || self.is_part(who, &event.who))
            && self.selects_application(&event.app)
    }

    fn selects_application(&self, name: &str) -> bool {
        self.app.as_ref().is_none_or(|app| name == app || self.is_part(app, name))
    }

    fn is_part(&self, part: &str, name: &str) -> bool {
        self.is_partial && name.to_lowercase().contains(&part.to_lowercase())
    }
}

/// Returns the page of changes that match `query`. `history` is `None` if it is disabled.
pub(crate) fn changes(
    history: Option<HistoryReader>,
    query: &ChangesQuery,
    view: &View,
    now_ms: i64,
) -> ChangeList {
    let Some(mut history) = history else {
        return ChangeList { now_ms, since_ms: now_ms, is_disabled: true, ..ChangeList::default() };
    };
    let range = EventRange {
        // The name of a registered application selects only that one.
        app: query.app.as_deref().filter(|app| !query.is_partial || view.application(app).is_some()),
        since_ms: query.since_ms.unwrap_or(0),
        until_ms: query.until_ms.unwrap_or(i64::MAX),
        before_seq: query.before.unwrap_or(u64::MAX),
    };
    let mut page = Page::read(&mut history, query, range, &[]);
    let newest_ms = query.before.and(page.rows.first()).map_or(range.until_ms, |row| row.at_ms);
    let period = EventRange { since_ms: page.oldest_ms, until_ms: newest_ms, ..range };
    let mut deployments = if query.with_deployments {
        deployments(&mut history, period, view, now_ms, range.until_ms)
    } else {
        Vec::new()
    };
    deployments.retain(|deployment| query.selects_application(&deployment.app));
    // A row that spans applications belongs to no single deployment. The deployments are known only now, because
    // they depend on the page's period.
    if page.rows.iter().any(|row| may_mix_deployments(row, &deployments)) {
        page = Page::read(&mut history, query, range, &deployments);
    }
    ChangeList {
        now_ms,
        since_ms: history.since_ms(),
        next: page.next,
        exact_next: page.next.map(|next| next.to_string()),
        changes: page.rows,
        gaps: api_gaps(history.gaps(page.oldest_ms, newest_ms)),
        is_disabled: false,
        deployments,
    }
}

struct Page {
    rows: Vec<ChangeRow>,
    next: Option<u64>,
    oldest_ms: i64,
}

impl Page {
    /// The routine events of `deployments` are not grouped across applications.
    fn read(
        history: &mut HistoryReader,
        query: &ChangesQuery,
        range: EventRange<'_>,
        deployments: &[Deployment],
    ) -> Self {
        let mut rows = RowBuilder::new(query.limit.unwrap_or(DEFAULT_LIMIT));
        rows.with_all_ids = query.with_all_ids;
        let mut next = None;
        let mut oldest_ms = range.since_ms;
        history.read(range, |event| {
            if !query.matches(&event) {
                return ControlFlow::Continue(());
            }
            let spans_applications = query.by_cause && !is_part_of_deployment(&event, deployments);
            if rows.add(&event, spans_applications) {
                return ControlFlow::Continue(());
            }
            // `before` is exclusive, so the next page starts with this event.
            next = Some(event.seq + 1);
            oldest_ms = event.at_ms;
            ControlFlow::Break(())
        });
        Self { rows: rows.finish(), next, oldest_ms }
    }
}

/// Failures stay grouped by cause, even in an application that is being deployed.
fn is_failure(kind: &ChangeKind) -> bool {
    matches!(kind, ChangeKind::Overdue | ChangeKind::Expired)
}

fn overlaps(deployment: &Deployment, since_ms: i64, until_ms: i64) -> bool {
    let is_in_progress = deployment.state == DeploymentState::InProgress;
    deployment.started_ms <= until_ms && (is_in_progress || since_ms <= deployment.updated_ms)
}

fn may_mix_deployments(row: &ChangeRow, deployments: &[Deployment]) -> bool {
    row.application_count > 1
        && !is_failure(&row.kind)
        && deployments.iter().any(|deployment| overlaps(deployment, row.first_ms, row.at_ms))
}

fn is_part_of_deployment(event: &Event, deployments: &[Deployment]) -> bool {
    let mut own = deployments.iter().filter(|deployment| deployment.app == event.app);
    own.any(|deployment| overlaps(deployment, event.at_ms, event.at_ms))
        && !is_failure(&event.kind().api_kind())
}

/// `(kind, application, author, reason, details)`. The application is `None` when grouping by cause.
type GroupKey = (ChangeKind, Option<String>, Option<String>, Option<String>, ChangeDetails);

/// Groups events, newest first, into rows.
#[derive(Debug, Default)]
pub(super) struct RowBuilder {
    limit: usize,
    with_all_ids: bool,
    /// Each row, and the applications that it has counted.
    rows: Vec<(ChangeRow, HashSet<String>)>,
    /// The last row for each key. Earlier ones with that key accept no more events.
    open_rows: HashMap<GroupKey, usize>,
    /// The last row that has each application and instance ID.
    instance_rows: HashMap<(String, String), usize>,
}

impl RowBuilder {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    /// Returns false if the event needs a new row, and the limit is reached.
    pub(super) fn add(&mut self, event: &Event, spans_applications: bool) -> bool {
        let row = row(event);
        let instance = (event.app.clone(), event.id.clone());
        let key = (!event.id.is_empty() && row.repeats.is_none()).then(|| {
            let app = if spans_applications { None } else { row.app.clone() };
            (row.kind.clone(), app, row.who.clone(), row.reason.clone(), row.details.clone())
        });
        // If the instance has changed again since that row began, this event belongs to an earlier incident.
        let is_same_incident = |index: &usize| {
            self.rows[*index].0.at_ms - event.at_ms <= GROUPING_WINDOW_MS
                && self.instance_rows.get(&instance).is_none_or(|last| last < index)
        };
        let index =
            match key.as_ref().and_then(|key| self.open_rows.get(key)).copied().filter(is_same_incident) {
                Some(index) => {
                    let (row, applications) = &mut self.rows[index];
                    merge(row, applications, event, self.with_all_ids);
                    index
                }
                None if self.rows.len() == self.limit => return false,
                None => {
                    self.open_rows.extend(key.map(|key| (key, self.rows.len())));
                    self.rows.push((row, HashSet::from([event.app.clone()])));
                    self.rows.len() - 1
                }
            };
        self.instance_rows.insert(instance, index);
        true
    }

    pub(super) fn finish(self) -> Vec<ChangeRow> {
        self.rows.into_iter().map(|(row, _)| row).collect()
    }
}

fn merge(row: &mut ChangeRow, applications: &mut HashSet<String>, event: &Event, with_all_ids: bool) {
    row.first_ms = event.at_ms;
    row.instances += 1;
    row.zone.take_if(|zone| *zone != event.zone);
    if !applications.contains(&event.app) {
        applications.insert(event.app.clone());
        row.application_count += 1;
        // IDs are ambiguous in a row that spans several applications.
        row.ids.clear();
        row.applications.extend(row.app.take());
        if row.applications.len() < MAX_LISTED_NAMES {
            row.applications.push(event.app.clone());
        }
    }
    if row.applications.is_empty() && (with_all_ids || row.ids.len() < MAX_LISTED_NAMES) {
        row.ids.push(event.id.clone());
    }
}

pub(super) fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Returns the author's name and reason, mapping empty strings to `None`.
pub(super) fn author_and_reason(author: &Author) -> (Option<String>, Option<String>) {
    (non_empty(&author.user), non_empty(&redact_text(&author.reason)))
}

fn row(event: &Event) -> ChangeRow {
    let repeats = event.repeats.as_ref().filter(|repeats| repeats.count > 1);
    let ids = repeats.map_or_else(|| Vec::from_iter(non_empty(&event.id)), |repeats| repeats.ids.clone());
    ChangeRow {
        seq: event.seq,
        exact_seq: event.seq.to_string(),
        index: event.index(),
        at_ms: event.at_ms,
        first_ms: event.first_ms(),
        kind: event.kind().api_kind(),
        app: non_empty(&event.app),
        zone: non_empty(&event.zone).filter(|_| ids.len() <= 1),
        instances: ids.len() as u64 + u64::from(repeats.is_some_and(|it| it.has_more_ids)),
        ids,
        application_count: usize::from(!event.app.is_empty()),
        applications: Vec::new(),
        who: non_empty(&event.who),
        reason: non_empty(&event.reason),
        repeats: repeats.map(|repeats| repeats.count),
        last_heartbeat_ms: event.last_heartbeat_ms,
        until_ms: event.until_ms,
        address: non_empty(&event.address),
        quorum_lost_ms: event.quorum_lost_ms,
        details: details(event),
    }
}

fn details(event: &Event) -> ChangeDetails {
    let alert = event.alert.as_ref().map(|alert| ChangedAlert {
        key: alert.key.clone(),
        kind: non_empty(&alert.kind),
        severity: non_empty(&alert.severity).and_then(|name| serde_json::from_value(name.into()).ok()),
        summary: non_empty(&alert.summary),
        since_ms: (alert.since_ms != 0).then_some(alert.since_ms),
    });
    let members = event.members.clone();
    ChangeDetails {
        diff: event.diff.as_ref().map(api_diff).unwrap_or_default(),
        begins: (event.kind() == EventKind::SelfPreservation).then_some(event.preservation.is_some()),
        overdue: event.preservation.map(|it| it.overdue),
        leases: event.preservation.map(|it| it.leases),
        node_id: event.node_id.map(Some),
        answers: event.is_reachable,
        version: non_empty(&event.version).filter(|_| event.kind() == EventKind::Registered),
        initial_status: non_empty(&event.status),
        action: non_empty(&event.action),
        alert,
        members: members.map(|it| api::Members { voters: it.voters, learners: it.learners }),
    }
}

pub(super) fn api_diff(diff: &InstanceDiff) -> api::InstanceDiff {
    let fields = diff.fields.iter().cloned().map(|field| FieldDiff {
        name: field.name,
        is_metadata: field.is_metadata,
        old: field.old,
        new: field.new,
    });
    api::InstanceDiff {
        status: non_empty(&diff.old_status).zip(non_empty(&diff.new_status)),
        overridden: Some((diff.old_override.clone(), diff.new_override.clone())),
        fields: Some(fields.collect()),
    }
}

pub(super) fn api_gaps(gaps: Vec<Gap>) -> Vec<HistoryGap> {
    gaps.into_iter().map(|Gap { from_ms, to_ms, cause }| HistoryGap { from_ms, to_ms, cause }).collect()
}

#[cfg(test)]
mod tests;
