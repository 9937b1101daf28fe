//! Rate limits for log messages that clients or peers can trigger, so that they cannot flood the log.

use std::time::Duration;

use tokio::time::Instant;

/// Allows one message per interval and counts the suppressed ones.
#[derive(Debug)]
pub struct LogThrottle {
    interval: Duration,
    last: Option<Instant>,
    suppressed: u64,
}

impl LogThrottle {
    pub const fn new(interval: Duration) -> Self {
        Self { interval, last: None, suppressed: 0 }
    }

    /// If a message may be logged now, returns the number suppressed since the last one.
    pub fn due(&mut self) -> Option<u64> {
        if self.last.is_some_and(|last| last.elapsed() < self.interval) {
            self.suppressed += 1;
            return None;
        }
        self.last = Some(Instant::now());
        Some(std::mem::take(&mut self.suppressed))
    }
}

/// Allows each distinct message once per interval, up to a limit on distinct messages.
#[derive(Debug)]
pub struct TextThrottle {
    interval: Duration,
    logged: Vec<(String, Instant)>,
    suppressed: u64,
}

/// Maximum number of distinct messages per interval.
const MAX_TEXTS: usize = 16;

impl TextThrottle {
    pub const fn new(interval: Duration) -> Self {
        Self { interval, logged: Vec::new(), suppressed: 0 }
    }

    /// Whether `text` may be logged now. If so, it counts as logged.
    pub fn is_due(&mut self, text: &str) -> bool {
        self.due(text).is_some()
    }

    /// If `text` may be logged now, returns the number of messages suppressed since the last one.
    pub fn due(&mut self, text: &str) -> Option<u64> {
        self.logged.retain(|(_, at)| at.elapsed() < self.interval);
        if self.logged.len() >= MAX_TEXTS || self.logged.iter().any(|(logged, _)| logged == text) {
            self.suppressed += 1;
            return None;
        }
        self.logged.push((text.to_owned(), Instant::now()));
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_line_passes_and_says_how_many_did_not() {
        let mut throttle = LogThrottle::new(Duration::from_secs(1));
        assert_eq!([throttle.due(), throttle.due(), throttle.due()], [Some(0), None, None]);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!([throttle.due(), throttle.due()], [Some(2), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn texts_that_take_turns_pass_once_each() {
        let mut throttle = TextThrottle::new(Duration::from_secs(1));
        let mut passed = |texts: &[&str]| texts.iter().map(|text| throttle.is_due(text)).collect::<Vec<_>>();
        assert_eq!(passed(&["a", "b", "a", "b"]), [true, true, false, false]);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(passed(&["b", "a", "b"]), [true, true, false]);
        let many: Vec<String> = (0..100).map(|n| n.to_string()).collect();
        assert_eq!(many.iter().filter(|text| throttle.is_due(text)).count(), MAX_TEXTS - 2);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let suppressed = 100 - (MAX_TEXTS as u64 - 2);
        assert_eq!(
            [throttle.due("a"), throttle.due("a"), throttle.due("b")],
            [Some(suppressed), None, Some(1)]
        );
    }
}
