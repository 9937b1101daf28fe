//! Publishes the problems of client requests, reloads and Eureka peers as node warnings.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_support::input::reload_failures;
use rs_registry_support::metrics::{Warning, WarningKind};

use crate::auth::WriteAuthorizer;
use crate::http::AppState;

const WARNING_INTERVAL: Duration = Duration::from_secs(2);

/// Publishes denied writes, failed reloads and unreachable Eureka peers as node warnings, so that every node can raise their
/// alerts, and clears overload warnings. Runs until dropped.
pub(crate) async fn publish_warnings(state: Arc<AppState>) {
    loop {
        state.load_shedder.tick();
        let warnings = &state.metrics.warnings;
        warnings.set(WarningKind::DeniedWrites, "", denied_writes(&state.write_permissions));
        let failures = reload_failures().into_iter().map(|failure| Warning {
            kind: WarningKind::Reload,
            subject: failure.files.clone(),
            text: failure.message.clone(),
        });
        warnings.replace(&[WarningKind::Reload], failures.collect());
        for peer in state.outgoing.eureka_peers.statuses() {
            let text = match peer.is_reachable {
                Some(false) => Some(format!(
                    "the Eureka peer {} does not accept changes; they are queued and sent later",
                    peer.url
                )),
                Some(true) | None => None,
            };
            warnings.set(WarningKind::EurekaPeer, &peer.url, text);
        }
        tokio::time::sleep(WARNING_INTERVAL).await;
    }
}

fn denied_writes(authorizer: &WriteAuthorizer) -> Option<String> {
    let denied = authorizer.recent_denials();
    let last = denied.first()?;
    let count: u64 = denied.iter().map(|write| write.count).sum();
    let outcome = if last.is_enforced { "denied" } else { "allowed without permission" };
    let writes = if count == 1 { "write was" } else { "writes were" };
    Some(format!("{count} {writes} {outcome} in the last 10 minutes; the last one: {}", last.reason))
}
