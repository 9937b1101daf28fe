//! Generates load by calling the service by name through Spring Cloud LoadBalancer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::application::Application;
use super::recorder::Recorder;
use super::replacement::SERVICE;

/// Five calls every 100 ms, or 50 per second.
const CALLS: u32 = 5;
const INTERVAL: Duration = Duration::from_millis(100);

/// The application's reply to `call`.
#[derive(Deserialize)]
struct Calls {
    answers: BTreeMap<String, u32>,
    failures: Vec<String>,
}

/// Issues calls at a fixed rate until `stop` is set, catching up if it falls behind schedule.
pub fn call_until(is_over: &AtomicBool, caller: &mut Application, recorder: &Recorder) {
    let mut due = Instant::now();
    while !is_over.load(Ordering::Relaxed) {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        let sent = Instant::now();
        let calls: Calls = caller
            .ask("call", &["RestTemplate", SERVICE, &CALLS.to_string()])
            .unwrap_or_else(|error| panic!("{error}"));
        let failed = u32::try_from(calls.failures.len()).expect("count fits in u32");
        assert_eq!(calls.answers.values().sum::<u32>() + failed, CALLS, "every call should have a result");
        recorder.count(sent, |second| {
            second.calls += CALLS;
            second.failed += failed;
        });
        due += INTERVAL;
    }
}
