//! Tracks recently denied writes. Logging is rate-limited per entry, because clients retry constantly.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

/// An entry expires after this long without a recurrence. An ongoing one is logged again at this interval, or
/// as soon as the permissions change.
const PAUSE: Duration = Duration::from_secs(600);
/// Beyond this limit, denied writes are only counted in metrics.
const MAX_ENTRIES: usize = 200;

/// Aggregates the denied writes of one principal to one application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedWrite {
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
pub struct RefusedWrites(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    write: RefusedWrite,
    last: Instant,
    logged: Instant,
}

impl RefusedWrites {
    pub fn note(&self, write: RefusedWrite) {
        let (from, reason) = (write.from.map(tracing::field::display), write.reason.clone());
        let is_enforced = write.is_enforced;
        if !self.add(write) {
            return;
        }
        if is_enforced {
            tracing::warn!(target: "rs_registry::access::refused_writes", from, reason, "write denied");
        } else {
            tracing::warn!(target: "rs_registry::access::refused_writes", from, reason, "unauthorized write allowed in log-only mode");
        }
    }

    /// Records a denial and returns whether it should be logged.
    fn add(&self, write: RefusedWrite) -> bool {
        let now = Instant::now();
        let mut entries = lock(&self.0);
        entries.retain(|entry| now - entry.last < PAUSE);
        let is_same =
            |entry: &&mut Entry| entry.write.who == write.who && entry.write.application == write.application;
        if let Some(entry) = entries.iter_mut().find(is_same) {
            let has_same_rights =
                entry.write.may_write == write.may_write && entry.write.is_enforced == write.is_enforced;
            let is_due = now - entry.logged >= PAUSE || !has_same_rights;
            let (first_ms, count) = (entry.write.first_ms, entry.write.count + 1);
            entry.write = RefusedWrite { first_ms, count, ..write };
            entry.last = now;
            if is_due {
                entry.logged = now;
            }
            return is_due;
        }
        let has_place = entries.len() < MAX_ENTRIES;
        if has_place {
            entries.push(Entry { write, last: now, logged: now });
        }
        has_place
    }

    pub fn recent(&self) -> Vec<RefusedWrite> {
        let now = Instant::now();
        let entries = lock(&self.0);
        let mut recent: Vec<&Entry> = entries.iter().filter(|entry| now - entry.last < PAUSE).collect();
        recent.sort_by_key(|entry| std::cmp::Reverse(entry.last));
        recent.into_iter().map(|entry| entry.write.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(application: &str, now_ms: i64) -> RefusedWrite {
        RefusedWrite {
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
    async fn each_application_of_a_user_is_logged_once_in_ten_minutes() {
        let refused = RefusedWrites::default();
        let half_minutes = 41;
        let mut lines = 0;
        for half_minute in 0..half_minutes {
            lines += usize::from(refused.add(write("ORDERS", half_minute)));
            tokio::time::advance(Duration::from_secs(30)).await;
        }
        assert_eq!(lines, 3);
        assert!(refused.add(write("CART", 50)));
        assert!(
            refused.add(RefusedWrite { is_enforced: false, ..write("CART", 51) }),
            "a permission change should be logged"
        );
        let recent = refused.recent();
        let seen: Vec<_> =
            recent.iter().map(|it| (&*it.application, it.first_ms, it.last_ms, it.count)).collect();
        assert_eq!(seen, [("CART", 50, 51, 2), ("ORDERS", 0, 40, 41)]);
        tokio::time::advance(PAUSE).await;
        assert!(refused.recent().is_empty() && refused.add(write("CART", 60)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_entries_and_their_lines_are_bounded() {
        let refused = RefusedWrites::default();
        let lines = (0..3 * MAX_ENTRIES).filter(|name| refused.add(write(&name.to_string(), 0))).count();
        assert_eq!((lines, refused.recent().len()), (MAX_ENTRIES, MAX_ENTRIES));
    }
}
