//! Measures the time from server startup to the first acknowledged write.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use rs_registry_testkit::{Document, Request};

const PAUSE: Duration = Duration::from_millis(1);
/// Generous, because three JVMs may start concurrently on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);

/// Retries the write on a separate thread while the caller starts the servers.
pub struct StartClock {
    tries: JoinHandle<anyhow::Result<Duration>>,
}

impl StartClock {
    /// Starts the timer. Call immediately before starting the servers.
    pub fn start(addr: SocketAddr, write: Request) -> Self {
        let since = Instant::now();
        let tries = thread::spawn(move || {
            loop {
                let answer = write.send(addr);
                match answer {
                    Ok(response) if (200..300).contains(&response.status) => return Ok(since.elapsed()),
                    other if since.elapsed() > LIMIT => {
                        bail!("no write was acknowledged within {LIMIT:?}: {other:?}")
                    }
                    _ => thread::sleep(PAUSE),
                }
            }
        });
        Self { tries }
    }

    /// Waits for the write to be acknowledged and returns the elapsed time in milliseconds.
    pub fn acknowledged(self) -> anyhow::Result<f64> {
        let took = self.tries.join().map_err(|_| anyhow!("probe thread panicked")).and_then(|took| took);
        Ok(took.context("startup failed")?.as_secs_f64() * 1e3)
    }
}

/// The instance registered by the first write. The caller deregisters it afterward.
pub fn first_instance() -> Document {
    Document::new("START", "first").lease_secs(3600)
}
