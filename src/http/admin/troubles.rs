//! `/api/troubles`: alerts in the form that version 0.3 released.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::Request;
use rs_registry_core::registry::{APPLICATION_LABEL, Acknowledgment, AlertUpdate, Severity};
use serde::{Deserialize, Serialize};

use crate::auth::audit::Requester;
use crate::health::{ActiveAlert, AlertKind, AlertList};
use crate::http::admin::alerts::{self, DEFAULT_LIMIT, with_monitor};
use crate::http::admin::applications::as_json;
use crate::http::request_body;
use crate::http::response::HttpResponse;
use crate::http::state::AppState;

#[derive(Serialize)]
pub(crate) struct Troubles {
    verdict: Verdict,
    troubles: Vec<Trouble>,
    more_troubles: usize,
}

#[derive(Serialize)]
struct Verdict {
    level: &'static str,
    text: String,
}

#[derive(Serialize)]
struct Trouble {
    key: String,
    kind: &'static str,
    level: &'static str,
    subject: String,
    headline: String,
    text: String,
    since_ms: i64,
    until_ms: Option<i64>,
    who: Option<String>,
    reason: Option<String>,
    /// Dashboard URL parameters.
    shows: BTreeMap<&'static str, String>,
    gone: usize,
    concerned: usize,
    on_it: Option<Acknowledgment>,
}

impl From<&AlertList> for Troubles {
    fn from(list: &AlertList) -> Self {
        let verdict =
            Verdict { level: list.headline.severity.map_or("well", level), text: list.headline.text.clone() };
        Self { verdict, troubles: list.alerts.iter().map(trouble).collect(), more_troubles: list.more }
    }
}

fn level(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "bad",
        Severity::Warning => "warn",
        Severity::Info => "note",
    }
}

fn trouble(active: &ActiveAlert) -> Trouble {
    let alert = &active.alert;
    let parameters = [(APPLICATION_LABEL, "app"), ("zone", "zone"), ("host", "host")].into_iter();
    let parameters =
        parameters.filter_map(|(label, parameter)| Some((parameter, alert.labels.get(label)?.clone())));
    let filter = match alert.kind {
        AlertKind::Override => Some(("overridden", "yes")),
        AlertKind::HeartbeatsLost | AlertKind::SelfPreservation => Some(("status", "SILENT")),
        kind => kind.is_about_cluster().then_some(("cluster", "")),
    };
    Trouble {
        key: alert.key.clone(),
        kind: kind(active),
        level: if active.silence.is_some() { "note" } else { level(alert.severity) },
        subject: alert.subject.clone(),
        headline: alert.summary.clone(),
        text: alert.description.clone(),
        since_ms: active.since_ms,
        until_ms: alert.until_ms,
        who: alert.who.clone(),
        reason: alert.reason.clone(),
        shows: parameters.chain(filter.map(|(name, value)| (name, value.to_owned()))).collect(),
        gone: alert.expired,
        concerned: alert.affected,
        on_it: active.acknowledgment.clone(),
    }
}

fn kind(ActiveAlert { alert, .. }: &ActiveAlert) -> &'static str {
    match alert.kind {
        AlertKind::Outage | AlertKind::Starting | AlertKind::OutOfService => "nobody_up",
        AlertKind::Degraded | AlertKind::BelowMinimum | AlertKind::InstancesExpired => "some_down",
        AlertKind::Undiscoverable => "unfindable",
        AlertKind::Override if alert.affected == 0 => "waiting_override",
        AlertKind::Override if alert.severity == Severity::Warning => "forgotten_override",
        AlertKind::HeartbeatsLost => "all_silent",
        AlertKind::ZoneOutage => "zone_lost",
        AlertKind::HostOutage => "host_lost",
        AlertKind::ZoneOutOfService => "zone_out",
        AlertKind::QuorumLost => "no_quorum",
        AlertKind::NodeNotReady => "not_ready",
        AlertKind::NodeUnreachable => "node_lost",
        AlertKind::DiskFailure => "disk",
        AlertKind::StateDiverged => "state_differs",
        AlertKind::LeaderFlapping => "elections",
        AlertKind::VersionSkew => "versions",
        AlertKind::EurekaPeerUnreachable => "eureka_server",
        AlertKind::CertificateExpiry | AlertKind::WebhookFailing | AlertKind::WriteDenied => "node_warning",
        kind => kind.as_str(),
    }
}

pub(crate) async fn list(state: &AppState) -> Result<HttpResponse, HttpResponse> {
    #[derive(Serialize)]
    struct Response {
        now_ms: i64,
        #[serde(flatten)]
        troubles: Troubles,
    }
    with_monitor(state, |monitor| {
        let evaluation = monitor.evaluate();
        as_json(&Response {
            now_ms: evaluation.now_ms,
            troubles: (&evaluation.list(None, DEFAULT_LIMIT)).into(),
        })
    })
    .await
}

pub(crate) async fn acknowledge(
    state: &AppState,
    request: Request<Body>,
) -> Result<HttpResponse, HttpResponse> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct AcknowledgeRequest {
        key: String,
        /// `None` withdraws the acknowledgment.
        who: Option<String>,
    }
    let requester = Requester::from_extensions(request.extensions());
    let AcknowledgeRequest { key, who } = request_body::json(state, request).await?;
    let update = who
        .map_or(Ok(AlertUpdate::Acknowledge { who: None }), |who| alerts::acknowledgment(&requester, &who))?;
    alerts::apply(state, &requester, key, update).await
}
