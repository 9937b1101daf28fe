//! The `/livez` and `/readyz` health checks, and their Spring Boot Actuator equivalents.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use serde_json::json;

use crate::diagnosis::readiness_blockers;
use crate::http::extract::Query;
use crate::http::request::QueryParameters;
use crate::http::response::{HttpResponse, json as json_response, text};
use crate::http::state::AppState;
use crate::raft::{BlockerKind, ReadinessBlocker};
use crate::serving::ClientKind;
use crate::storage::DiskPart;

/// `/livez` fails only if restarting the process would help.
pub(crate) async fn live(State(state): State<Arc<AppState>>) -> HttpResponse {
    match liveness_failure(&state) {
        None => text(StatusCode::OK, "text/plain", "ok\n"),
        Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{reason}\n")),
    }
}

/// Why this process needs a restart, if it does. It normally exits on its own in that case.
pub(crate) fn liveness_failure(state: &AppState) -> Option<String> {
    if state.serving.is_stopping() { None } else { state.consensus.needs_restart() }
}

/// `/readyz` succeeds if this node knows a leader, has caught up and is not shutting down.
/// With `exclude=quorum`, it also succeeds without a leader, as long as this node can serve reads.
pub(crate) async fn ready(State(state): State<Arc<AppState>>, query: Query) -> HttpResponse {
    let reason = match excludes_quorum(&query.parameters()) {
        Ok(true) => not_ready_for_reads_reason(&state),
        Ok(false) => not_ready_reason(&state),
        Err(message) => return text(StatusCode::BAD_REQUEST, "text/plain", message),
    };
    match reason {
        None => text(StatusCode::OK, "text/plain", ready_body(&disk_failures(&state))),
        Some(reason) => {
            let blockers = readiness_blockers(&state.consensus, &state.peers);
            text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", not_ready_body(&reason, &blockers))
        }
    }
}

/// Rejects unknown values, so that a typo cannot silently select the stricter check.
fn excludes_quorum(parameters: &QueryParameters<'_>) -> Result<bool, String> {
    let mut is_excluded = false;
    for (_, value) in parameters.pairs().filter(|(name, _)| name == "exclude") {
        if value != "quorum" {
            return Err(format!(
                "invalid value {value:?} for exclude: use exclude=quorum, or omit the parameter\n"
            ));
        }
        is_excluded = true;
    }
    Ok(is_excluded)
}

/// Like [`not_ready_reason`], but does not require a leader.
fn not_ready_for_reads_reason(state: &AppState) -> Option<String> {
    if state.serving.is_stopping() {
        return not_ready_reason(state);
    }
    if let Some(reason) = state.consensus.not_ready_reason_ignoring_quorum() {
        return Some(reason);
    }
    state.serving.current().rejection(ClientKind::Polling).map(str::to_owned)
}

/// Formats the reason, followed by one line per readiness blocker.
fn not_ready_body(reason: &str, blockers: &[ReadinessBlocker]) -> String {
    let blockers = blockers.iter().filter(|blocker| blocker.kind != BlockerKind::ShuttingDown);
    let lines = blockers.map(|blocker| format!("- {}\n", blocker.text));
    std::iter::once(format!("not ready: {reason}\n")).chain(lines).collect()
}

/// The body for a ready node, with one line per disk failure. Other warnings are omitted because the endpoint
/// is unauthenticated.
fn ready_body(disk_failures: &[String]) -> String {
    let warnings = disk_failures.iter().map(|reason| format!("but {reason}\n"));
    std::iter::once("ready\n".to_owned()).chain(warnings).collect()
}

/// Returns the error for each part of this node's storage that cannot be written.
pub(crate) fn disk_failures(state: &AppState) -> Vec<String> {
    DiskPart::ALL.iter().filter_map(|part| state.consensus.disk_failure(*part)).collect()
}

pub(crate) fn not_ready_reason(state: &AppState) -> Option<String> {
    if state.serving.is_stopping() {
        Some("this node is stopping".to_owned())
    } else {
        state.consensus.not_ready_reason()
    }
}

/// `GET /actuator`: the endpoint index. Links omit the host, because a proxy may expose a different one.
pub(crate) async fn actuator(State(state): State<Arc<AppState>>) -> HttpResponse {
    let base = &*state.config.http_base_path;
    let link = |path: &str, templated| json!({"href": format!("{base}{path}"), "templated": templated});
    let links = json!({
        "self": link("/actuator", false),
        "health": link("/actuator/health", false),
        "health-path": link("/actuator/health/{*path}", true),
        "info": link("/actuator/info", false),
    });
    json_response(StatusCode::OK, &json!({"_links": links}))
}

/// `GET /actuator/health` and `/actuator/health/readiness`: equivalent to `/readyz`.
pub(crate) async fn actuator_health(State(state): State<Arc<AppState>>) -> HttpResponse {
    match not_ready_reason(&state) {
        None => json_response(StatusCode::OK, &json!({"status": "UP"})),
        Some(reason) => {
            let details = json!({"status": "OUT_OF_SERVICE", "details": {"reason": reason}});
            json_response(StatusCode::SERVICE_UNAVAILABLE, &details)
        }
    }
}

/// `GET /actuator/health/liveness`: equivalent to `/livez`.
pub(crate) async fn actuator_liveness(State(state): State<Arc<AppState>>) -> HttpResponse {
    match liveness_failure(&state) {
        None => json_response(StatusCode::OK, &json!({"status": "UP"})),
        Some(reason) => {
            let details = json!({"status": "DOWN", "details": {"reason": reason}});
            json_response(StatusCode::SERVICE_UNAVAILABLE, &details)
        }
    }
}

/// `GET /actuator/info`.
pub(crate) async fn actuator_info(State(state): State<Arc<AppState>>) -> HttpResponse {
    let name = env!("CARGO_PKG_NAME");
    let info = json!({
        "build": {"artifact": name, "name": name, "version": env!("CARGO_PKG_VERSION")},
        "node": {"id": state.consensus.node_id()},
        "cluster": {"name": state.config.cluster_name},
    });
    json_response(StatusCode::OK, &info)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_ready_body_lists_blockers() {
        let blocker = |kind, text: &str| ReadinessBlocker { kind, text: text.to_owned() };
        let blockers = [
            blocker(BlockerKind::ShuttingDown, "this node is stopping"),
            blocker(BlockerKind::NoQuorum, "there is no quorum. Bring back node 2"),
        ];
        assert_eq!(
            not_ready_body("no leader known", &blockers),
            "not ready: no leader known\n- there is no quorum. Bring back node 2\n"
        );
    }

    #[test]
    fn ready_body_lists_disk_failures() {
        assert_eq!(ready_body(&[]), "ready\n");
        let disk_failures =
            ["no snapshot can be written".to_owned(), "the state cannot be written".to_owned()];
        assert_eq!(
            ready_body(&disk_failures),
            "ready\nbut no snapshot can be written\nbut the state cannot be written\n"
        );
    }
}
