//! `/api/applications` and `/api/lanes`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::alerts::AlertList;

/// Instances by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Counts {
    pub up: usize,
    /// Listed as `UP`, but missing heartbeats.
    #[serde(rename = "silent")]
    pub overdue: usize,
    pub down: usize,
    /// Marked by probes after their heartbeats stopped.
    pub crashed: usize,
    /// Marked by probes although they send heartbeats.
    pub not_serving: usize,
    pub out_of_service: usize,
    pub starting: usize,
    pub unknown: usize,
    /// Expired within the last hour. These are no longer registered.
    #[serde(rename = "gone")]
    pub expired: usize,
    /// These are also counted under their status.
    pub overridden: usize,
}

impl std::iter::Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |sum, it| Self {
            up: sum.up + it.up,
            overdue: sum.overdue + it.overdue,
            down: sum.down + it.down,
            crashed: sum.crashed + it.crashed,
            not_serving: sum.not_serving + it.not_serving,
            out_of_service: sum.out_of_service + it.out_of_service,
            starting: sum.starting + it.starting,
            unknown: sum.unknown + it.unknown,
            expired: sum.expired + it.expired,
            overridden: sum.overridden + it.overridden,
        })
    }
}

impl Counts {
    pub fn registered(&self) -> usize {
        let failed = self.overdue + self.down + self.crashed + self.not_serving;
        self.up + failed + self.out_of_service + self.starting + self.unknown
    }

    /// The states other than UP, such as "2 DOWN, 1 missing heartbeats".
    pub fn describe(&self) -> String {
        let states = [
            (self.down, "DOWN"),
            (self.crashed, "crashed"),
            (self.not_serving, "not serving"),
            (self.overdue, "missing heartbeats"),
            (self.starting, "STARTING"),
            (self.out_of_service, "OUT_OF_SERVICE"),
            (self.unknown, "UNKNOWN"),
            (self.expired, "expired in the last hour"),
        ];
        let present = states.iter().filter(|(count, _)| *count > 0);
        present.map(|(count, state)| format!("{count} {state}")).collect::<Vec<_>>().join(", ")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApplicationList<'a> {
    pub health: AlertList,
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schema(value_type = Overview))]
    pub overview: Cow<'a, Overview>,
}

/// Instance counts per application. Lanes are excluded from `counts` and `applications`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Overview {
    /// The log index of the registry's last visible change.
    pub view_index: u64,
    pub now_ms: i64,
    /// Start of the retained event history.
    pub history_since_ms: i64,
    pub instances: usize,
    pub counts: Counts,
    /// Applications that are listed only because they have an alert.
    pub without_instances: usize,
    /// Instances in lanes; included in `instances`.
    pub lane_instances: usize,
    /// The 12 largest zones.
    pub zones: Vec<String>,
    pub application_count: usize,
    /// Sorted by health, worst first.
    pub applications: Vec<ApplicationRow>,
    /// Applications beyond the limit of 5,000.
    pub more_applications: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ApplicationRow {
    pub name: String,
    /// The N in "2 of N healthy". An application that is down keeps the size that it had.
    pub total: usize,
    pub counts: Counts,
    /// `[up, total]` instance counts per zone. The total includes expired instances that nothing has replaced.
    pub zones: BTreeMap<String, (usize, usize)>,
    /// The most common versions, with their instance counts.
    pub versions: Vec<(String, usize)>,
    pub more_versions: usize,
    /// The largest `min-instances` in the metadata. Omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_instances: Option<usize>,
    pub changed_ms: Option<i64>,
}

/// One application by version and zone. Each `more_*` field counts what a size limit left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ApplicationDetail {
    pub app: String,
    /// The number of instances that an import or a Eureka server renews, instead of their own clients.
    pub renewed_elsewhere: usize,
    pub view_index: u64,
    pub now_ms: i64,
    pub counts: Counts,
    pub total: usize,
    pub cells: Vec<VersionZoneCell>,
    pub more_cells: usize,
    pub served: Vec<LookupName>,
    pub more_served: usize,
    pub findings: Vec<ReachabilityWarning>,
    /// The metadata keys on which the instances differ.
    pub metadata: Vec<MetadataDistribution>,
    pub more_metadata: usize,
    /// Instances that expired within the last hour.
    pub gone: Vec<ExpiredInstanceRow>,
}

/// Instance counts for one version in one zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct VersionZoneCell {
    pub version: Option<String>,
    pub zone: Option<String>,
    pub up: usize,
    pub total: usize,
}

/// A name that clients look up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct LookupName {
    /// `application`, `vip` or `secure_vip`.
    pub by: String,
    pub name: String,
    /// The number of routable instances that it resolves to.
    pub called: usize,
    /// Other applications with instances under the same VIP.
    pub others: BTreeSet<String>,
    /// Whether `others` is incomplete.
    pub has_more_others: bool,
}

/// A likely misconfiguration of an application's instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ReachabilityWarning {
    pub text: String,
    pub ids: Vec<String>,
    /// The number of affected instances that `ids` leaves out.
    pub more_ids: usize,
    /// Whether clients fail to discover or call instances that are up.
    pub is_missed: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct MetadataDistribution {
    pub name: String,
    /// The most common values, with their instance counts. Null counts the instances that lack the key.
    pub values: Vec<(Option<String>, usize)>,
    pub more_values: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct ExpiredInstanceRow {
    pub id: String,
    pub zone: Option<String>,
    pub at_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct LaneList {
    pub now_ms: i64,
    /// The lanes that have instances, sorted by name.
    pub lanes: Vec<LaneSummary>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct LaneSummary {
    pub name: String,
    /// Registration time of the lane's oldest current instance.
    pub since_ms: i64,
    pub applications: Vec<LaneApplicationSummary>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct LaneApplicationSummary {
    /// The name that the client sent.
    pub name: String,
    /// The lane-qualified name, which any client can look up.
    pub registered_as: String,
    pub instances: usize,
    pub up: usize,
}
