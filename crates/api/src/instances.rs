//! `/api/instances`, `/api/holds`, `/api/provisional`, `/api/overrides` and `/api/prometheus`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::InstanceRef;
use super::changes::InstanceHistory;

/// The Eureka status, `SILENT` for an instance that is `UP` but missing heartbeats, or the mark of a probe. Ordered worst
/// first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum InstanceHealth {
    Down,
    /// Its heartbeats have stopped, and it fails probes.
    Crashed,
    /// Its port refuses connections, or it fails its health check, although it sends heartbeats.
    NotServing,
    #[serde(rename = "SILENT")]
    Overdue,
    OutOfService,
    Starting,
    #[default]
    Unknown,
    Up,
    /// A value from a newer server.
    #[serde(other, skip_serializing)]
    Unrecognized,
}

impl InstanceHealth {
    pub const ALL: [Self; 8] = [
        Self::Down,
        Self::Crashed,
        Self::NotServing,
        Self::Overdue,
        Self::OutOfService,
        Self::Starting,
        Self::Unknown,
        Self::Up,
    ];

    /// Whether clients send it traffic.
    pub fn is_called(self) -> bool {
        matches!(self, Self::Up | Self::Overdue)
    }

    pub fn is_failed(self) -> bool {
        matches!(self, Self::Down | Self::Crashed | Self::NotServing | Self::Overdue)
    }
}

/// A page of instances, with totals and facet counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct InstancePage<'a> {
    /// The log index of the registry's last visible change.
    pub view_index: u64,
    pub now_ms: i64,
    pub total: usize,
    pub matched: usize,
    /// Additional instances that would match with `lanes=yes`. All other counts exclude them.
    pub hidden_in_lanes: usize,
    pub offset: usize,
    /// Unfiltered instance counts for each value of the `status` parameter.
    pub statuses: BTreeMap<InstanceHealth, usize>,
    /// Unfiltered instance counts for up to 100 zones.
    pub zones: Vec<(String, usize)>,
    pub more_zones: usize,
    /// The applications that have an instance on the page.
    pub applications: BTreeMap<Cow<'a, str>, ApplicationCounts>,
    pub instances: Vec<InstanceRow<'a>>,
    /// The IDs of the matching instances on all pages, by application. Omitted without `ids=yes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<BTreeMap<String, BTreeSet<String>>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ApplicationCounts {
    pub instances: usize,
    pub up: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct InstanceRow<'a> {
    pub app: Cow<'a, str>,
    pub id: Cow<'a, str>,
    /// The ID without the prefix and suffix shared by all instances of the application.
    pub label: String,
    pub host: String,
    pub ip: String,
    pub port: Option<i32>,
    pub secure_port: Option<i32>,
    pub vip: Option<String>,
    pub zone: Option<String>,
    pub version: Option<String>,
    pub status: Cow<'a, str>,
    #[serde(rename = "standing")]
    pub health: InstanceHealth,
    /// The status of the override, if there is one.
    pub overridden: Option<Cow<'a, str>>,
    pub overridden_since_ms: Option<i64>,
    pub overridden_by: Option<String>,
    pub override_reason: Option<String>,
    pub override_expires_ms: Option<i64>,
    /// Whether the override belongs to a completed drain, in which case the next registration clears it.
    pub drained: bool,
    pub duration_ms: u64,
    pub effective_duration_ms: u64,
    pub overdue_after_ms: u64,
    pub renewed_ms: i64,
    pub updated_ms: i64,
    /// Omitted unless the lease is held past its expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<LeaseHold>,
}

/// One instance. Watches and webhooks send it too.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct InstanceDetail {
    pub app: String,
    pub id: String,
    /// Omitted in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now_ms: Option<i64>,
    /// The status that clients see.
    pub status: Cow<'static, str>,
    /// Omitted in watches and webhooks.
    #[serde(rename = "standing", skip_serializing_if = "Option::is_none")]
    pub health: Option<InstanceHealth>,
    /// Why callers see an `UP` instance as `UNKNOWN`, such as `crashed; probe: connection refused`. Omitted unless a probe
    /// has marked it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mark: Option<String>,
    /// The status of the override, if there is one.
    pub overridden: Option<Cow<'static, str>>,
    pub overridden_since_ms: Option<i64>,
    pub overridden_by: Option<String>,
    pub override_reason: Option<String>,
    /// Omitted unless the override is timed, and in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_expires_ms: Option<i64>,
    /// What ends the override: `removal` by an operator, `exit` of the process, or the next `registration`. Omitted
    /// without an override, and in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_ends_with: Option<Cow<'static, str>>,
    pub lease: LeaseDetail,
    /// Omitted unless the responding node may probe the instance, and in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe: Option<ProbeDetail>,
    /// Omitted unless the instance has the metadata `probe=http`, and in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheckDetail>,
    pub updated_ms: i64,
    /// The client's `lastDirtyTimestamp`.
    pub last_dirty_ms: i64,
    /// Labels and values of the non-empty instance fields.
    pub facts: Vec<(Cow<'static, str>, String)>,
    /// Labeled instance URLs. These are untrusted client input: validate them before linking.
    pub links: Vec<(Cow<'static, str>, String)>,
    pub metadata: Vec<(String, String)>,
    /// The application's majority value for each metadata key on which this instance differs. Omitted if
    /// empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub usual: BTreeMap<String, Option<String>>,
    /// Omitted in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<InstanceHistory>,
    /// The instance document as served to Eureka clients.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub document: Option<Box<RawValue>>,
}

impl InstanceDetail {
    /// Whether it once accepted probes, and the last one failed after its last renewal.
    pub fn is_failing_probes(&self) -> bool {
        self.probe.as_ref().is_some_and(|probe| {
            probe.has_baseline
                && matches!(probe.result.as_deref(), Some("refused" | "timed_out"))
                && probe.at_ms >= Some(self.lease.renewed_ms)
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct LeaseDetail {
    /// What renews the lease: `client`, `eureka_server` or `import`.
    #[serde(rename = "keeper")]
    pub owner: Option<Cow<'static, str>>,
    /// The duration that the client registered with.
    pub duration_ms: u64,
    /// The time without a renewal after which the lease expires.
    pub effective_duration_ms: u64,
    /// The time without a renewal after which the instance counts as missing heartbeats.
    pub overdue_after_ms: u64,
    pub renewal_interval_ms: u64,
    pub registered_ms: i64,
    pub renewed_ms: i64,
    pub up_since_ms: Option<i64>,
    /// Omitted unless the lease is held past its expiry, and in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<LeaseHold>,
    /// Omitted until the first heartbeat, and in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<LastHeartbeat>,
    /// Omitted in watches and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removal: Option<LeaseRemoval>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct LastHeartbeat {
    pub at_ms: i64,
    /// The node that received it, if that is known.
    pub node_id: Option<u64>,
}

/// What happens if the instance sends nothing more.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct LeaseRemoval {
    /// An estimate; null while the responding node knows of no leader that accepts renewals.
    pub at_ms: Option<i64>,
    /// Why it is removed then, in words.
    pub reason: String,
}

/// One node's probes of an instance. Every node probes it until it accepts, and after that only the leader does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ProbeDetail {
    pub node_id: u64,
    pub address: String,
    /// Whether the instance has accepted a probe of this node. Until then, a failed one is no evidence.
    pub has_baseline: bool,
    /// The last probe: `accepted`, `refused`, `timed_out` or `local_error`.
    pub result: Option<Cow<'static, str>>,
    pub at_ms: Option<i64>,
}

/// One node's HTTP health checks of an instance. Every node checks it until it passes, and after that only the leader does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct HealthCheckDetail {
    pub node_id: u64,
    /// Whether the instance has passed a check of this node. Until then, a failed one is no evidence.
    pub has_baseline: bool,
    /// The URL of the last check.
    pub url: Option<String>,
    /// Its result in words, such as `status 503`.
    pub result: Option<String>,
    pub at_ms: Option<i64>,
    /// Why the instance is not checked, or why a failure has not hidden it.
    pub note: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct LeaseHold {
    pub cause: HoldCause,
    /// The cause in words, with its node, issuer or scope.
    pub reason: String,
    /// An estimate of when the lease expires unless the cause ends or the instance renews first.
    pub until_ms: i64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum HoldCause {
    NodeUnreachable,
    NodeOverloaded,
    IssuerUnreachable,
    LastInstance,
    #[default]
    SelfPreservation,
    /// A value from a newer server.
    #[serde(other, skip_serializing)]
    Unrecognized,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct HoldList {
    pub now_ms: i64,
    pub total: usize,
    /// The first 1,000, ordered by application and ID.
    pub holds: Vec<HeldInstance>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct HeldInstance {
    pub app: String,
    pub id: String,
    pub hold: LeaseHold,
}

/// The uncommitted changes that one node shows its callers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ProvisionalList {
    pub node_id: u64,
    pub total: usize,
    /// The first 1,000, ordered by application and ID.
    pub changes: Vec<ProvisionalChange>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ProvisionalChange {
    pub app: String,
    pub id: String,
    /// The status that callers see, or null for a deregistration.
    pub status: Option<String>,
    /// Time since the client last sent this change.
    pub received_ms_ago: u64,
}

/// An instance that is not registered, with the events that may explain why.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct InstanceNotFound {
    pub error: String,
    pub history: InstanceHistory,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct OverrideList {
    pub now_ms: i64,
    pub total: usize,
    /// Up to 10,000, sorted by application name and instance ID.
    pub overrides: Vec<OverrideRow>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct OverrideRow {
    pub app: String,
    pub id: String,
    pub status: String,
    pub since_ms: Option<i64>,
    pub who: Option<String>,
    pub reason: Option<String>,
    /// What ends it: `removed` (an operator), `process_ends` or `next_registration`.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub until: OverrideEnd,
    /// Expiry time of a timed override.
    pub expires_ms: Option<i64>,
    /// Whether the instance is unregistered. The override applies when it registers again.
    pub is_away: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OverrideEnd {
    #[default]
    Removed,
    ProcessEnds,
    NextRegistration,
    /// A value from a newer server.
    #[serde(untagged)]
    Other(String),
}

/// A Prometheus target. Each has its own labels, and therefore its own group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct TargetGroup {
    pub targets: [String; 1],
    /// The labels of `eureka_sd_configs`. If only the secure port is enabled, `__scheme__` is `https`.
    pub labels: BTreeMap<String, String>,
}

/// Sets or removes the operator overrides of several instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct StatusRequest {
    /// Up to 10,000.
    pub instances: Vec<InstanceRef>,
    /// `UP`, `DOWN`, `STARTING`, `OUT_OF_SERVICE` or `UNKNOWN`. Omit it to remove the overrides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<String>,
    /// `removed`, which is the default, or a duration of up to `365d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// Shown to other operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
