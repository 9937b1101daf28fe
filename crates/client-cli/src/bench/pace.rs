//! Request pacing: closed loop, or a fixed rate.
//!
//! At a fixed rate, send times do not depend on earlier responses, just as real clients do not
//! wait for each other.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::drive::MeasurementWindow;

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
    /// Schedules clients `worker`, `worker + workers` and so on, with all clients' phases spread evenly over
    /// the interval. `offset` shifts the schedule by a fraction of the gap between two phases, so that a
    /// client's renewals and fetches do not coincide.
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

/// A timer with microsecond accuracy. Tokio's timers fire a millisecond or two late, which would be counted
/// as server latency.
///
/// A high-resolution timer. Supports one wait at a time.
pub(crate) struct PreciseTimer {
    #[cfg(target_os = "linux")]
    timer: Option<timer::TimerFd>,
}

/// How often a long wait checks whether the benchmark was stopped.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The final part of a long wait, which uses the high-resolution timer.
const PRECISE_WAIT_MARGIN: Duration = Duration::from_millis(5);

impl PreciseTimer {
    /// Uses a timerfd where available, and falls back to tokio's timer.
    pub(crate) fn high_resolution() -> Self {
        Self {
            #[cfg(target_os = "linux")]
            timer: timer::TimerFd::new().ok(),
        }
    }

    /// Uses tokio's timer, so that tests can advance time.
    #[cfg(test)]
    pub(crate) fn coarse() -> Self {
        Self {
            #[cfg(target_os = "linux")]
            timer: None,
        }
    }

    /// Sleeps until `due`. Returns `false` early if the benchmark is stopped.
    pub(crate) async fn sleep_until(&self, due: Instant, window: &MeasurementWindow) -> bool {
        loop {
            if window.is_stopped() {
                return false;
            }
            let remaining = due.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return true;
            } else if remaining > STOP_CHECK_INTERVAL {
                sleep((remaining - PRECISE_WAIT_MARGIN).min(STOP_CHECK_INTERVAL)).await;
            } else {
                self.sleep(remaining).await;
            }
        }
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        #[cfg(target_os = "linux")]
        if let Some(timer) = &self.timer
            && timer.sleep(duration).await.is_ok()
        {
            return;
        }
        sleep(duration).await;
    }
}

#[cfg(target_os = "linux")]
mod timer {
    use std::io;
    use std::os::fd::OwnedFd;
    use std::time::Duration;

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    pub(crate) struct TimerFd(AsyncFd<OwnedFd>);

    impl TimerFd {
        #[allow(
            deprecated,
            reason = "an `OwnedFd` meets the stable descriptor requirement, and the alternatives are unsafe"
        )]
        pub(crate) fn new() -> io::Result<Self> {
            let timer =
                timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
            AsyncFd::with_interest(timer, Interest::READABLE).map(Self)
        }

        pub(crate) async fn sleep(&self, duration: Duration) -> io::Result<()> {
            // A zero value would disarm the timer.
            let value =
                Timespec::try_from(duration.max(Duration::from_nanos(1))).map_err(io::Error::other)?;
            let once = Itimerspec { it_interval: Timespec::default(), it_value: value };
            timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &once)?;
            loop {
                let mut guard = self.0.readable().await?;
                let read = rustix::io::read(self.0.get_ref(), &mut [0; 8]);
                // The timer fires once, so there is nothing more to read.
                guard.clear_ready();
                match read {
                    Ok(_) => return Ok(()),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::{PreciseTimer, *};
    use crate::bench::drive::{MeasurementWindow, StopFlag};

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
        // Latency of the delayed requests is measured from their scheduled time.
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

    #[tokio::test(start_paused = true)]
    async fn sleeps_until_deadline_unless_stopped() {
        let halt = StopFlag::default();
        let window = MeasurementWindow::starting_now(Duration::ZERO, Duration::from_secs(60), halt.clone());
        let due = Instant::now() + Duration::from_millis(1234);
        assert!(PreciseTimer::coarse().sleep_until(due, &window).await);
        assert_eq!(Instant::now().duration_since(due), Duration::ZERO);

        halt.set();
        assert!(!PreciseTimer::coarse().sleep_until(due + Duration::from_secs(30), &window).await);
        assert_eq!(Instant::now().duration_since(due), Duration::ZERO);
    }

    #[tokio::test]
    async fn high_resolution_timer_fires_repeatedly() {
        let window =
            MeasurementWindow::starting_now(Duration::ZERO, Duration::from_secs(60), StopFlag::default());
        let alarm = PreciseTimer::high_resolution();
        for _ in 0..20 {
            let due = Instant::now() + Duration::from_micros(300);
            assert!(alarm.sleep_until(due, &window).await);
            assert!(Instant::now() >= due);
        }
    }
}
