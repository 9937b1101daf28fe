//! Tracks recently denied writes. Logging is rate-limited per entry, because clients retry constantly.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

/// An entry expires after this long without a recurrence. An ongoing one is logged again at this interval, or
/// as soon as the permissions change.
const DEDUP_WINDOW: Duration = Duration::from_secs(600);
/// Beyond this limit, denied writes are only counted in metrics.
const MAX_ENTRIES: usize = 200;

/// Aggregates the denied writes of one principal to one application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeniedWrite {
    /// For example, `user developers` or `token ci`.
    pub who: String,
    /// Comma-separated if there are several; empty if the request did not name one.
    pub application: String,
    /// The source address of the most recent attempt.
    pub from: Option<IpAddr>,
    /// The application names and patterns that the principal may write to: `*` for all, `nothing` for none.
    pub may_write: String,
    /// Describes the most recent denial in one sentence, without a trailing period.
    pub reason: String,
    /// False if the writes were allowed anyway because the auth file sets `rights = "log"`.
    pub is_enforced: bool,
    /// Epoch milliseconds.
    pub first_ms: i64,
    pub last_ms: i64,
    pub count: u64,
}

#[derive(Debug, Default)]
pub(crate) struct DeniedWriteTracker(Mutex<Vec<TrackedDenial>>);

#[derive(Debug)]
struct TrackedDenial {
    write: DeniedWrite,
    last_seen: Instant,
    last_logged: Instant,
}

impl DeniedWriteTracker {
    pub(crate) fn record(&self, write: DeniedWrite) {
        let (from, reason) = (write.from.map(tracing::field::display), write.reason.clone());
        let is_enforced = write.is_enforced;
        if !self.add(write) {
            return;
        }
        if is_enforced {
            tracing::warn!(from, reason, "write denied");
        } else {
            tracing::warn!(from, reason, "unauthorized write allowed in log-only mode");
        }
    }

    /// Records a denial and returns whether it should be logged.
    fn add(&self, write: DeniedWrite) -> bool {
        let now = Instant::now();
        let mut entries = lock(&self.0);
        entries.retain(|entry| now - entry.last_seen < DEDUP_WINDOW);
        let is_same = |entry: &&mut TrackedDenial| {
            entry.write.who == write.who && entry.write.application == write.application
        };
        if let Some(entry) = entries.iter_mut().find(is_same) {
            let has_same_permissions =
                entry.write.may_write == write.may_write && entry.write.is_enforced == write.is_enforced;
            let should_log = now - entry.last_logged >= DEDUP_WINDOW || !has_same_permissions;
            let (first_ms, count) = (entry.write.first_ms, entry.write.count + 1);
            entry.write = DeniedWrite { first_ms, count, ..write };
            entry.last_seen = now;
            if should_log {
                entry.last_logged = now;
            }
            return should_log;
        }
        let has_capacity = entries.len() < MAX_ENTRIES;
        if has_capacity {
            entries.push(TrackedDenial { write, last_seen: now, last_logged: now });
        }
        has_capacity
    }

    pub(crate) fn recent(&self) -> Vec<DeniedWrite> {
        let now = Instant::now();
        let entries = lock(&self.0);
        let mut recent: Vec<&TrackedDenial> =
            entries.iter().filter(|entry| now - entry.last_seen < DEDUP_WINDOW).collect();
        recent.sort_by_key(|entry| std::cmp::Reverse(entry.last_seen));
        recent.into_iter().map(|entry| entry.write.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(application: &str, now_ms: i64) -> DeniedWrite {
        DeniedWrite {
            who: "user developers".to_owned(),
            application: application.to_owned(),
            from: None,
            may_write: "DEV-*".to_owned(),
            reason: String::new(),
            is_enforced: true,
            first_ms: now_ms,
            last_ms: now_ms,
            count: 1,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn logs_once_per_user_and_application_every_ten_minutes() {
        let tracker = DeniedWriteTracker::default();
        let half_minutes = 41;
        let mut lines = 0;
        for half_minute in 0..half_minutes {
            lines += usize::from(tracker.add(write("ORDERS", half_minute)));
            tokio::time::advance(Duration::from_secs(30)).await;
        }
        assert_eq!(lines, 3);
        assert!(tracker.add(write("CART", 50)));
        assert!(
            tracker.add(DeniedWrite { is_enforced: false, ..write("CART", 51) }),
            "a permission change should be logged"
        );
        let recent = tracker.recent();
        let seen: Vec<_> =
            recent.iter().map(|it| (&*it.application, it.first_ms, it.last_ms, it.count)).collect();
        assert_eq!(seen, [("CART", 50, 51, 2), ("ORDERS", 0, 40, 41)]);
        tokio::time::advance(DEDUP_WINDOW).await;
        assert!(tracker.recent().is_empty() && tracker.add(write("CART", 60)));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_and_log_messages_are_bounded() {
        let tracker = DeniedWriteTracker::default();
        let lines = (0..3 * MAX_ENTRIES).filter(|name| tracker.add(write(&name.to_string(), 0))).count();
        assert_eq!((lines, tracker.recent().len()), (MAX_ENTRIES, MAX_ENTRIES));
    }
}
