//! `/api/changes`, `/api/applications/{app}/timeline` and `/api/watch`.

use serde::{Deserialize, Serialize};

use super::alerts::Severity;
use super::instances::InstanceDetail;

/// A page of events, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ChangeList {
    pub now_ms: i64,
    /// Start of the retained history.
    pub since_ms: i64,
    /// Pass this as `before` to fetch the next page.
    pub next: Option<u64>,
    /// `next` in decimal. After a restore, that number exceeds 2^53, which JavaScript cannot represent.
    pub exact_next: Option<String>,
    pub changes: Vec<ChangeRow>,
    /// The periods within this page for which this node may lack events, newest first.
    pub gaps: Vec<HistoryGap>,
    /// Whether this node is configured to store no history.
    pub is_disabled: bool,
    /// The deployments that overlap this page, newest first. Omitted without `deployments=yes`, or if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deployments: Vec<Deployment>,
}

/// The replacement of an application's instances by those with another `version` in their metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Deployment {
    pub app: String,
    /// The most common other version at the start.
    pub from_version: String,
    pub to_version: String,
    /// `in_progress`, `complete`, or `incomplete` if it was superseded or made no progress for ten minutes.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub state: DeploymentState,
    pub started_ms: i64,
    /// The time of the last progress.
    pub updated_ms: i64,
    /// The instances of the new version that are `UP`, or were at the end.
    pub ready: usize,
    /// The expected number of instances, based on the application's size at the start.
    pub total: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentState {
    #[default]
    InProgress,
    Complete,
    Incomplete,
    /// A value from a newer server.
    #[serde(untagged)]
    Other(String),
}

/// A period for which this node may lack events. Another node may have them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct HistoryGap {
    /// 0 if the gap reaches back to the start of the cluster.
    pub from_ms: i64,
    pub to_ms: i64,
    /// `snapshot` (the node caught up from one), `not_recorded` (it ran without history), `disk` (slow or full),
    /// `corrupt` or `no_quorum` (the cluster could record nothing).
    pub cause: String,
}

/// A single event, similar events within one minute, or the collapsed repeats of ten minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ChangeRow {
    /// Identifies the row's newest event, on every node.
    pub seq: u64,
    /// `seq` in decimal. After a restore, that number exceeds 2^53, which JavaScript cannot represent.
    pub exact_seq: String,
    /// The log index of the newest event.
    pub index: u64,
    /// The time of the newest event.
    pub at_ms: i64,
    /// The time of the oldest event.
    pub first_ms: i64,
    /// One of the values of the `kind` parameter, other than the aliases `gone` and `alert_ended`.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub kind: ChangeKind,
    /// Null for cluster events and for rows that span several applications.
    pub app: Option<String>,
    pub zone: Option<String>,
    pub instances: u64,
    /// Up to 20 of the instances, or all of them with `ids=yes`. Collapsed repeats have only five.
    pub ids: Vec<String>,
    pub application_count: usize,
    /// Up to 20 of the applications. Omitted unless the row spans more than one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub applications: Vec<String>,
    pub who: Option<String>,
    pub reason: Option<String>,
    /// The number of events in a row of collapsed repeats, whose `instances` is a lower bound and whose other
    /// details are those of the newest. Omitted for other rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeats: Option<u64>,
    /// The last heartbeat of the instance in the newest event. Omitted except for `overdue` and `expired`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_heartbeat_ms: Option<i64>,
    /// When a timed override or a silence expires. Omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
    /// The address of the instance in the newest event. Omitted except for `registered`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Omitted except for `quorum_restored`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum_lost_ms: Option<i64>,
    #[serde(flatten)]
    pub details: ChangeDetails,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    #[default]
    Registered,
    Cancelled,
    Expired,
    TakenOut,
    PutBack,
    Overridden,
    Status,
    Metadata,
    Document,
    SelfPreservation,
    Leader,
    Node,
    RegisteredAgain,
    Drained,
    Alert,
    AlertAction,
    Membership,
    Overdue,
    HeartbeatsResumed,
    QuorumRestored,
    /// A value from a newer server.
    #[serde(untagged)]
    Other(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ChangeDetails {
    #[serde(flatten)]
    pub diff: InstanceDiff,
    /// Whether self-preservation started or ended. Omitted for other kinds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub begins: Option<bool>,
    /// The leases that missed heartbeats. Omitted unless self-preservation started.
    #[serde(rename = "silent", skip_serializing_if = "Option::is_none")]
    pub overdue: Option<u32>,
    /// All leases in the scope. Omitted unless self-preservation started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leases: Option<u32>,
    /// Omitted except for `node`, for `leader` from storage format 8 on, and for an operator's `membership` change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<Option<u64>>,
    /// Whether the node became reachable. Omitted except for `node`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<bool>,
    /// The `version` metadata. Omitted except for `registered` instances that have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Omitted except for `registered`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial_status: Option<String>,
    /// For `alert`: `started`, `escalated`, `downgraded`, `resolved` or `dropped`. For `alert_action`: `acknowledged`,
    /// `unacknowledged`, `silenced`, `unsilenced`, `silence_expired` or `cleared`. For an operator's `membership`
    /// change: `add_learner`, `promote`, `remove`, `set_address` or `transfer_leader`. For `heartbeats_resumed`:
    /// `first` if a new process has proved itself after a failure. Omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// Omitted except for `alert`, `node`, and an `alert_action` other than `cleared`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert: Option<ChangedAlert>,
    /// The members after the change. Omitted except for a `membership` event without `action`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Members>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ChangedAlert {
    /// `all APP` for a silence that covers a whole application.
    pub key: String,
    /// Null if the alert had not been announced, like `severity`, `summary` and `since_ms`.
    pub kind: Option<String>,
    pub severity: Option<Severity>,
    pub summary: Option<String>,
    pub since_ms: Option<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Members {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
}

/// An application's instance counts over a period, with the events that explain them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Timeline {
    pub app: String,
    pub now_ms: i64,
    /// Start of the retained history.
    pub since_ms: i64,
    /// Start of the first bucket.
    pub from_ms: i64,
    pub bucket_ms: i64,
    /// Up to 181, oldest first, aligned to multiples of `bucket_ms`. Null where this node has no history.
    pub buckets: Vec<Option<TimelineBucket>>,
    /// When another version started to register, oldest first; the last one of each bucket.
    pub versions: Vec<TimelineVersion>,
    /// Up to 200 alert transitions and operator actions, newest first.
    pub marks: Vec<ChangeRow>,
    pub has_more_marks: bool,
    pub gaps: Vec<HistoryGap>,
    /// Whether this node is configured to store no history.
    pub is_disabled: bool,
}

/// An instance is healthy while it is `UP`. One that became overdue counts until its last heartbeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct TimelineBucket {
    pub min_healthy: u32,
    pub max_healthy: u32,
    pub max_registered: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct TimelineVersion {
    pub at_ms: i64,
    pub version: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct InstanceDiff {
    /// `[old, new]`. Omitted unless a registered instance changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<(String, String)>,
    /// The `[old, new]` status override. Omitted unless a registered instance changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overridden: Option<(Option<String>, Option<String>)>,
    /// The fields that differ. Omitted unless a registered instance changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fields: Option<Vec<FieldDiff>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct FieldDiff {
    pub name: String,
    pub is_metadata: bool,
    #[serde(rename = "former")]
    pub old: Option<String>,
    pub new: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct InstanceHistory {
    /// Start of the retained history.
    pub since_ms: i64,
    /// The newest 16.
    pub events: Vec<InstanceEvent>,
    pub more: usize,
    /// The periods for which this node may lack events, newest first.
    pub gaps: Vec<HistoryGap>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct InstanceEvent {
    pub at_ms: i64,
    /// `changed`, `registered` (after a removal), `registered_again`, `drained`, `drain_failed`, `cancelled` or `expired`.
    pub what: String,
    pub who: Option<String>,
    pub reason: Option<String>,
    /// Whether the instance document differs from the previous one.
    /// Omitted unless a registered instance changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_another_document: Option<bool>,
    #[serde(flatten)]
    pub diff: InstanceDiff,
}

// The server splices the following from pre-encoded instances, which all watchers share.

/// The response to a long poll.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct WatchPoll {
    /// Pass this as `position` in the next request.
    pub position: String,
    /// If true, `events` is the whole state: discard what you have.
    pub reset: bool,
    pub events: Vec<WatchEvent>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct WatchEvent {
    /// `put` for an instance that is new or has changed; `delete` for one that has left or no longer matches.
    pub event: String,
    /// Omitted for `delete`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceDetail>,
    /// Omitted for `put`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// Omitted for `put`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// The data of a `snapshot` event.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct WatchSnapshot {
    pub instances: Vec<InstanceDetail>,
}

/// The data of an `end` or `bookmark` event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct WatchPosition {
    pub position: String,
}
