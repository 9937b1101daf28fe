//! Calls the service at a fixed rate, and counts the results per second.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_docs::timeline::SecondCounts;
use serde::Deserialize;

use super::application::ClientProcess;
use super::replacement::SERVICE;

/// Five calls every 100 ms, or 50 per second.
const CALLS_PER_BATCH: u32 = 5;
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// The application's reply to `call`.
#[derive(Deserialize)]
struct CallResults {
    answers: BTreeMap<String, u32>,
    failures: Vec<String>,
}

/// Issues calls at a fixed rate until `stop` is set, catching up if it falls behind schedule.
pub fn call_until(stop: &AtomicBool, caller: &mut ClientProcess, recorder: &Recorder) {
    let mut due = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        let sent_at = Instant::now();
        let calls: CallResults = caller
            .query("call", &["RestTemplate", SERVICE, &CALLS_PER_BATCH.to_string()])
            .unwrap_or_else(|error| panic!("{error}"));
        let failed = u32::try_from(calls.failures.len()).expect("count fits in u32");
        assert_eq!(
            calls.answers.values().sum::<u32>() + failed,
            CALLS_PER_BATCH,
            "every call should have a result"
        );
        recorder.record(sent_at, |second| {
            second.calls += CALLS_PER_BATCH;
            second.failed += failed;
        });
        due += BATCH_INTERVAL;
    }
}

pub struct Recorder {
    started_at: Instant,
    seconds: Mutex<Vec<SecondCounts>>,
}

impl Recorder {
    pub fn start() -> Self {
        Self { started_at: Instant::now(), seconds: Mutex::default() }
    }

    /// Updates the bucket that contains `at`.
    pub fn record(&self, at: Instant, update: impl FnOnce(&mut SecondCounts)) {
        let index = at.duration_since(self.started_at).as_secs() as usize;
        let mut seconds = self.seconds.lock().unwrap_or_else(PoisonError::into_inner);
        if seconds.len() <= index {
            seconds.resize(index + 1, SecondCounts::default());
        }
        update(&mut seconds[index]);
    }

    /// Returns all buckets except the last, which is incomplete.
    pub fn into_seconds(self) -> Vec<SecondCounts> {
        let mut seconds = self.seconds.into_inner().unwrap_or_else(PoisonError::into_inner);
        seconds.pop();
        seconds
    }
}
