//! Crash loop detection for dev nodes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Delay before restarting a crashed node.
pub(crate) const RESTART_DELAY: Duration = Duration::from_secs(1);
/// A node is not restarted after this many crashes within [`CRASH_WINDOW`].
pub(crate) const MAX_CRASHES: usize = 5;
pub(crate) const CRASH_WINDOW: Duration = Duration::from_secs(30);

/// The recent crashes of one node.
#[derive(Debug, Default)]
pub(crate) struct CrashHistory {
    times: VecDeque<Instant>,
}

impl CrashHistory {
    /// Records a crash and returns whether the node may be restarted.
    pub(crate) fn record(&mut self, now: Instant) -> bool {
        self.times.push_back(now);
        while self.times.front().is_some_and(|first| now.duration_since(*first) > CRASH_WINDOW) {
            self.times.pop_front();
        }
        self.times.len() < MAX_CRASHES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifth_crash_within_the_window_stops_restarts() {
        let mut crashes = CrashHistory::default();
        let start = Instant::now();
        let restarts: Vec<bool> =
            (0..5).map(|n| crashes.record(start + n * Duration::from_secs(7))).collect();
        assert_eq!(restarts, [true, true, true, true, false]);
    }

    #[test]
    fn crashes_outside_the_window_do_not_count() {
        let mut crashes = CrashHistory::default();
        let start = Instant::now();
        assert!((0..50).all(|n| crashes.record(start + n * Duration::from_secs(8))));
        assert!(crashes.times.len() < MAX_CRASHES, "old crashes are pruned");
    }
}
