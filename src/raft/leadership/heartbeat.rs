//! Leader heartbeats, skipped when all followers have recently acknowledged other messages.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, MissedTickBehavior};

use crate::raft::consensus::Consensus;

impl Consensus {
    /// Sends a heartbeat every `interval` while this node is leader, unless all followers have recently
    /// acknowledged another message. Runs until dropped.
    pub async fn run_heartbeats(&self, interval: Duration) {
        self.while_leading(|| self.send_heartbeats(interval)).await;
    }

    async fn send_heartbeats(&self, interval: Duration) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_beat = None;
        loop {
            let now = ticks.tick().await;
            if self.all_followers_acked_recently(last_beat, interval) {
                continue;
            }
            last_beat = Some(now);
            if self.raft.trigger().heartbeat().await.is_err() {
                // Raft has stopped, so `while_leading` will cancel this future shortly.
                return std::future::pending().await;
            }
        }
    }

    /// Whether every follower has recently acknowledged a message other than the last heartbeat.
    fn all_followers_acked_recently(&self, last_beat: Option<Instant>, interval: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(sent) = &metrics.heartbeat else {
            return false;
        };
        let beat_age = last_beat.map(|beat| beat.elapsed());
        let mut others = sent.iter().filter(|(id, _)| **id != self.node_id());
        others.all(|(_, sent)| {
            sent.as_ref().is_some_and(|sent| replaces_heartbeat(sent.elapsed(), beat_age, interval))
        })
    }
}

/// Whether an acknowledged message of this age makes the next heartbeat redundant. The last heartbeat itself
/// does not count, even if it was sent slightly late.
fn replaces_heartbeat(age: Duration, last_beat_age: Option<Duration>, interval: Duration) -> bool {
    let is_later = last_beat_age.is_none_or(|beat_age| age + interval / 5 < beat_age);
    is_later && age < interval + interval / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_traffic_suppresses_next_heartbeat() {
        const INTERVAL: Duration = Duration::from_millis(50);
        let replaces_heartbeat = |age_ms, beat_age_ms: Option<u64>| {
            let ms = Duration::from_millis;
            super::replaces_heartbeat(ms(age_ms), beat_age_ms.map(ms), INTERVAL)
        };
        assert!(replaces_heartbeat(1, None));
        assert!(replaces_heartbeat(74, None), "one message per interval must suffice at any phase");
        assert!(!replaces_heartbeat(75, None));

        // Only the previous tick's heartbeat was acknowledged; it was sent on time or slightly late.
        assert!(!replaces_heartbeat(50, Some(50)));
        assert!(!replaces_heartbeat(41, Some(50)));
        assert!(replaces_heartbeat(39, Some(50)));
        // No traffic since the heartbeat two ticks ago.
        assert!(!replaces_heartbeat(100, Some(100)));
        assert!(replaces_heartbeat(60, Some(100)));
    }
}
