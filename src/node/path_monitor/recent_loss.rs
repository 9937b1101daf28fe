//! Remembers a quorum loss until its faults are safely in the log. Followers do so too, because the first leader after
//! the loss may not last that long.

use std::time::Duration;

use tokio::time::Instant;

/// A leader that has accepted renewals for this long has also recorded its faults.
pub(super) const RETENTION: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct RecentQuorumLoss(Option<QuorumLoss>);

#[derive(Debug)]
struct QuorumLoss {
    /// In log time.
    lost_ms: i64,
    /// Since when the cluster has accepted renewals without interruption, and this node has not had to wait as its leader.
    stable_since: Instant,
    /// The term in which this node has recorded the loss.
    recorded_term: Option<u64>,
}

/// What the leader must do about the faults of the loss that began at `lost_ms`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LossAction {
    Record { lost_ms: i64 },
    Retract { lost_ms: i64 },
}

impl RecentQuorumLoss {
    /// `ended_loss_ms` is the start of a loss that has just ended. It continues one that is still remembered.
    pub(super) fn update(&mut self, ended_loss_ms: Option<i64>, is_stalled: bool) {
        if let Some(lost_ms) = ended_loss_ms {
            let lost_ms = self.0.as_ref().map_or(lost_ms, |known| known.lost_ms.min(lost_ms));
            self.0 = Some(QuorumLoss { lost_ms, stable_since: Instant::now(), recorded_term: None });
        }
        if let Some(loss) = &mut self.0
            && is_stalled
        {
            loss.stable_since = Instant::now();
        }
        self.0.take_if(|loss| loss.stable_since.elapsed() >= RETENTION);
    }

    /// A loss is recorded once in each term that this node leads. A stop of the whole cluster has its own rule, but the
    /// leader may fail before `was_stopped` knows, and its successor may not have seen the loss. So the loss is recorded
    /// first, and retracted if it was a stop.
    pub(super) fn next_action(
        &mut self,
        term: u64,
        was_stopped: impl FnOnce(i64) -> Option<bool>,
    ) -> Option<LossAction> {
        #[cfg(feature = "injected-bugs")]
        if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::IgnoresQuorumLoss) {
            return None;
        }
        let loss = self.0.as_mut()?;
        let lost_ms = loss.lost_ms;
        match was_stopped(lost_ms) {
            Some(true) => {
                let was_recorded = loss.recorded_term.is_some();
                self.0 = None;
                return was_recorded.then_some(LossAction::Retract { lost_ms });
            }
            Some(false) => {}
            None => loss.stable_since = Instant::now(),
        }
        let previous_term = loss.recorded_term.replace(term);
        (previous_term != Some(term)).then_some(LossAction::Record { lost_ms })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::LossAction::{Record, Retract};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn loss_is_recorded_once_per_term_until_the_cluster_is_stable() {
        let mut recent = RecentQuorumLoss::default();
        recent.update(Some(100), false);
        assert_eq!(recent.next_action(2, |_| None), Some(Record { lost_ms: 100 }));
        assert_eq!(recent.next_action(2, |_| Some(false)), None);

        advance(RETENTION).await;
        recent.update(None, true);
        assert_eq!(recent.next_action(3, |_| Some(false)), Some(Record { lost_ms: 100 }));
        recent.update(Some(200), false);
        assert_eq!(recent.next_action(3, |_| Some(false)), Some(Record { lost_ms: 100 }));

        advance(RETENTION).await;
        recent.update(None, false);
        assert_eq!(recent.next_action(4, |_| Some(false)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn loss_is_retracted_if_the_leader_finds_no_survivor() {
        let mut recent = RecentQuorumLoss::default();
        recent.update(Some(100), false);
        assert_eq!(recent.next_action(2, |_| None), Some(Record { lost_ms: 100 }));
        for _ in 0..4 {
            advance(RETENTION / 2).await;
            recent.update(None, false);
            assert_eq!(recent.next_action(2, |_| None), None);
        }
        assert_eq!(recent.next_action(2, |_| Some(true)), Some(Retract { lost_ms: 100 }));
        assert_eq!(recent.next_action(2, |_| Some(true)), None);
    }

    #[test]
    fn stop_of_the_whole_cluster_is_not_recorded() {
        let mut recent = RecentQuorumLoss::default();
        recent.update(Some(100), false);
        assert_eq!(recent.next_action(2, |_| Some(true)), None);
        recent.update(Some(200), false);
        assert_eq!(recent.next_action(2, |_| Some(false)), Some(Record { lost_ms: 200 }));
    }
}
