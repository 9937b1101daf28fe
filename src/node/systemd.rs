//! systemd integration through `sd_notify`: readiness, status, watchdog pings and shutdown.

use std::time::Duration;
use std::{env, io};

use rs_registry_support::runtime::blocking;
use sd_notify::NotifyState;
use tokio::time::{sleep, timeout};

use crate::raft::{Consensus, Role};

/// How often to check for a status change to report.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between watchdog pings.
const MIN_WATCHDOG_INTERVAL: Duration = Duration::from_millis(10);
/// How long a start may take, as `TimeoutStartSec` in the unit.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// How long to wait for systemd to accept the shutdown notification.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// Signals readiness, then sends status updates and watchdog pings until dropped. Readiness does not require
/// a quorum; otherwise the first of three nodes could not finish starting before the second.
pub(crate) async fn report_status(consensus: Consensus) {
    if !is_supervised() {
        return;
    }
    let watchdog = sd_notify::watchdog_enabled();
    let interval =
        watchdog.map_or(STATUS_INTERVAL, |limit| (limit / 2).clamp(MIN_WATCHDOG_INTERVAL, STATUS_INTERVAL));
    let mut reported = status_text(&consensus);
    let mut ready = format!("READY=1\nSTATUS={reported}");
    if let Some(limit) = watchdog {
        // The previous process image may have extended it.
        ready += &format!("\nWATCHDOG_USEC={}", limit.as_micros());
    }
    if let Err(error) = notify(ready).await {
        tracing::warn!(%error, "cannot write to NOTIFY_SOCKET: systemd will not see this node as ready");
        return;
    }
    loop {
        let current = status_text(&consensus);
        let changed = (current != reported).then(|| format!("STATUS={current}"));
        let ping = watchdog.map(|_| "WATCHDOG=1".to_owned());
        let lines: Vec<String> = ping.into_iter().chain(changed).collect();
        if !lines.is_empty()
            && let Err(error) = notify(lines.join("\n")).await
        {
            tracing::debug!(%error, "failed to report status to systemd");
        }
        reported = current;
        sleep(interval).await;
    }
}

pub(crate) async fn notify_stopping() {
    if is_supervised() {
        // systemd waits for the process to exit even if this notification is lost.
        let _ = timeout(NOTIFY_TIMEOUT, notify("STOPPING=1\nSTATUS=stopping".to_owned())).await;
    }
}

/// Call this before the node restarts itself under the same process ID. systemd sees no new start then, so its watchdog
/// stays armed, and would limit the time for replaying the log.
pub(crate) async fn notify_restarting() {
    if let Some(limit) = sd_notify::watchdog_enabled() {
        let state = format!("STATUS=restarting\nWATCHDOG_USEC={}", limit.max(START_TIMEOUT).as_micros());
        // If this is lost, a slow start ends with a restart by systemd.
        let _ = timeout(NOTIFY_TIMEOUT, notify(state)).await;
    }
}

pub(super) fn is_supervised() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some()
}

/// Runs on a blocking thread because systemd may be slow to read the socket.
async fn notify(state: String) -> io::Result<()> {
    blocking(move || sd_notify::notify(&[NotifyState::Custom(&state)])).await.flatten()
}

fn status_text(consensus: &Consensus) -> String {
    let status = consensus.status();
    let leader = status.leader_id.filter(|_| consensus.knows_leader());
    match (status.role, leader) {
        (Role::Leader, Some(_)) => format!("leader in term {}", status.term),
        (role, Some(leader)) => format!("{} of node {leader} in term {}", role.as_str(), status.term),
        (role, None) => format!("{}, no known leader", role.as_str()),
    }
}
