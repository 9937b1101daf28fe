//! Remembers how large each application was before a jump of log time, which makes its recent removals look old.

use std::collections::BTreeMap;
use std::time::Duration;

use rs_registry_core::registry::{AppName, HealthState, RECENT_LOSS};
use tokio::time::Instant;

use crate::leases::timeline::LogReading;

/// A smaller jump hardly changes which removals are recent.
const MAX_HARMLESS_JUMP: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct SizesBeforeJump {
    last: Option<(LogReading, HealthState)>,
    /// An upper bound of each application's size before a jump, and until when it applies.
    totals: BTreeMap<AppName, (usize, Instant)>,
}

impl SizesBeforeJump {
    /// `health` is the registry's at that `time`.
    pub(super) fn observe(&mut self, time: LogReading, health: &HealthState) {
        let Some((last_time, last_health)) = self.last.replace((time, health.clone())) else { return };
        if time.total_jumps <= last_time.total_jumps + MAX_HARMLESS_JUMP {
            return;
        }
        let until = Instant::now() + RECENT_LOSS;
        let totals = last_health.applications.iter().map(|(app, history)| {
            let total = history.up as usize + history.recent_losses(last_time.now_ms);
            (app.clone(), (total.max(self.min_total(app)), until))
        });
        self.totals = totals.collect();
    }

    /// A lower bound of an application's size, for the removals that a jump has aged.
    pub(super) fn min_total(&self, app: &AppName) -> usize {
        match self.totals.get(app) {
            Some((total, until)) if Instant::now() < *until => *total,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rs_registry_core::registry::{AppHistory, ExpiredInstance, InstanceId};
    use tokio::time::advance;

    use super::*;
    use crate::leases::timeline::JumpDetector;

    const HOUR_MS: i64 = 3_600_000;

    #[tokio::test(start_paused = true)]
    async fn jump_ages_neither_heartbeats_nor_removals() {
        let app = AppName::parse("ORDERS").unwrap();
        let health = |removals: usize| {
            let expired = ExpiredInstance { id: InstanceId::parse("a").unwrap(), zone: None, at_ms: 0 };
            let history =
                AppHistory { up: 4, expired: vec![expired; removals].into(), ..AppHistory::default() };
            let mut health = HealthState::default();
            health.applications.insert(app.clone(), Arc::new(history));
            health
        };
        let mut jumps = JumpDetector::default();
        let mut sizes = SizesBeforeJump::default();
        sizes.observe(jumps.advance(0), &health(2));
        advance(Duration::from_secs(100)).await;
        let time = jumps.advance(100_000);
        sizes.observe(time, &health(2));
        assert_eq!((time.silent_ms(0), sizes.min_total(&app)), (100_000, 0));

        for now_ms in [HOUR_MS, 2 * HOUR_MS] {
            // Another user of the timeline sees the jump first.
            jumps.advance(now_ms);
            let time = jumps.advance(now_ms);
            sizes.observe(time, &health(0));
            assert_eq!((time.silent_ms(0), sizes.min_total(&app)), (0, 6));
        }
        advance(RECENT_LOSS).await;
        assert_eq!(sizes.min_total(&app), 0);
    }
}
