//! Background load for a trial: clients that register their instances once and then keep renewing them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::{Document, FailoverClient};
use tokio::time::{Instant, sleep, sleep_until};

use super::recorder::{TrialRecorder, ViolationKind};
use super::{LEASE, LEASE_SECS};

pub const LEASES: usize = 1000;
const APPS: usize = 10;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(LEASE.as_millis() as u64 / 3);
/// Renewal timeout. Shorter than the lease, so that a client of a hung node has time to fail over.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Backoff after a request has failed on every node.
const RETRY_DELAY: Duration = Duration::from_millis(250);
const DELAY_PROBE_INTERVAL: Duration = Duration::from_millis(20);

pub struct RenewalLoad {
    shared: Arc<RenewalLoadState>,
}

struct RenewalLoadState {
    addrs: Vec<SocketAddr>,
    client: FailoverClient,
    recorder: Arc<TrialRecorder>,
    start: Instant,
    /// The time of each instance's last successful renewal, in milliseconds since the start.
    renewed_ms: Vec<AtomicU64>,
}

impl RenewalLoad {
    /// Starts the clients on the current runtime.
    pub fn start(addrs: &[SocketAddr], recorder: Arc<TrialRecorder>, seed: u64) -> Self {
        let renewed_ms = (0..LEASES).map(|_| AtomicU64::new(0)).collect();
        let (addrs, client, start) = (addrs.to_vec(), FailoverClient::new(CLIENT_TIMEOUT), Instant::now());
        let shared = Arc::new(RenewalLoadState { addrs, client, recorder, start, renewed_ms });
        let mut rng = StdRng::seed_from_u64(seed);
        for number in 0..LEASES {
            let phase = LEASE.mul_f32(rng.random());
            let node = rng.random_range(0..shared.addrs.len());
            tokio::spawn(run_client(shared.clone(), number, phase, node));
        }
        tokio::spawn(measure_scheduling_delay(shared.recorder.clone()));
        Self { shared }
    }

    /// Counts the instances that have not been renewed since `since`.
    pub fn unrenewed_since(&self, since: std::time::Instant) -> usize {
        let since_ms = millis(Instant::from_std(since) - self.shared.start);
        let renewed_ms = self.shared.renewed_ms.iter();
        renewed_ms.filter(|renewed_ms| renewed_ms.load(Ordering::Relaxed) <= since_ms).count()
    }
}

/// Shows, for any failed assertion of a trial, whether the host starved its clients.
impl Drop for RenewalLoad {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- {}", self.shared.recorder.latency_summary());
        }
    }
}

/// Returns the document for instance `number` of the [`LEASES`] renewed instances.
pub fn document(number: usize) -> Document {
    Document::new(&format!("LIVE-{}", number % APPS), &format!("live-{number}")).lease_secs(LEASE_SECS)
}

async fn run_client(shared: Arc<RenewalLoadState>, number: usize, phase: Duration, mut node: usize) {
    let document = document(number);
    let mut due = Instant::now() + phase;
    sleep_until(due).await;
    shared.register(&document, &mut node).await;
    loop {
        due += RENEWAL_INTERVAL;
        sleep_until(due).await;
        shared.renew(&document, number, &mut node).await;
        // Skip the renewals that were missed while the cluster was unavailable.
        due = due.max(Instant::now() - RENEWAL_INTERVAL);
    }
}

impl RenewalLoadState {
    /// Retries until the registration succeeds. Measurement starts only once all instances are registered.
    async fn register(&self, document: &Document, node: &mut usize) {
        let request = document.register();
        while !self
            .client
            .send_with_failover(&self.addrs, node, &request)
            .await
            .is_ok_and(|it| it.status == 204)
        {
            sleep(RETRY_DELAY).await;
        }
    }

    async fn renew(&self, document: &Document, number: usize, node: &mut usize) {
        let request = document.renew();
        let (mut passes, mut last_failure) = (0, None);
        let start = Instant::now();
        loop {
            match self.client.send_with_failover(&self.addrs, node, &request).await {
                Ok(response) if response.status == 200 => {
                    self.recorder.record_renewal(start.elapsed());
                    return self.renewed_ms[number].store(millis(self.start.elapsed()), Ordering::Relaxed);
                }
                Ok(response) => {
                    let (id, addr, status) = (&document.id, self.addrs[*node], response.status);
                    let last_ms = self.renewed_ms[number].load(Ordering::Relaxed);
                    let ago_ms = millis(self.start.elapsed()) - last_ms;
                    return self.recorder.record_violation(
                        ViolationKind::Renewal,
                        &format!(
                            "{addr} returned {status} for {id}, {ago_ms} ms after a 200 and {passes} failed \
                             passes over all nodes; last failure: {last_failure:?}"
                        ),
                    );
                }
                Err(failure) => {
                    passes += 1;
                    last_failure = Some(failure);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Records this runtime's scheduling delay. A client stalled past its lease by the host expires legitimately.
async fn measure_scheduling_delay(recorder: Arc<TrialRecorder>) {
    loop {
        let due = Instant::now() + DELAY_PROBE_INTERVAL;
        sleep_until(due).await;
        recorder.record_delay(due.elapsed());
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
