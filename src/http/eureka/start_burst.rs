//! Detects that many clients are starting together. Their registrations then share log entries, as periodic renewals do,
//! and the full fetches that follow share their pages.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use crate::propose::WriteMode;

const WINDOW: Duration = Duration::from_millis(200);
/// Below this many starts per window, sharing saves too little to justify the delay.
const MIN_STARTS: u32 = 20;

#[derive(Debug, Default)]
pub struct StartBurstDetector {
    window: Mutex<Option<StartWindow>>,
    /// Each registration in flight holds a clone.
    in_flight: Arc<()>,
}

#[derive(Debug)]
struct StartWindow {
    since: Instant,
    starts: u32,
    /// A script that registers one instance after another never overlaps, so it is never delayed.
    has_overlap: bool,
    follows_burst: bool,
}

/// Hold this until the registration has completed.
pub(super) struct StartingClient {
    pub mode: WriteMode,
    _in_flight: Arc<()>,
}

impl StartBurstDetector {
    pub(super) fn record_start(&self) -> StartingClient {
        let mut window = lock(&self.window);
        let ended = window.take_if(|window| window.since.elapsed() >= WINDOW);
        let follows_burst = ended.is_some_and(|ended| {
            ended.starts >= MIN_STARTS && ended.has_overlap && ended.since.elapsed() < 2 * WINDOW
        });
        let window = window.get_or_insert(StartWindow {
            since: Instant::now(),
            starts: 0,
            has_overlap: false,
            follows_burst,
        });
        window.starts += 1;
        window.has_overlap |= Arc::strong_count(&self.in_flight) > 1;
        let mode = if window.follows_burst { WriteMode::Deferrable } else { WriteMode::Immediate };
        StartingClient { mode, _in_flight: self.in_flight.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_many_recent_concurrent_starts_are_deferred() {
        for (starts, is_concurrent, windows_later, expected) in [
            (20, true, 1, WriteMode::Deferrable),
            (19, true, 1, WriteMode::Immediate),
            (500, false, 1, WriteMode::Immediate),
            (20, true, 2, WriteMode::Immediate),
        ] {
            let detector = StartBurstDetector::default();
            let mut in_flight = Vec::new();
            for _ in 0..starts {
                in_flight.extend(is_concurrent.then_some(detector.record_start()));
            }
            tokio::time::advance(WINDOW * windows_later).await;
            assert_eq!(detector.record_start().mode, expected, "{starts} {is_concurrent} {windows_later}");
        }
    }
}
