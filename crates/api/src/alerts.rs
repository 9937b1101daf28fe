//! The types of `/api/alerts`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::applications::Counts;

/// Ordered by importance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Info,
    Warning,
    Critical,
    /// A value from a newer server.
    #[serde(other, skip_serializing)]
    Unrecognized,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlertList {
    pub now_ms: i64,
    pub headline: Headline,
    /// The headline if no alert needed attention, for clients that hide alerts.
    pub baseline: Headline,
    /// The instances that the headlines count, which excludes lanes.
    pub instances: Counts,
    /// Alerts that are not silenced, by severity, including those beyond the limit.
    pub counts: BTreeMap<Severity, usize>,
    /// Most important first.
    pub alerts: Vec<Alert>,
    /// The number of alerts beyond the limit.
    pub more: usize,
    /// Active silences, including those whose alert is not firing.
    pub silences: Vec<KeyedSilence>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Headline {
    /// The worst severity that is not silenced. Null if all instances are healthy and no alert needs
    /// attention.
    pub severity: Option<Severity>,
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Alert {
    /// The same on every node for as long as the alert lasts, even if its kind or severity changes.
    pub key: String,
    /// - Applications: `outage`, `starting`, `out_of_service`, `below_minimum`, `degraded`,
    ///   `instances_expired`, `health_checks_failing`, `undiscoverable`, `override`, `misconfigured`, `duplicate_address`,
    ///   `duplicate_id`.
    /// - Failure domains: `zone_outage`, `host_outage`, `heartbeats_lost`, `self_preservation`,
    ///   `zone_out_of_service`.
    /// - The cluster: `quorum_lost`, `disk_failure`, `state_diverged`, `node_not_ready`, `node_unreachable`,
    ///   `leader_flapping`, `certificate_expiry`, `webhook_failing`, `eureka_peer_unreachable`,
    ///   `identity_provider_unreachable`,
    ///   `node_warning`, `version_skew`, `write_denied`.
    pub kind: String,
    pub severity: Severity,
    /// Such as `application`, `zone`, `host` or `node`.
    pub labels: BTreeMap<String, String>,
    /// The application, zone, host or node, for display.
    pub subject: String,
    pub summary: String,
    pub description: String,
    /// Commands are enclosed in backticks.
    pub next_step: String,
    pub since_ms: i64,
    /// The latest time at which the condition will end or change.
    pub until_ms: Option<i64>,
    /// Who set the override behind the alert.
    pub who: Option<String>,
    /// The reason for that override.
    pub reason: Option<String>,
    /// The number of recently expired instances covered by the alert.
    pub expired: usize,
    /// Registered instances that an operator can take out of service or return to it.
    pub affected: usize,
    pub acknowledgment: Option<Acknowledgment>,
    pub silence: Option<Silence>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Acknowledgment {
    pub who: String,
    pub since_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Silence {
    /// Distinguishes the silences of one key.
    pub id: i64,
    /// Empty without authentication.
    pub who: String,
    pub reason: String,
    pub since_ms: i64,
    pub until_ms: i64,
    /// The highest severity that is silenced. Null covers all severities.
    pub max_severity: Option<Severity>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct KeyedSilence {
    /// An alert's key, or `all APP` for all alerts of an application.
    pub key: String,
    #[serde(flatten)]
    pub silence: Silence,
}

/// A request to set or remove an alert's acknowledgment or silence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AlertRequest {
    /// An alert's key. To silence all alerts of an application, use `all APP`, or `application APP` while it
    /// has no firing alert.
    pub key: String,
    /// Required to acknowledge, unless you authenticate: an authenticated user's name takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub who: Option<String>,
    /// Required to silence: up to `30d`, such as `2h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
    /// Required to silence: up to 300 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// To silence only the alert with this key, up to this severity, whatever is firing by then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_severity: Option<Severity>,
    /// To end only this silence of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence_id: Option<i64>,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Unrecognized => "unknown",
        }
    }
}
