//! Request pacing: closed loop, or a fixed rate.

use tokio::time::Instant;

use super::alarm::Alarm;
use super::schedule::Schedule;
use super::window::Window;

pub enum Pace {
    /// Each request is sent as soon as the previous response arrives.
    Answers,
    /// Requests are sent on a fixed schedule.
    Due(Schedule, Alarm),
}

impl Pace {
    /// Creates the pacer for connection `worker` of `workers`. `rate` is the total across all of them.
    pub fn new(rate: Option<f64>, lane: usize, lanes: usize, window: &Window) -> Self {
        match rate {
            None => Self::Answers,
            Some(rate) => Self::Due(Schedule::share(window.start, rate, lane, lanes), Alarm::fine()),
        }
    }

    /// Waits until the next request is due and returns its scheduled time, from which latency is measured.
    /// Returns `None` when the window has ended.
    pub async fn next(&mut self, window: &Window) -> Option<Instant> {
        match self {
            Self::Answers => Some(Instant::now()).filter(|now| !window.is_over(*now)),
            Self::Due(schedule, alarm) => {
                let due = schedule.due();
                if due >= window.end || !alarm.until(due, window).await || window.is_past(Instant::now()) {
                    return None;
                }
                schedule.advance();
                Some(due)
            }
        }
    }

    /// The number of requests due within the window that were not sent by the end of the grace period.
    pub fn not_sent(&self, window: &Window) -> u64 {
        match self {
            Self::Answers => 0,
            Self::Due(schedule, _) => schedule.left_in(window.begin, window.end),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::super::window::Halt;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_due_and_not_sent_is_counted() {
        let window = Window::starting_now(Duration::from_secs(1), Duration::from_secs(2), Halt::default());
        let mut pace = Pace::Due(Schedule::share(window.start, 10.0, 0, 1), Alarm::coarse());
        let mut sent = 0;
        // Responses take twice the request interval.
        while let Some(due) = pace.next(&window).await {
            sent += u64::from(window.counts(due));
            sleep(Duration::from_millis(200)).await;
        }
        assert_eq!((sent, pace.not_sent(&window)), (10, 10));
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_rate_the_next_begins_at_the_answer() {
        let window = Window::starting_now(Duration::ZERO, Duration::from_secs(1), Halt::default());
        let mut pace = Pace::Answers;
        let mut begun = Vec::new();
        while let Some(moment) = pace.next(&window).await {
            begun.push(moment.duration_since(window.start).as_millis());
            sleep(Duration::from_millis(400)).await;
        }
        assert_eq!(begun, [0, 400, 800]);
        assert_eq!(pace.not_sent(&window), 0);
    }
}
