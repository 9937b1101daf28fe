//! Records in the log which instances are overdue and which applications are failing. Holds depend on both, and every
//! node must know them. Only the leader writes these marks.

use std::future::pending;
use std::time::Duration;

use foldhash::HashMap;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{AppName, MarkUpdate};
use rs_registry_support::runtime::run_blocking;
use tokio::time::sleep;

use super::Leases;
use super::probes::MAX_MARKS_PER_ENTRY;
use crate::propose::Submission;

const OVERDUE_INTERVAL: Duration = Duration::from_secs(1);
const FAILING_INTERVAL: Duration = Duration::from_secs(2);
/// The new instances of a failing application count only after a heartbeat. That wait would prolong a shorter failure.
const MIN_FAILURE_MS: i64 = 5000;
/// These bound the size of a log entry.
const MAX_OVERDUE_PER_ENTRY: usize = 200;
const MAX_FAILING_PER_ENTRY: usize = 500;

/// The applications whose marks differ from an evaluation of their health.
#[derive(Debug, Default)]
pub(crate) struct FailureChanges {
    pub now_ms: i64,
    pub failing: Vec<AppName>,
    pub recovered: Vec<AppName>,
}

#[derive(Debug, Default)]
pub(crate) struct FailureMarker {
    /// Since when each application has been failing without a mark.
    failing_since_ms: HashMap<AppName, i64>,
}

impl FailureMarker {
    pub(crate) fn plan(&mut self, changes: FailureChanges) -> Vec<Command> {
        let FailureChanges { now_ms, failing, recovered } = changes;
        let previous = std::mem::take(&mut self.failing_since_ms);
        let mut commands: Vec<_> =
            recovered.into_iter().map(|app| Command::SetFailing { app, is_failing: false }).collect();
        for app in failing {
            let since_ms = previous.get(&app).copied().unwrap_or(now_ms);
            self.failing_since_ms.insert(app.clone(), since_ms);
            if now_ms - since_ms >= MIN_FAILURE_MS {
                commands.push(Command::SetFailing { app, is_failing: true });
            }
        }
        commands.truncate(MAX_FAILING_PER_ENTRY);
        commands
    }
}

impl Leases {
    pub(crate) async fn mark_overdue(&self) {
        loop {
            sleep(OVERDUE_INTERVAL).await;
            let clock = self.timeline.clock();
            let view = self.state_machine.view();
            let overdue = run_blocking(move || clock.newly_overdue(&view)).await;
            for leases in overdue.chunks(MAX_OVERDUE_PER_ENTRY) {
                let command = Command::MarkOverdue { leases: leases.to_vec() };
                if self.proposer.propose(Submission::Leader(&[command])).await.is_err() {
                    break;
                }
            }
        }
    }

    /// A leader without probes clears the marks that it has inherited, because no probe would.
    pub(crate) async fn clear_probe_marks(&self) {
        while !self.consensus.caught_up() || !self.clear_next_probe_marks().await {
            sleep(OVERDUE_INTERVAL).await;
        }
        pending().await
    }

    /// Returns whether none remain.
    async fn clear_next_probe_marks(&self) -> bool {
        let updates: Vec<_> = self.state_machine.with_registry(|registry| {
            let marked =
                registry.registrations().filter(|(_, registration)| registration.lease.mark.is_some());
            marked.map(|(key, _)| MarkUpdate { key, renew_seq: 0, mark: None }).collect()
        });
        for updates in updates.chunks(MAX_MARKS_PER_ENTRY) {
            let command = Command::SetMarks { updates: updates.to_vec() };
            if self.proposer.propose(Submission::Leader(&[command])).await.is_err() {
                return false;
            }
        }
        true
    }

    /// `evaluate` may block.
    pub(crate) async fn mark_failing(&self, evaluate: impl Fn() -> FailureChanges + Clone + Send + 'static) {
        let mut marker = FailureMarker::default();
        loop {
            sleep(FAILING_INTERVAL).await;
            let commands = marker.plan(run_blocking(evaluate.clone()).await);
            // A failure is retried in the next round.
            drop(self.proposer.propose(Submission::Leader(&commands)).await);
        }
    }
}
