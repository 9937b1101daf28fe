//! Open-loop request schedules. Send times do not depend on earlier responses, just as real clients do not
//! wait for each other.

use std::time::Duration;

use tokio::time::Instant;

/// Evenly spaced ticks. Each is computed from the start time, so rounding errors do not accumulate.
#[derive(Debug, Clone)]
pub(crate) struct RateSchedule {
    start: Instant,
    /// Offset of the first tick from `start`.
    phase: Duration,
    interval_secs: f64,
    next: u64,
}

impl RateSchedule {
    /// The schedule of `worker` when `workers` connections share `rate` requests per second round-robin.
    pub(crate) fn for_worker(start: Instant, rate: f64, worker: usize, workers: usize) -> Self {
        let phase = Duration::from_secs_f64(worker as f64 / rate);
        Self { start, phase, interval_secs: workers as f64 / rate, next: 0 }
    }

    /// The time of the next tick.
    pub(crate) fn due(&self) -> Instant {
        self.start + self.phase + Duration::from_secs_f64(self.next as f64 * self.interval_secs)
    }

    pub(crate) fn advance(&mut self) {
        self.next += 1;
    }

    /// The number of unused ticks between `begin` and `end`.
    pub(crate) fn remaining_in(&self, begin: Instant, end: Instant) -> u64 {
        self.tick_index_at(end).saturating_sub(self.next.max(self.tick_index_at(begin)))
    }

    /// The index of the first tick at or after `time`.
    fn tick_index_at(&self, time: Instant) -> u64 {
        let since_first = time.saturating_duration_since(self.start + self.phase);
        (since_first.as_secs_f64() / self.interval_secs).ceil() as u64
    }
}

/// The schedule of the clients that share a connection. All have the same interval but different phases.
#[derive(Debug, Clone)]
pub(crate) struct ClientSchedule {
    start: Instant,
    interval: Duration,
    /// Ascending, and less than the interval.
    phases: Vec<Duration>,
    next: usize,
}

impl ClientSchedule {
    /// Schedules clients `worker`, `worker + workers` and so on, with the phases of all clients spread evenly
    /// over the interval. `offset` shifts them by a fraction of the gap between two phases, so that a
    /// client's two kinds of request do not coincide.
    pub(crate) fn new(
        start: Instant,
        interval: Duration,
        clients: usize,
        worker: usize,
        workers: usize,
        offset: f64,
    ) -> Self {
        let phase = |client: usize| interval.mul_f64(((client as f64 + offset) / clients as f64).min(1.0));
        Self { start, interval, phases: (worker..clients).step_by(workers).map(phase).collect(), next: 0 }
    }

    /// Returns the next send time and the client's index within this worker, or `None` if it has no clients.
    pub(crate) fn due(&self) -> Option<(Instant, usize)> {
        let client = self.next.checked_rem(self.phases.len())?;
        let round = u32::try_from(self.next / self.phases.len()).ok()?;
        Some((self.start + self.interval * round + self.phases[client], client))
    }

    pub(crate) fn advance(&mut self) {
        self.next += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::super::precise_timer::PreciseTimer;
    use super::super::window::{MeasurementWindow, StopFlag};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn rate_is_shared_across_workers() {
        let window = MeasurementWindow::starting_now(SECOND, 10 * SECOND, StopFlag::default());
        let mut sent = 0;
        for worker in 0..7 {
            let mut schedule = RateSchedule::for_worker(window.start, 300.0, worker, 7);
            while schedule.due() < window.end {
                sent += u64::from(window.contains(schedule.due()));
                schedule.advance();
            }
        }
        assert!((2999..=3001).contains(&sent), "{sent}");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_response_does_not_shift_the_schedule() {
        let window = MeasurementWindow::starting_now(Duration::ZERO, 10 * SECOND, StopFlag::default());
        let (timer, mut schedule) =
            (PreciseTimer::coarse(), RateSchedule::for_worker(window.start, 10.0, 0, 1));
        let mut waits = Vec::new();
        for response_ms in [350, 0, 0, 0, 0] {
            assert!(timer.sleep_until(schedule.due(), &window).await);
            tokio::time::sleep(Duration::from_millis(response_ms)).await;
            waits.push(Instant::now().duration_since(schedule.due()).as_millis());
            schedule.advance();
        }
        // The delayed requests count their latency from their scheduled time.
        assert_eq!(waits, [350, 250, 150, 50, 0]);
        assert_eq!(Instant::now().duration_since(window.start), Duration::from_millis(400));
    }

    #[tokio::test(start_paused = true)]
    async fn remaining_ticks_are_limited_to_the_window() {
        let start = Instant::now();
        let schedule = RateSchedule::for_worker(start, 10.0, 0, 1);
        assert_eq!(schedule.remaining_in(start, start + SECOND), 10);
        assert_eq!(schedule.remaining_in(start + SECOND / 2, start + SECOND), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn each_client_is_scheduled_once_per_interval() {
        let start = Instant::now();
        let mut all = Vec::new();
        for worker in 0..3 {
            let mut turns = ClientSchedule::new(start, 30 * SECOND, 10, worker, 3, 0.0);
            while let Some((due, client)) = turns.due().filter(|(due, _)| *due < start + 60 * SECOND) {
                all.push((due.duration_since(start).as_millis(), worker + 3 * client));
                turns.advance();
            }
        }
        all.sort_unstable();
        let expected: Vec<(u128, usize)> = (0..20).map(|turn| (turn as u128 * 3000, turn % 10)).collect();
        assert_eq!(all, expected);
        let offset = ClientSchedule::new(start, 30 * SECOND, 10, 1, 3, 0.5).due();
        assert_eq!(offset, Some((start + Duration::from_millis(4500), 0)));
        assert!(ClientSchedule::new(start, SECOND, 2, 5, 8, 0.5).due().is_none());
    }
}
