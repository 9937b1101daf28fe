//! The client fleet: real client libraries, each in a process that keeps one instance registered.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use serde_json::json;

use super::application::ClientProcess;
use super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, fargo, java, javascript, python};
use super::event_log::EventLog;
use super::{LEASE_DURATION, RENEWAL_INTERVAL};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Library {
    SpringBoot3,
    SpringBoot4,
    Python,
    JavaScript,
    FargoXml,
    FargoJson,
}

/// A service instance and the client library it uses.
#[derive(Debug, Clone)]
pub struct Instance {
    pub app: &'static str,
    pub id: String,
    pub library: Library,
}

/// The service URLs of one side of the migration (Eureka or rs-registry).
#[derive(Debug, Clone)]
pub struct RegistrySide {
    pub name: &'static str,
    /// For libraries that stick to one server until it fails.
    pub urls: String,
    /// For libraries that pick a random URL per request. With Eureka servers, that requires a sticky proxy.
    pub single_url: String,
}

/// An application name and instance ID.
type InstanceKey = (&'static str, String);

/// The running clients.
pub struct Fleet {
    events: Arc<EventLog>,
    ledger: Arc<LivenessLedger>,
    logs: PathBuf,
    running: BTreeMap<InstanceKey, ClientProcess>,
    started: usize,
}

impl Library {
    fn command(self) -> Command {
        match self {
            Library::SpringBoot3 => java("boot-3", BOOT_3_DEFAULT_TRANSPORT, &[]),
            Library::SpringBoot4 => java("boot-4", BOOT_4_DEFAULT_TRANSPORT, &[]),
            Library::Python => python(),
            Library::JavaScript => javascript("full"),
            Library::FargoXml => fargo("xml"),
            Library::FargoJson => fargo("json"),
        }
    }

    fn urls(self, side: &RegistrySide) -> &str {
        match self {
            Library::FargoXml | Library::FargoJson => &side.single_url,
            _ => &side.urls,
        }
    }
}

impl Instance {
    pub fn new(app: &'static str, number: u32, library: Library) -> Self {
        Self { app, id: format!("127.0.0.1:{}:{number}", app.to_lowercase()), library }
    }

    fn key(&self) -> InstanceKey {
        (self.app, self.id.clone())
    }

    fn command(&self, side: &RegistrySide) -> Command {
        let mut command = self.library.command();
        command.env("RENEWAL_SECS", RENEWAL_INTERVAL.as_secs().to_string());
        command.env("LEASE_SECS", LEASE_DURATION.as_secs().to_string());
        let vip = self.app.to_lowercase();
        let metadata = json!({"zone": "a", "build_id": "77", "odd key_$": "ż <&> \"it's\"", "9lives": "cat"});
        command.args([self.app, &self.id, &vip, self.library.urls(side), &metadata.to_string()]);
        command
    }
}

impl Fleet {
    /// Creates an empty fleet that writes client logs to `logs`.
    pub fn new(events: &Arc<EventLog>, ledger: &Arc<LivenessLedger>, logs: PathBuf) -> Self {
        let (events, ledger) = (events.clone(), ledger.clone());
        Self { events, ledger, logs, running: BTreeMap::new(), started: 0 }
    }

    /// Starts the clients concurrently and waits until each has registered.
    pub fn start(&mut self, instances: &[Instance], side: &RegistrySide) {
        let log = |number| self.logs.join(format!("client-{number}.log"));
        let numbered = instances.iter().zip(self.started..);
        let commands = numbered.map(|(instance, number)| (instance, instance.command(side), log(number)));
        let started: Vec<(InstanceKey, ClientProcess)> = thread::scope(|scope| {
            let ledger = &self.ledger;
            let threads: Vec<_> = commands
                .map(|(instance, mut command, log_file)| {
                    scope.spawn(move || {
                        let application = ClientProcess::start(&mut command, log_file);
                        ledger.record_start(instance.app, &instance.id);
                        (instance.key(), application)
                    })
                })
                .collect();
            threads.into_iter().map(|thread| thread.join().expect("client failed to start")).collect()
        });
        for ((app, id), _) in &started {
            self.events.record(&format!("{app}/{id} has registered at {}", side.name));
        }
        self.started += instances.len();
        self.running.extend(started);
    }

    /// Shuts a client down gracefully so that it deregisters.
    pub fn stop(&mut self, instance: &Instance) {
        let application = self.running.remove(&instance.key());
        let application = application.unwrap_or_else(|| panic!("{instance:?} is not running"));
        self.events.record(&format!("{}/{} is stopped", instance.app, instance.id));
        self.ledger.record_stop(instance.app, &instance.id);
        application.stop();
    }

    /// Returns the sorted IDs of the `UP` instances of `app` that `observer` sees.
    pub fn discovered_ids(&mut self, observer: &Instance, app: &str) -> Result<Vec<String>, String> {
        let application = self.running.get_mut(&observer.key());
        let mut ids: Vec<String> =
            application.unwrap_or_else(|| panic!("{observer:?} is not running")).query("see", &[app])?;
        ids.sort();
        Ok(ids)
    }

    /// Returns the application and ID of each running client.
    pub fn keys(&self) -> Vec<InstanceKey> {
        self.running.keys().cloned().collect()
    }
}

/// Maps the IDs of an application's live instances to their incarnation numbers. A process restarted with the
/// same ID gets a new incarnation.
pub type Incarnations = BTreeMap<String, u64>;

/// Ground truth for which clients are alive and registered, updated as the test starts and stops them.
#[derive(Default)]
pub struct LivenessLedger(Mutex<LedgerState>);

#[derive(Default)]
struct LedgerState {
    by_app: BTreeMap<String, Incarnations>,
    last_incarnation: u64,
}

impl LivenessLedger {
    /// Records that a client has registered.
    pub fn record_start(&self, app: &str, id: &str) {
        let mut entries = self.entries();
        entries.last_incarnation += 1;
        let incarnation = entries.last_incarnation;
        entries.by_app.entry(app.to_owned()).or_default().insert(id.to_owned(), incarnation);
    }

    /// Records that a client is about to be stopped.
    pub fn record_stop(&self, app: &str, id: &str) {
        let mut entries = self.entries();
        if let Some(live_instances) = entries.by_app.get_mut(app) {
            live_instances.remove(id);
        }
    }

    pub fn incarnation(&self, app: &str, id: &str) -> Option<u64> {
        self.entries().by_app.get(app)?.get(id).copied()
    }

    /// Returns the live instances of an application.
    pub fn live_instances(&self, app: &str) -> Incarnations {
        self.entries().by_app.get(app).cloned().unwrap_or_default()
    }

    /// Returns every application that has ever had a client.
    pub fn apps(&self) -> Vec<String> {
        self.entries().by_app.keys().cloned().collect()
    }

    fn entries(&self) -> MutexGuard<'_, LedgerState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
