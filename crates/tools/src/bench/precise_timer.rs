//! A timer with microsecond accuracy. Tokio's timers fire a millisecond or two late, which would be counted
//! as server latency.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::window::MeasurementWindow;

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
    use super::super::window::StopFlag;
    use super::*;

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
