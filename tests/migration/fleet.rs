//! The client fleet: real client libraries, each in a process that keeps one instance registered.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread;

use serde_json::json;

use super::application::Application;
use super::ledger::Ledger;
use super::pace::{LEASE, RENEWAL};
use super::program::{DEFAULT_OF_BOOT_3, DEFAULT_OF_BOOT_4, fargo, java, javascript, python};
use super::story::Story;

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
pub struct Side {
    pub name: &'static str,
    /// For libraries that stick to one server until it fails.
    pub urls: String,
    /// For libraries that pick a random URL per request. With Eureka servers, that requires a sticky proxy.
    pub single_url: String,
}

/// An application name and instance ID.
type Key = (&'static str, String);

/// The running clients.
pub struct Fleet {
    story: Arc<Story>,
    ledger: Arc<Ledger>,
    logs: PathBuf,
    running: BTreeMap<Key, Application>,
    started: usize,
}

impl Library {
    fn command(self) -> Command {
        match self {
            Library::SpringBoot3 => java("boot-3", DEFAULT_OF_BOOT_3, &[]),
            Library::SpringBoot4 => java("boot-4", DEFAULT_OF_BOOT_4, &[]),
            Library::Python => python(),
            Library::JavaScript => javascript("full"),
            Library::FargoXml => fargo("xml"),
            Library::FargoJson => fargo("json"),
        }
    }

    fn urls(self, side: &Side) -> &str {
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

    fn key(&self) -> Key {
        (self.app, self.id.clone())
    }

    fn command(&self, side: &Side) -> Command {
        let mut command = self.library.command();
        command.env("RENEWAL_SECS", RENEWAL.as_secs().to_string());
        command.env("LEASE_SECS", LEASE.as_secs().to_string());
        let vip = self.app.to_lowercase();
        let metadata = json!({"zone": "a", "build_id": "77", "odd key_$": "ż <&> \"it's\"", "9lives": "cat"});
        command.args([self.app, &self.id, &vip, self.library.urls(side), &metadata.to_string()]);
        command
    }
}

impl Fleet {
    /// Creates an empty fleet that writes client logs to `logs`.
    pub fn new(story: &Arc<Story>, ledger: &Arc<Ledger>, logs: PathBuf) -> Self {
        let (story, ledger) = (story.clone(), ledger.clone());
        Self { story, ledger, logs, running: BTreeMap::new(), started: 0 }
    }

    /// Starts the clients concurrently and waits until each has registered.
    pub fn start(&mut self, instances: &[Instance], side: &Side) {
        let log = |number| self.logs.join(format!("client-{number}.log"));
        let numbered = instances.iter().zip(self.started..);
        let commands = numbered.map(|(instance, number)| (instance, instance.command(side), log(number)));
        let started: Vec<(Key, Application)> = thread::scope(|scope| {
            let ledger = &self.ledger;
            let threads: Vec<_> = commands
                .map(|(instance, mut command, log_file)| {
                    scope.spawn(move || {
                        let application = Application::start(&mut command, log_file);
                        ledger.begin(instance.app, &instance.id);
                        (instance.key(), application)
                    })
                })
                .collect();
            threads.into_iter().map(|thread| thread.join().expect("client failed to start")).collect()
        });
        for ((app, id), _) in &started {
            self.story.note(&format!("{app}/{id} has registered at {}", side.name));
        }
        self.started += instances.len();
        self.running.extend(started);
    }

    /// Shuts a client down gracefully so that it deregisters.
    pub fn stop(&mut self, instance: &Instance) {
        let application = self.running.remove(&instance.key());
        let application = application.unwrap_or_else(|| panic!("{instance:?} is not running"));
        self.story.note(&format!("{}/{} is stopped", instance.app, instance.id));
        self.ledger.end(instance.app, &instance.id);
        application.stop();
    }

    /// Returns the sorted IDs of the `UP` instances of `app` that `observer` sees.
    pub fn seen(&mut self, by: &Instance, app: &str) -> Result<Vec<String>, String> {
        let application = self.running.get_mut(&by.key());
        let mut ids: Vec<String> =
            application.unwrap_or_else(|| panic!("{by:?} is not running")).ask("see", &[app])?;
        ids.sort();
        Ok(ids)
    }

    /// Returns the application and ID of each running client.
    pub fn keys(&self) -> Vec<Key> {
        self.running.keys().cloned().collect()
    }
}
