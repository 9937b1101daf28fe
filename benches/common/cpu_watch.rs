//! Samples process CPU time, so that usage can be computed for a load of which only the end time is known.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};

use super::process::cpu_time;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

pub struct CpuSampler {
    stop: Arc<AtomicBool>,
    sampler: JoinHandle<anyhow::Result<Vec<(Instant, Duration)>>>,
}

impl CpuSampler {
    pub fn start(pids: Vec<u32>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let sampler = thread::spawn(move || {
            let mut samples = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                let used = pids.iter().map(|pid| cpu_time(*pid)).sum::<anyhow::Result<Duration>>()?;
                samples.push((Instant::now(), used));
                thread::sleep(SAMPLE_INTERVAL);
            }
            Ok(samples)
        });
        Self { stop, sampler }
    }

    /// Returns the combined CPU usage over the last `window`, as a percentage of one core.
    ///
    /// # Errors
    /// Fails if a process has exited or the samples span less than `window`.
    pub fn percent_over_last(self, window: Duration) -> anyhow::Result<f64> {
        self.stop.store(true, Ordering::Relaxed);
        let samples = self.sampler.join().map_err(|_| anyhow!("CPU sampler thread panicked"))??;
        let (end, used) = *samples.last().context("no CPU samples were collected")?;
        let begin = samples.iter().rfind(|(at, _)| end.duration_since(*at) >= window);
        let (begin, used_before) = *begin.context("CPU samples do not cover the measurement window")?;
        Ok((used - used_before).as_secs_f64() / end.duration_since(begin).as_secs_f64() * 100.0)
    }
}
