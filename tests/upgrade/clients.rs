//! Background clients that exercise every operation. Like Eureka clients, they try each node at most once.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_testkit::{Document, Request};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use super::client::Client;
use super::work::document;

pub const CLIENTS: usize = 6;
/// Longer than a node's maximum response time.
const LIMIT: Duration = Duration::from_secs(10);
const BETWEEN_OPERATIONS: Duration = Duration::from_millis(20);
/// Maximum number of failures to print.
const SHOWN: usize = 20;

pub struct Clients {
    runtime: Runtime,
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    failures: Arc<Mutex<Vec<String>>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Clients {
    pub fn start(addrs: &[SocketAddr]) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("runtime");
        let (stop, done) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let failures = Arc::<Mutex<Vec<String>>>::default();
        let client = |number| OperationClient {
            http: Client::new(LIMIT),
            addrs: addrs.to_vec(),
            at: number % addrs.len(),
            resident: document("RESIDENT", &format!("resident-{number}")),
            passing: document("PASSING", &format!("passing-{number}")),
            done: done.clone(),
            failures: failures.clone(),
        };
        let clients: Vec<_> = (0..CLIENTS).map(client).collect();
        let tasks = clients.into_iter().map(|client| runtime.spawn(client.run_until(stop.clone()))).collect();
        Self { runtime, stop, done, failures, tasks }
    }

    /// # Panics
    /// If an operation has failed.
    pub fn assert_served(&self) {
        let failures = self.failures.lock().expect("lock poisoned");
        let shown = failures[..failures.len().min(SHOWN)].join("\n");
        assert!(failures.is_empty(), "{} operations failed, starting with:\n{shown}", failures.len());
    }

    /// Stops the clients, checks that no operation failed, and returns the number of operations.
    pub fn finish(mut self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        for task in std::mem::take(&mut self.tasks) {
            self.runtime.block_on(task).expect("client panicked");
        }
        self.assert_served();
        self.done.load(Ordering::Relaxed)
    }
}

struct OperationClient {
    http: Client,
    addrs: Vec<SocketAddr>,
    at: usize,
    /// An instance that is registered once and then renewed.
    resident: Document,
    /// An instance that is repeatedly registered and deregistered.
    passing: Document,
    done: Arc<AtomicU64>,
    failures: Arc<Mutex<Vec<String>>>,
}

impl OperationClient {
    async fn run_until(mut self, stop: Arc<AtomicBool>) {
        let (path, resident) = (self.passing.path(), self.resident.id.clone());
        let all = Request::get("/eureka/apps").accept_json();
        self.operate(&self.resident.register(), &[204], "").await;
        // If a response is lost, the client retries a deregistration that already succeeded and gets a 404.
        let life: [(Request, &[u16], &str); 9] = [
            (self.passing.register(), &[204], ""),
            (self.passing.renew(), &[200], ""),
            (Request::put(&format!("{path}/metadata?zone=moved")), &[200], ""),
            (Request::get(&format!("{path}?consistency=linearizable")).accept_json(), &[200], "moved"),
            (Request::put(&format!("{path}/status?value=OUT_OF_SERVICE")), &[200], ""),
            (Request::delete(&format!("{path}/status?value=UP")), &[200], ""),
            (self.passing.cancel(), &[200, 404], ""),
            (self.resident.renew(), &[200], ""),
            (all, &[200], &resident),
        ];
        while !stop.load(Ordering::Relaxed) {
            for (operation, right, shown) in &life {
                self.operate(operation, right, shown).await;
                tokio::time::sleep(BETWEEN_OPERATIONS).await;
            }
        }
    }

    /// Sends an operation and records a failure unless the response has the expected status and text.
    async fn operate(&mut self, operation: &Request, right: &[u16], shown: &str) {
        let answer = self.http.send_to_any(&self.addrs, &mut self.at, operation).await;
        self.done.fetch_add(1, Ordering::Relaxed);
        let is_right = answer.as_ref().is_ok_and(|answer| {
            right.contains(&answer.status) && String::from_utf8_lossy(&answer.body).contains(shown)
        });
        if !is_right {
            let (method, path) = (operation.method(), operation.path());
            let failure = format!("{method} {path} at node {}: {answer:?}", self.at + 1);
            self.failures.lock().expect("lock poisoned").push(failure);
        }
    }
}
