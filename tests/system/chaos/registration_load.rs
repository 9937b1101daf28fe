//! Registration load: one client per node registers instances sequentially and tracks the acknowledged ones.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, applications, until};
use serde_json::json;

const APP: &str = "DISK";
/// Outlasts any test, because these leases are never renewed.
const LEASE_SECS: u32 = 3_600;
/// Backoff after a failed registration.
const RETRY_DELAY: Duration = Duration::from_millis(10);

#[derive(Default)]
struct AcknowledgedWrites {
    ids: Vec<String>,
    last: Option<Instant>,
    max_gap: Duration,
}

pub struct RegistrationLoad {
    stop: Arc<AtomicBool>,
    acknowledged: BTreeMap<SocketAddr, Arc<Mutex<AcknowledgedWrites>>>,
    clients: Vec<JoinHandle<()>>,
}

impl RegistrationLoad {
    /// Starts the clients. Each instance has `bytes` of metadata, and each client cycles through `ids` IDs.
    pub fn start(addrs: &[SocketAddr], bytes: usize, ids: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged: BTreeMap<_, Arc<Mutex<AcknowledgedWrites>>> =
            addrs.iter().map(|addr| (*addr, Arc::default())).collect();
        let client = |(addr, acknowledged): (&SocketAddr, &Arc<Mutex<AcknowledgedWrites>>)| {
            let (stop, addr, acknowledged) = (stop.clone(), *addr, acknowledged.clone());
            thread::spawn(move || {
                for number in (0..ids).cycle() {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    register(addr, &format!("{}-{number}", addr.port()), bytes, &acknowledged);
                }
            })
        };
        let clients = acknowledged.iter().map(client).collect();
        Self { stop, acknowledged, clients }
    }

    /// Waits until the node has acknowledged `additional` more registrations.
    pub fn wait_for(&self, additional: usize, addr: SocketAddr) {
        let count = || lock(&self.acknowledged[&addr]).ids.len();
        let initial = count();
        until(&format!("{addr} acknowledges {additional} more registrations"), || match count() - initial {
            enough if enough >= additional => Ok(()),
            few => Err(format!("only {few} so far")),
        });
    }

    /// The number of registrations that a node has acknowledged.
    pub fn count(&self, addr: SocketAddr) -> usize {
        lock(&self.acknowledged[&addr]).ids.len()
    }

    /// Stops the clients and asserts that all nodes have identical state and every acknowledged instance.
    /// Prints the instance count and the longest gap between acknowledgments on nodes other than `faulty`.
    pub fn finish(mut self, name: &str, cluster: &mut Cluster, faulty: SocketAddr) {
        self.stop.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.clients)
            .into_iter()
            .for_each(|client| client.join().expect("client thread panicked"));
        cluster.assert_states_equal();
        let (mut count, mut max_gap) = (0, Duration::ZERO);
        for addr in cluster.addrs() {
            let registered = applications(addr);
            for (source, acknowledged) in &self.acknowledged {
                let acknowledged = lock(acknowledged);
                let lost = acknowledged.ids.iter().filter(|id| !registered[APP].contains_key(*id)).count();
                assert_eq!(
                    lost,
                    0,
                    "{addr} lost some of {} writes acked by {source}",
                    acknowledged.ids.len()
                );
                count += acknowledged.ids.len();
                if *source != faulty {
                    max_gap = max_gap.max(acknowledged.max_gap);
                }
            }
        }
        println!(
            "chaos: {name}: {} acknowledged, 0 lost; the others took none for {} ms at most",
            count / cluster.nodes.len(),
            max_gap.as_millis()
        );
    }
}

impl Drop for RegistrationLoad {
    fn drop(&mut self) {
        // Stop the clients even if the test panics.
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn register(addr: SocketAddr, id: &str, bytes: usize, acknowledged: &Mutex<AcknowledgedWrites>) {
    let document =
        Document::new(APP, id).lease_secs(LEASE_SECS).set("metadata", json!({"pad": "x".repeat(bytes)}));
    match document.register().send(addr) {
        Ok(response) if response.status == 204 => {
            let mut acknowledged = lock(acknowledged);
            let gap = acknowledged.last.map_or(Duration::ZERO, |last| last.elapsed());
            acknowledged.max_gap = acknowledged.max_gap.max(gap);
            acknowledged.last = Some(Instant::now());
            acknowledged.ids.push(id.to_owned());
        }
        Ok(response) => {
            assert_eq!(response.status, 503, "a registration must return 204 or 503");
            thread::sleep(RETRY_DELAY);
        }
        Err(_) => thread::sleep(RETRY_DELAY),
    }
}

fn lock(acknowledged: &Mutex<AcknowledgedWrites>) -> std::sync::MutexGuard<'_, AcknowledgedWrites> {
    acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
}
