//! Single-instance services whose heartbeats are spread evenly over the renewal interval, so that every step of
//! a migration meets every heartbeat phase. The phase of a real client cannot be controlled.
//!
//! Like Spring's client, an instance ignores a failed heartbeat, and registers again after a 404.

use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Document, client_runtime};
use serde_json::json;
use tokio::runtime::Runtime;

use super::environment::poll_slowly_until;
use super::proxy::{self, ProxiedResponse};

pub const SERVICES: [&str; 4] = ["phase-0", "phase-1", "phase-2", "phase-3"];

/// Several times the callers' fetch interval, so that they would fetch a registry that is still filling up.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(6);

/// Long enough for a JVM to start on a busy machine.
pub const LEASE_SECS: u32 = 90;

/// The HTTP server behind one generation of instances. It stops on drop.
pub struct Backend {
    addr: SocketAddr,
    _runtime: Runtime,
}

impl Backend {
    pub fn start() -> Self {
        let runtime = client_runtime();
        let addr = proxy::open(runtime.handle(), |_| async { Some(ProxiedResponse::ok("backend")) });
        Self { addr, _runtime: runtime }
    }
}

/// One instance of each service. Heartbeats stop on drop.
pub struct PhasedInstances {
    pub id: &'static str,
    registry: SocketAddr,
    backend: Backend,
    documents: Vec<Document>,
    stop: Sender<()>,
    heartbeats: JoinHandle<()>,
}

impl PhasedInstances {
    /// Registers the instances. Eureka keys overrides by ID alone, so each ID is `SERVICE:id`.
    pub fn start(id: &'static str, registry: SocketAddr) -> Self {
        let backend = Backend::start();
        let documents = || SERVICES.map(|service| document(service, id, backend.addr));
        for document in documents() {
            document.register().expect_eventually(registry, 204);
        }
        let (stop, stopped) = mpsc::channel();
        let renewed = documents();
        let heartbeats = thread::spawn(move || {
            let step = HEARTBEAT_INTERVAL / u32::try_from(renewed.len()).expect("few services");
            let mut due = Instant::now();
            for document in renewed.iter().cycle() {
                due = (due + step).max(Instant::now());
                let delay = due.saturating_duration_since(Instant::now());
                if stopped.recv_timeout(delay) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                if document.renew().send(registry).is_ok_and(|response| response.status == 404) {
                    // If this fails, the next heartbeat gets another 404.
                    drop(document.register().send(registry));
                }
            }
        });
        Self { id, registry, documents: documents().into(), stop, heartbeats, backend }
    }

    /// Waits until `server` has recorded a new heartbeat of every instance.
    pub fn wait_for_heartbeats(&self, server: SocketAddr) {
        let renewed_at = |document: &Document| {
            let response = document.read().accept_json().send(server).map_err(|error| error.to_string())?;
            if response.status != 200 {
                return Err(format!("{} returned {}", document.path(), response.status));
            }
            let renewed_at = response.value()["instance"]["leaseInfo"]["lastRenewalTimestamp"].as_i64();
            renewed_at.ok_or_else(|| response.text())
        };
        let all = || self.documents.iter().map(renewed_at).collect::<Result<Vec<i64>, String>>();
        let before = poll_slowly_until(&format!("{server} lists every {} instance", self.id), all);
        poll_slowly_until(&format!("{server} records heartbeats of every {} instance", self.id), || {
            let after = all()?;
            let is_renewed = before.iter().zip(&after).all(|(before, after)| after > before);
            is_renewed.then_some(()).ok_or_else(|| format!("renewed at {before:?}, then at {after:?}"))
        });
    }

    pub fn deregister(self) -> Backend {
        drop(self.stop);
        self.heartbeats.join().expect("the heartbeat thread panicked");
        for document in &self.documents {
            document.cancel().retry_until(self.registry, &[200, 404]);
        }
        self.backend
    }
}

pub fn document(service: &str, id: &str, backend: SocketAddr) -> Document {
    let lease = json!({"renewalIntervalInSecs": HEARTBEAT_INTERVAL.as_secs(), "durationInSecs": LEASE_SECS});
    let data_center =
        json!({"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"});
    Document::new(&service.to_uppercase(), &format!("{service}:{id}"))
        .set("hostName", json!(backend.ip()))
        .set("ipAddr", json!(backend.ip()))
        .set("port", json!({"$": backend.port(), "@enabled": "true"}))
        .set("vipAddress", json!(service))
        .set("dataCenterInfo", data_center)
        .set("leaseInfo", lease)
}
