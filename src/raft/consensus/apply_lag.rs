//! How far a node's applied state is behind the commit indexes that it has heard of.
//!
//! Heartbeats have their own connection, so they can arrive while entries do not. A node is therefore only as fresh as
//! the last commit index that it has applied. It tracks one unapplied index at a time, besides the newest. That needs
//! constant memory, and overstates a steady lag by at most a factor of two.

use std::time::Duration;

use tokio::time::Instant;

/// A node is **behind** once an entry has been unapplied for this long.
const MAX_LAG: Duration = Duration::from_secs(5);
/// It stays behind until it applies an entry sooner than this, so that a lag near the limit does not flap.
const RECOVERED_LAG: Duration = Duration::from_secs(1);

/// A state with this index has every write that was acknowledged before `current_at`.
#[derive(Debug, Clone, Copy)]
struct CommitMark {
    index: u64,
    current_at: Instant,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct ApplyLag {
    /// When the state is known to have been current, even if it has reached neither mark.
    current_at: Instant,
    pending: CommitMark,
    pending_since: Instant,
    newest: CommitMark,
    is_behind: bool,
}

impl ApplyLag {
    /// A process cannot know how long it was down, so it counts from its `start`.
    pub(super) fn new(start: Instant) -> Self {
        let mark = CommitMark { index: 0, current_at: start };
        Self { current_at: start, pending: mark, pending_since: start, newest: mark, is_behind: false }
    }

    /// Records the commit index of a leader that last reached a quorum at `quorum_contact`.
    pub(super) fn record_commit(&mut self, index: u64, quorum_contact: Instant, applied: u64) {
        let lag = self.pending_since.elapsed();
        self.current_at = self.current_at(applied);
        self.is_behind = self.is_behind(applied);
        self.newest.index = self.newest.index.max(index);
        self.newest.current_at = self.newest.current_at.max(quorum_contact);
        if applied < self.pending.index {
            self.is_behind |= lag >= MAX_LAG;
            return;
        }
        self.is_behind &= lag >= RECOVERED_LAG;
        self.pending = self.newest;
        self.pending_since = Instant::now();
    }

    /// Records that this node leads, and that its own state was current at `quorum_contact`.
    pub(super) fn record_leadership(&mut self, quorum_contact: Instant) {
        self.current_at = self.current_at.max(quorum_contact);
    }

    /// The last time at which the `applied` state is known to have had every acknowledged write.
    pub(super) fn current_at(&self, applied: u64) -> Instant {
        let reached = [self.pending, self.newest].into_iter().filter(|mark| mark.index <= applied);
        reached.map(|mark| mark.current_at).fold(self.current_at, Instant::max)
    }

    pub(super) fn is_behind(&self, applied: u64) -> bool {
        self.is_behind && applied < self.newest.index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    /// A leader commits one entry per tick. Returns the staleness in ticks, and whether the node is behind, after each.
    async fn follow(ticks: u64, applied_at: impl Fn(u64) -> u64) -> Vec<(u64, bool)> {
        let mut lag = ApplyLag::new(Instant::now());
        let mut samples = Vec::new();
        for tick in 1..=ticks {
            tokio::time::advance(TICK).await;
            let applied = applied_at(tick);
            lag.record_commit(tick, Instant::now(), applied);
            let staleness = lag.current_at(applied).elapsed().div_duration_f64(TICK).round() as u64;
            samples.push((staleness, lag.is_behind(applied)));
        }
        samples
    }

    fn changes(samples: &[(u64, bool)]) -> usize {
        samples.windows(2).filter(|pair| pair[0].1 != pair[1].1).count()
    }

    #[tokio::test(start_paused = true)]
    async fn steady_lag_is_never_understated_and_never_flaps() {
        for lag in [0, 1, 9, 30, 50, 51, 80] {
            let samples = follow(600, |tick| tick.saturating_sub(lag)).await;
            assert!(samples[100..].iter().all(|(staleness, _)| (lag..=2 * lag).contains(staleness)), "{lag}");
            assert_eq!(changes(&samples), usize::from(lag > 50), "{lag}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lag_around_the_limit_changes_readiness_once_in_each_direction() {
        let samples = follow(900, |tick| match tick {
            0..700 => (tick / 70 * 70).saturating_sub(10),
            _ => tick - 2,
        })
        .await;
        assert_eq!(changes(&samples), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn node_without_entries_ages_from_the_first_that_it_lacks() {
        let samples = follow(200, |tick| tick.min(50)).await;
        assert_eq!(samples[49], (0, false));
        assert_eq!(samples[99], (50, false));
        assert_eq!(samples[199], (150, true));
    }

    #[tokio::test(start_paused = true)]
    async fn deposed_leader_is_as_fresh_as_its_last_quorum() {
        let mut lag = ApplyLag::new(Instant::now());
        tokio::time::advance(Duration::from_secs(3600)).await;
        lag.record_leadership(Instant::now());
        tokio::time::advance(TICK).await;
        lag.record_commit(1001, Instant::now(), 1000);
        assert_eq!(lag.current_at(1000).elapsed(), TICK);
        assert!(!lag.is_behind(1000));
    }
}
