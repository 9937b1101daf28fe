//! Measures the time from server startup to the first acknowledged write.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use rs_registry_testkit::{Document, Request};

const RETRY_DELAY: Duration = Duration::from_millis(1);
/// Generous, because three JVMs may start concurrently on a busy machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(240);

/// Retries the write on a separate thread while the caller starts the servers.
pub struct StartupTimer {
    probe_thread: JoinHandle<anyhow::Result<Duration>>,
}

impl StartupTimer {
    /// Starts the timer. Call immediately before starting the servers.
    pub fn start(addr: SocketAddr, write: Request) -> Self {
        let started_at = Instant::now();
        let probe_thread = thread::spawn(move || {
            loop {
                let result = write.send(addr);
                match result {
                    Ok(response) if (200..300).contains(&response.status) => return Ok(started_at.elapsed()),
                    other if started_at.elapsed() > STARTUP_TIMEOUT => {
                        bail!("no write was acknowledged within {STARTUP_TIMEOUT:?}: {other:?}")
                    }
                    _ => thread::sleep(RETRY_DELAY),
                }
            }
        });
        Self { probe_thread }
    }

    /// Waits for the write to be acknowledged and returns the elapsed time in milliseconds.
    pub fn wait_for_ack(self) -> anyhow::Result<f64> {
        let elapsed = self
            .probe_thread
            .join()
            .map_err(|_| anyhow!("probe thread panicked"))
            .and_then(|elapsed| elapsed);
        Ok(elapsed.context("startup failed")?.as_secs_f64() * 1e3)
    }
}

/// The instance registered by the first write. The caller deregisters it afterward.
pub fn probe_instance() -> Document {
    Document::new("START", "first").lease_secs(3600)
}
