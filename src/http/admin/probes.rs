//! The `/livez` and `/readyz` health checks.

use axum::http::StatusCode;

use crate::http::answer::{Answer, text};
use crate::http::request::Parameters;
use crate::http::state::AppState;
use crate::raft::{Obstacle, ObstacleKind, obstacles};
use crate::serving::Clients;
use crate::storage::DiskPart;

/// `/livez` fails only if restarting the process would help.
pub fn live(state: &AppState) -> Answer {
    match dead(state) {
        None => text(StatusCode::OK, "text/plain", "ok\n"),
        Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{reason}\n")),
    }
}

/// Why this process needs a restart, if it does. It normally exits on its own in that case.
pub fn dead(state: &AppState) -> Option<String> {
    if state.standing.is_stopping() { None } else { state.consensus.needs_restart() }
}

/// `/readyz` succeeds if this node knows a leader, has caught up and is not shutting down.
/// With `exclude=quorum`, it also succeeds without a leader, as long as this node can serve reads.
pub fn ready(state: &AppState, query: Option<&str>) -> Answer {
    let reason = match excludes_quorum(&Parameters::new(query)) {
        Ok(true) => unready_for_reads(state),
        Ok(false) => unready(state),
        Err(message) => return text(StatusCode::BAD_REQUEST, "text/plain", message),
    };
    match reason {
        None => text(StatusCode::OK, "text/plain", readiness(&failing(state))),
        Some(reason) => {
            let obstacles = obstacles(&state.consensus, &state.cluster.peers);
            text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", unreadiness(&reason, &obstacles))
        }
    }
}

/// Rejects unknown values, so that a typo cannot silently select the stricter probe.
fn excludes_quorum(parameters: &Parameters<'_>) -> Result<bool, String> {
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
fn unready_for_reads(state: &AppState) -> Option<String> {
    if state.standing.is_stopping() {
        return unready(state);
    }
    if let Some(reason) = state.consensus.why_not_ready_ignoring_quorum() {
        return Some(reason);
    }
    if !state.standing.now().serves(Clients::Read) {
        return Some("this node has no registry data yet".to_owned());
    }
    // A removed node has no leader either, but its data will never be updated again.
    let status = state.consensus.status();
    let is_removed = !status.nodes.contains_key(&status.node_id)
        || obstacles(&state.consensus, &state.cluster.peers)
            .iter()
            .any(|blocker| blocker.kind == ObstacleKind::Removed);
    is_removed.then(|| "this node is not a cluster member".to_owned())
}

/// Formats the reason, followed by one line per readiness blocker.
fn unreadiness(reason: &str, obstacles: &[Obstacle]) -> String {
    let obstacles = obstacles.iter().filter(|obstacle| obstacle.kind != ObstacleKind::Stopping);
    let lines = obstacles.map(|obstacle| format!("- {}\n", obstacle.text));
    std::iter::once(format!("not ready: {reason}\n")).chain(lines).collect()
}

/// The body for a ready node, with one line per disk failure. Other warnings are omitted because the endpoint
/// is unauthenticated.
fn readiness(failing: &[String]) -> String {
    let warnings = failing.iter().map(|reason| format!("but {reason}\n"));
    std::iter::once("ready\n".to_owned()).chain(warnings).collect()
}

/// Returns the error for each part of this node's storage that cannot be written.
pub fn failing(state: &AppState) -> Vec<String> {
    DiskPart::ALL.iter().filter_map(|part| state.consensus.disk_failure(*part)).collect()
}

pub fn unready(state: &AppState) -> Option<String> {
    if state.standing.is_stopping() {
        Some("this node is stopping".to_owned())
    } else {
        state.consensus.why_not_ready()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_not_ready_says_why() {
        let obstacle = |kind, text: &str| Obstacle { kind, text: text.to_owned() };
        let obstacles = [
            obstacle(ObstacleKind::Stopping, "this node is stopping"),
            obstacle(ObstacleKind::NoQuorum, "there is no quorum. Bring back node 2"),
        ];
        assert_eq!(
            unreadiness("no leader known", &obstacles),
            "not ready: no leader known\n- there is no quorum. Bring back node 2\n"
        );
    }

    #[test]
    fn a_node_that_serves_warns_of_failing_disks() {
        assert_eq!(readiness(&[]), "ready\n");
        let failing = ["no snapshot can be written".to_owned(), "the state cannot be written".to_owned()];
        assert_eq!(
            readiness(&failing),
            "ready\nbut no snapshot can be written\nbut the state cannot be written\n"
        );
    }
}
