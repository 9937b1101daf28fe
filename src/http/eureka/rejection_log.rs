//! Logs rejected and misconfigured registrations. Clients retry on every renewal, so repeats are rate
//! limited.

use std::collections::VecDeque;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::{Discriminant, discriminant};
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_core::eureka::ValidatedInstance;
use rs_registry_core::registry::{AppName, Misconfiguration};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use crate::auth::audit::Requester;

/// Minimum interval between log lines with the same application and reason.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum number of log lines per interval.
const MAX_LINES: usize = 100;

static RECENT_REJECTIONS: Mutex<RecentRejections> = Mutex::new(RecentRejections(Vec::new()));

/// Logs why a registration or replicated change was rejected. `instance` may be empty.
pub(crate) fn log(requester: &Requester, app: &str, instance: &str, reason: &dyn Display) {
    let reason = reason.to_string();
    if lock(&RECENT_REJECTIONS).is_due(app, &reason) {
        let from = requester.from.map(tracing::field::display);
        tracing::info!(from, app, instance, reason, "rejected registration or replicated change");
    }
}

/// Hashes and timestamps of the lines logged within the last [`LOG_INTERVAL`].
struct RecentRejections(Vec<(u64, Instant)>);

impl RecentRejections {
    fn is_due(&mut self, app: &str, reason: &str) -> bool {
        self.0.retain(|(_, at)| at.elapsed() < LOG_INTERVAL);
        let mut hasher = DefaultHasher::new();
        app.hash(&mut hasher);
        // Ignore digits: values such as timestamps differ between retries.
        reason.bytes().filter(|byte| !byte.is_ascii_digit()).for_each(|byte| hasher.write_u8(byte));
        let line = hasher.finish();
        let is_due = self.0.len() < MAX_LINES && self.0.iter().all(|(logged, _)| *logged != line);
        if is_due {
            self.0.push((line, Instant::now()));
        }
        is_due
    }
}

/// At most this many warnings are logged in any [`RETENTION`] period.
const MAX_WARNINGS: usize = 256;
const RETENTION: Duration = Duration::from_secs(24 * 3600);

/// The warnings that this node has logged recently, oldest first.
#[derive(Default)]
pub struct MisconfigurationLog(Mutex<VecDeque<(AppName, Discriminant<Misconfiguration>, Instant)>>);

impl MisconfigurationLog {
    pub fn check(&self, ValidatedInstance { key, instance, .. }: &ValidatedInstance) {
        for problem in Misconfiguration::of(instance).filter(|problem| self.is_new(&key.app, *problem)) {
            tracing::warn!(
                app = %key.app,
                instance = key.id.as_str(),
                %problem,
                advice = problem.advice(),
                "client is misconfigured"
            );
        }
    }

    fn is_new(&self, app: &AppName, problem: Misconfiguration) -> bool {
        let (mut logged, kind) = (lock(&self.0), discriminant(&problem));
        while logged.front().is_some_and(|(_, _, at)| at.elapsed() >= RETENTION) {
            logged.pop_front();
        }
        let is_new =
            logged.len() < MAX_WARNINGS && !logged.iter().any(|entry| entry.0 == *app && entry.1 == kind);
        if is_new {
            logged.push_back((app.clone(), kind, Instant::now()));
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_rejection_is_logged_once_per_interval() {
        let mut recent = RecentRejections(Vec::new());
        assert!(recent.is_due("A", "invalid timestamp 17"));
        assert!(!recent.is_due("A", "invalid timestamp 18"));
        assert!(recent.is_due("A", "Missing hostname"));
        assert!(recent.is_due("B", "invalid timestamp 17"));
        tokio::time::advance(LOG_INTERVAL).await;
        assert!(recent.is_due("A", "invalid timestamp 19"));
    }

    #[tokio::test(start_paused = true)]
    async fn log_lines_per_interval_are_bounded() {
        let mut recent = RecentRejections(Vec::new());
        let lines = (0..3 * MAX_LINES).filter(|name| recent.is_due(&format!("A{name}"), "x")).count();
        assert_eq!(lines, MAX_LINES);
        tokio::time::advance(LOG_INTERVAL).await;
        assert!(recent.is_due("B", "x"));
    }
}
