//! Copies the state to the state store in the background.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_support::runtime::blocking;
use tokio::time::Instant;

use crate::context::NodeContext;

/// Flushes the state periodically. After a slow flush it waits four times the flush duration. This leaves
/// disk bandwidth for the log and coalesces more updates to the same record.
pub(super) async fn flush_state(node: Arc<NodeContext>) {
    const FLUSH_BACKOFF_FACTOR: u32 = 4;
    let interval = Duration::from_millis(node.config.state_flush_interval_ms);
    let mut last_flush_duration = Duration::ZERO;
    loop {
        tokio::time::sleep(interval.max(last_flush_duration * FLUSH_BACKOFF_FACTOR)).await;
        let started_at = Instant::now();
        let state_machine = node.state_machine.clone();
        match blocking(move || state_machine.flush_at_low_priority()).await {
            // The state machine already logs each disk error once.
            Ok(result) => {
                if let Err(error) = result
                    && error.disk_error().is_none()
                {
                    tracing::error!(%error, "failed to persist state; the changes remain in the log");
                }
            }
            Err(error) => tracing::error!(%error, "state flush task failed"),
        }
        last_flush_duration = started_at.elapsed();
    }
}
