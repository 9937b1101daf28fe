//! Request pacing: closed loop, or a fixed rate.

use tokio::time::Instant;

use super::precise_timer::PreciseTimer;
use super::schedule::RateSchedule;
use super::window::MeasurementWindow;

pub(crate) enum Pacer {
    /// Each request is sent as soon as the previous response arrives.
    ClosedLoop,
    /// Requests are sent on a fixed schedule.
    FixedRate(RateSchedule, PreciseTimer),
}

impl Pacer {
    /// Creates the pacer for connection `worker` of `workers`. `rate` is the total across all of them.
    pub(crate) fn new(rate: Option<f64>, worker: usize, workers: usize, window: &MeasurementWindow) -> Self {
        match rate {
            None => Self::ClosedLoop,
            Some(rate) => Self::FixedRate(
                RateSchedule::for_worker(window.start, rate, worker, workers),
                PreciseTimer::high_resolution(),
            ),
        }
    }

    /// Waits until the next request is due and returns its scheduled time, from which latency is measured.
    /// Returns `None` when the window has ended.
    pub(crate) async fn next(&mut self, window: &MeasurementWindow) -> Option<Instant> {
        match self {
            Self::ClosedLoop => Some(Instant::now()).filter(|now| !window.is_over(*now)),
            Self::FixedRate(schedule, timer) => {
                let due = schedule.due();
                if due >= window.end
                    || !timer.sleep_until(due, window).await
                    || window.is_past_grace(Instant::now())
                {
                    return None;
                }
                schedule.advance();
                Some(due)
            }
        }
    }

    /// The number of requests due within the window that were not sent by the end of the grace period.
    pub(crate) fn not_sent(&self, window: &MeasurementWindow) -> u64 {
        match self {
            Self::ClosedLoop => 0,
            Self::FixedRate(schedule, _) => schedule.remaining_in(window.measure_from, window.end),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::super::window::StopFlag;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unsent_requests_are_counted() {
        let window = MeasurementWindow::starting_now(
            Duration::from_secs(1),
            Duration::from_secs(2),
            StopFlag::default(),
        );
        let mut pace =
            Pacer::FixedRate(RateSchedule::for_worker(window.start, 10.0, 0, 1), PreciseTimer::coarse());
        let mut sent = 0;
        // Responses take twice the request interval.
        while let Some(due) = pace.next(&window).await {
            sent += u64::from(window.contains(due));
            sleep(Duration::from_millis(200)).await;
        }
        assert_eq!((sent, pace.not_sent(&window)), (10, 10));
    }

    #[tokio::test(start_paused = true)]
    async fn closed_loop_sends_after_each_response() {
        let window =
            MeasurementWindow::starting_now(Duration::ZERO, Duration::from_secs(1), StopFlag::default());
        let mut pace = Pacer::ClosedLoop;
        let mut begun = Vec::new();
        while let Some(start) = pace.next(&window).await {
            begun.push(start.duration_since(window.start).as_millis());
            sleep(Duration::from_millis(400)).await;
        }
        assert_eq!(begun, [0, 400, 800]);
        assert_eq!(pace.not_sent(&window), 0);
    }
}
