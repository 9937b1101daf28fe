//! Aggregates events into one-second buckets.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use super::timeline::Second;

pub struct Recorder {
    begin: Instant,
    seconds: Mutex<Vec<Second>>,
}

impl Recorder {
    pub fn start() -> Self {
        Self { begin: Instant::now(), seconds: Mutex::default() }
    }

    /// Updates the bucket that contains `at`.
    pub fn count(&self, moment: Instant, change: impl FnOnce(&mut Second)) {
        let place = moment.duration_since(self.begin).as_secs() as usize;
        let mut seconds = self.seconds.lock().unwrap_or_else(PoisonError::into_inner);
        if seconds.len() <= place {
            seconds.resize(place + 1, Second::default());
        }
        change(&mut seconds[place]);
    }

    /// Returns all buckets except the last, which is incomplete.
    pub fn into_seconds(self) -> Vec<Second> {
        let mut seconds = self.seconds.into_inner().unwrap_or_else(PoisonError::into_inner);
        seconds.pop();
        seconds
    }
}
