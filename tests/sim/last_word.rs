//! Tracks what each client last registered, to check that all nodes converge on it once the faults end.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};
use rs_registry_core::registry::{Key, Registration, Status};

use super::host::Host;

/// The details that a client reports for its instance.
#[derive(Debug, Clone)]
pub struct Word {
    pub status: Status,
    pub ip_addr: String,
    pub port: i32,
    /// When the client last changed these details (`lastDirtyTimestamp`), in Unix milliseconds.
    pub since_ms: i64,
}

impl Word {
    /// An `UP` instance at a random, practically unique address.
    pub fn up(rng: &mut StdRng) -> Self {
        let [a, b, c, ..] = rng.next_u64().to_le_bytes();
        let port = rng.random_range(1024..=65_535);
        Self { status: Status::Up, ip_addr: format!("10.{a}.{b}.{c}"), port, since_ms: 0 }
    }

    pub fn any(rng: &mut StdRng) -> Self {
        let statuses = [Status::Starting, Status::Up, Status::Down, Status::OutOfService];
        Self { status: *statuses.choose(rng).expect("a status"), ..Self::up(rng) }
    }

    /// Whether a registration has these details. The status is ignored if an override masks it.
    fn is_seen(&self, registration: &Registration) -> bool {
        let instance = registration.instance.decode();
        let has_status = registration.overridden.is_some() || registration.status == self.status;
        has_status && *instance.ip_addr == *self.ip_addr && instance.port.number == self.port
    }
}

struct Said {
    key: Key,
    word: Word,
    /// When the registration was acknowledged, or `None` if it is still pending.
    answered_ms: Option<u64>,
    /// Maximum time for the client to discover that different details are stored: two heartbeats.
    patience_ms: u64,
    /// The `lastDirtyTimestamp` of the last acknowledged registration.
    answered_since_ms: i64,
}

#[derive(Default)]
pub struct LastWords(BTreeMap<String, Said>);

impl LastWords {
    pub fn saying(&mut self, id: &str, key: Key, word: Word, patience_ms: u64) {
        let answered_since_ms = self.0.get(id).map_or(0, |said| said.answered_since_ms);
        self.0.insert(id.to_owned(), Said { key, word, answered_ms: None, patience_ms, answered_since_ms });
    }

    pub fn answered(&mut self, id: &str, now_ms: u64) {
        if let Some(said) = self.0.get_mut(id) {
            (said.answered_ms, said.answered_since_ms) = (Some(now_ms), said.word.since_ms);
        }
    }

    /// Whether a registration newer than `since_ms` has already been acknowledged.
    pub fn is_outdated(&self, id: &str, since_ms: i64) -> bool {
        self.0.get(id).is_some_and(|said| since_ms < said.answered_since_ms)
    }

    /// Describes the instances on `host` that still differ from their client's report after the grace period.
    pub fn unheard(
        &self,
        now_ms: u64,
        calm_since_ms: u64,
        host: &Host,
        is_live: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let Some(machine) = host.machine() else {
            return Vec::new();
        };
        let is_due = |said: &Said| {
            said.answered_ms.is_some_and(|at_ms| now_ms > at_ms.max(calm_since_ms) + said.patience_ms)
        };
        let due = self.0.iter().filter(|(id, said)| is_due(said) && is_live(id));
        machine.with_registry(|registry| {
            let wrong = due.filter_map(|(id, Said { key, word, .. })| {
                let shown = registry.get(key).filter(|registration| !word.is_seen(registration))?;
                Some(format!("{id} reported {word:?}, but node {} has status {:?}", host.id, shown.status))
            });
            wrong.collect()
        })
    }
}
