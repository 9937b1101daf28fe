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

use super::ledger::{Ledger, Lives};
use super::pace::LOOK_UP;
use super::story::Story;

/// Generous, because a slow response on a busy machine is not an outage.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// Probes servers from background threads until dropped.
pub struct Prober {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    story: Arc<Story>,
    ledger: Arc<Ledger>,
    look_ups: AtomicU64,
    ended: AtomicBool,
}

/// A server monitored by the prober.
pub struct Watched {
    name: String,
    addr: SocketAddr,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Whether the server is expected to respond.
    is_there: bool,
    shown: Shown,
}

/// The services and instances that a server has listed and must keep listing.
#[derive(Default)]
struct Shown {
    apps: BTreeSet<String>,
    /// The incarnation of each listed instance, keyed by application and ID.
    lives: BTreeMap<(String, String), u64>,
}

impl Prober {
    pub fn new(story: &Arc<Story>, ledger: &Arc<Ledger>) -> Self {
        let (story, ledger) = (story.clone(), ledger.clone());
        let shared = Shared { story, ledger, look_ups: AtomicU64::new(0), ended: AtomicBool::new(false) };
        Self { shared: Arc::new(shared), threads: Vec::new() }
    }

    /// Adds a server. Lookups begin once it is marked as running.
    pub fn watch(&mut self, name: String, addr: SocketAddr) -> Arc<Watched> {
        let watched = Arc::new(Watched { name, addr, state: Mutex::default() });
        let (shared, of_thread) = (self.shared.clone(), watched.clone());
        self.threads.push(thread::spawn(move || {
            while !shared.ended.load(Ordering::Relaxed) {
                shared.look_up_all(&of_thread);
                thread::sleep(LOOK_UP);
            }
        }));
        watched
    }

    pub fn look_ups(&self) -> u64 {
        self.shared.look_ups.load(Ordering::Relaxed)
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                eprintln!("a prober thread panicked");
            }
        }
    }
}

impl Watched {
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn is_there(&self) -> bool {
        self.state().is_there
    }

    /// Marks the server as running. It must still list everything it listed before.
    pub fn comes(&self) {
        self.state().is_there = true;
    }

    /// Marks the server as running with an empty registry.
    pub fn comes_empty(&self) {
        *self.state() = State { is_there: true, shown: Shown::default() };
    }

    /// Marks the server as stopped. Call this before stopping it.
    pub fn goes(&self) {
        self.state().is_there = false;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    fn look_up_all(&self, watched: &Watched) {
        let mut connection = None;
        for app in self.ledger.apps() {
            if !watched.is_there() {
                return;
            }
            let before = self.ledger.lives(&app);
            let listed = look_up(&mut connection, watched.addr, &app);
            let after = self.ledger.lives(&app);
            self.look_ups.fetch_add(1, Ordering::Relaxed);
            let mut state = watched.state();
            // The server may have been stopped during the lookup.
            if !state.is_there {
                return;
            }
            let faults = match &listed {
                Ok(listed) => state.shown.faults(&app, listed, &before, &after),
                Err(error) => vec![format!("does not answer a look-up of {app}: {error}")],
            };
            let nothing = BTreeMap::new();
            for fault in faults {
                let (living, listed) =
                    (after.keys().collect::<Vec<_>>(), listed.as_ref().unwrap_or(&nothing));
                self.story.violated(&format!(
                    "{} {fault}; living are {living:?}, listed are {listed:?}",
                    watched.name
                ));
            }
            if listed.is_err() {
                return;
            }
        }
    }
}

impl Shown {
    /// Returns the invariant violations in an application's listing. `before` and `after` are the instances
    /// that were alive before and after the lookup.
    fn faults(
        &mut self,
        app: &str,
        listed: &BTreeMap<String, String>,
        before: &Lives,
        after: &Lives,
    ) -> Vec<String> {
        let mut faults = Vec::new();
        let lived = |id: &String| before.contains_key(id) || after.contains_key(id);
        let is_up = listed.iter().any(|(id, status)| status == "UP" && lived(id));
        if is_up {
            self.apps.insert(app.to_owned());
        } else if self.apps.contains(app) && !before.is_empty() && !after.is_empty() {
            faults.push(format!("shows no live instance of {app} that is UP"));
        }
        for (id, life) in before.iter().filter(|(id, life)| after.get(*id) == Some(life)) {
            let key = (app.to_owned(), id.clone());
            if listed.contains_key(id) {
                self.lives.insert(key, *life);
            } else if self.lives.get(&key) == Some(life) {
                faults.push(format!("lists {app}/{id} no more, which lives"));
            }
        }
        faults
    }
}

/// Returns the status of each of an application's instances, keyed by ID.
fn look_up(
    connection: &mut Option<Connection>,
    addr: SocketAddr,
    app: &str,
) -> Result<BTreeMap<String, String>, String> {
    let request = Request::get(&format!("/eureka/apps/{app}")).accept_json();
    let as_text = |error: std::io::Error| error.to_string();
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(Connection::open(addr, ANSWER_LIMIT).map_err(as_text)?),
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
