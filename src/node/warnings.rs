//! Publishes denied writes and unreachable Eureka peers as node warnings, so that every node can raise their alerts.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_support::metrics::WarningKind;

use crate::auth::WriteAuthorizer;
use crate::http::AppState;

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until dropped.
pub(crate) async fn publish_warnings(state: Arc<AppState>) {
    loop {
        let warnings = &state.metrics.warnings;
        warnings.set(WarningKind::DeniedWrites, "", denied_writes(&state.write_permissions));
        for peer in state.cluster.eureka_peers.statuses() {
            let text = || {
                format!(
                    "the Eureka peer {} does not accept changes; they are queued and sent later",
                    peer.url
                )
            };
            warnings.set(WarningKind::EurekaPeer, &peer.url, (peer.is_reachable == Some(false)).then(text));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn denied_writes(authorizer: &WriteAuthorizer) -> Option<String> {
    let denied = authorizer.recent_denials();
    let last = denied.first()?;
    let count: u64 = denied.iter().map(|it| it.count).sum();
    let outcome = if last.is_enforced { "denied" } else { "allowed without permission" };
    let writes = if count == 1 { "write was" } else { "writes were" };
    Some(format!("{count} {writes} {outcome} in the last 10 minutes; the last one: {}", last.reason))
}
