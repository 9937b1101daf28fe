//! Continuously looks up every service on every server, as a client about to call it would.
//!
//! Invariants: once a server has listed a service, it must always list a live `UP` instance of that service.
//! Once it has listed an instance, it must keep listing it for as long as the instance is alive.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rs_registry_testkit::{Connection, Request};

use super::PROBE_INTERVAL;
use super::event_log::EventLog;
use super::fleet::{Incarnations, LivenessLedger};

/// Generous, because a slow response on a busy machine is not an outage.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// Probes servers from background threads until dropped.
pub struct Prober {
    shared: Arc<ProberShared>,
    threads: Vec<JoinHandle<()>>,
}

struct ProberShared {
    events: Arc<EventLog>,
    ledger: Arc<LivenessLedger>,
    lookups: AtomicU64,
    stopped: AtomicBool,
}

/// A server monitored by the prober.
pub struct ProbeTarget {
    name: String,
    addr: SocketAddr,
    state: Mutex<TargetState>,
}

#[derive(Default)]
struct TargetState {
    /// Whether the server is expected to respond.
    is_running: bool,
    history: ListingHistory,
}

/// The services and instances that a server has listed and must keep listing.
#[derive(Default)]
struct ListingHistory {
    apps: BTreeSet<String>,
    /// The incarnation of each listed instance, keyed by application and ID.
    incarnations: BTreeMap<(String, String), u64>,
}

impl Prober {
    pub fn new(events: &Arc<EventLog>, ledger: &Arc<LivenessLedger>) -> Self {
        let (events, ledger) = (events.clone(), ledger.clone());
        let shared =
            ProberShared { events, ledger, lookups: AtomicU64::new(0), stopped: AtomicBool::new(false) };
        Self { shared: Arc::new(shared), threads: Vec::new() }
    }

    /// Adds a server. Lookups begin once it is marked as running.
    pub fn add_target(&mut self, name: String, addr: SocketAddr) -> Arc<ProbeTarget> {
        let target = Arc::new(ProbeTarget { name, addr, state: Mutex::default() });
        let (shared, thread_target) = (self.shared.clone(), target.clone());
        self.threads.push(thread::spawn(move || {
            while !shared.stopped.load(Ordering::Relaxed) {
                shared.lookup_all(&thread_target);
                thread::sleep(PROBE_INTERVAL);
            }
        }));
        target
    }

    pub fn lookups(&self) -> u64 {
        self.shared.lookups.load(Ordering::Relaxed)
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                eprintln!("a prober thread panicked");
            }
        }
    }
}

impl ProbeTarget {
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn is_running(&self) -> bool {
        self.state().is_running
    }

    /// Marks the server as running. It must still list everything it listed before.
    pub fn mark_running(&self) {
        self.state().is_running = true;
    }

    /// Marks the server as running with an empty registry.
    pub fn mark_running_empty(&self) {
        *self.state() = TargetState { is_running: true, history: ListingHistory::default() };
    }

    /// Marks the server as stopped. Call this before stopping it.
    pub fn mark_stopped(&self) {
        self.state().is_running = false;
    }

    fn state(&self) -> MutexGuard<'_, TargetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProberShared {
    fn lookup_all(&self, target: &ProbeTarget) {
        let mut connection = None;
        for app in self.ledger.apps() {
            if !target.is_running() {
                return;
            }
            let before = self.ledger.live_instances(&app);
            let listed = lookup(&mut connection, target.addr, &app);
            let after = self.ledger.live_instances(&app);
            self.lookups.fetch_add(1, Ordering::Relaxed);
            let mut state = target.state();
            // The server may have been stopped during the lookup.
            if !state.is_running {
                return;
            }
            let violations = match &listed {
                Ok(listed) => state.history.violations(&app, listed, &before, &after),
                Err(error) => vec![format!("did not respond to a lookup of {app}: {error}")],
            };
            let empty = BTreeMap::new();
            for violation in violations {
                let (alive, listed) = (after.keys().collect::<Vec<_>>(), listed.as_ref().unwrap_or(&empty));
                self.events.record_violation(&format!(
                    "{} {violation}; living are {alive:?}, listed are {listed:?}",
                    target.name
                ));
            }
            if listed.is_err() {
                return;
            }
        }
    }
}

impl ListingHistory {
    /// Returns the invariant violations in an application's listing. `before` and `after` are the instances
    /// that were alive before and after the lookup.
    fn violations(
        &mut self,
        app: &str,
        listed: &BTreeMap<String, String>,
        before: &Incarnations,
        after: &Incarnations,
    ) -> Vec<String> {
        let mut violations = Vec::new();
        let was_alive = |id: &String| before.contains_key(id) || after.contains_key(id);
        let is_up = listed.iter().any(|(id, status)| status == "UP" && was_alive(id));
        if is_up {
            self.apps.insert(app.to_owned());
        } else if self.apps.contains(app) && !before.is_empty() && !after.is_empty() {
            violations.push(format!("lists no live UP instance of {app}"));
        }
        for (id, incarnation) in before.iter().filter(|(id, incarnation)| after.get(*id) == Some(incarnation))
        {
            let key = (app.to_owned(), id.clone());
            if listed.contains_key(id) {
                self.incarnations.insert(key, *incarnation);
            } else if self.incarnations.get(&key) == Some(incarnation) {
                violations.push(format!("no longer lists {app}/{id}, a live instance"));
            }
        }
        violations
    }
}

/// Returns the status of each of an application's instances, keyed by ID.
fn lookup(
    connection: &mut Option<Connection>,
    addr: SocketAddr,
    app: &str,
) -> Result<BTreeMap<String, String>, String> {
    let request = Request::get(&format!("/eureka/apps/{app}")).accept_json();
    let as_text = |error: std::io::Error| error.to_string();
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(Connection::open(addr, LOOKUP_TIMEOUT).map_err(as_text)?),
    };
    connection.send(&request.bytes(addr)).map_err(as_text)?;
    let response = connection.receive(request.method()).map_err(as_text)?;
    match response.status {
        404 => Ok(BTreeMap::new()),
        200 => {
            let body = response.value();
            let instances = body["application"]["instance"].as_array().into_iter().flatten();
            let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
            Ok(instances.map(|instance| (text(&instance["instanceId"]), text(&instance["status"]))).collect())
        }
        status => Err(status.to_string()),
    }
}
