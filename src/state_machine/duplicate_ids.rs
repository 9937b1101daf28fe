//! Detects two processes that share an instance ID. Each overwrites the other's registration, so callers only ever see one.
//!
//! This is a heuristic: it only reports, is local to the node, and is not part of the replicated state.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_core::registry::{Change, ChangeCause, InstanceKey, Origin, Registration, Registry};
use rs_registry_support::logging::LogThrottle;
use rs_registry_support::runtime::lock;

/// Maximum tracked instances. When full, evicts the one with the least evidence, oldest first.
const MAX_TRACKED_INSTANCES: usize = 256;
/// A single overlap is normal while a process replaces its predecessor.
const MIN_OVERLAPS: u32 = 3;
/// Overlaps are retained for one lease duration, but at least this long.
const MIN_RETENTION_MS: u64 = 60_000;
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// An instance ID that more than one process uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DuplicateId {
    pub key: InstanceKey,
    pub since_ms: i64,
    /// The address of the process whose registration was overwritten, if this node saw that happen.
    pub other_address: Option<String>,
}

#[derive(Debug)]
struct Evidence {
    since_ms: i64,
    expires_ms: i64,
    /// The number of times that the two processes have alternated.
    overlaps: u32,
    other_address: Option<String>,
    last_stale_seq: Option<u64>,
}

#[derive(Debug)]
struct Tracker {
    evidence: BTreeMap<InstanceKey, Evidence>,
    log: LogThrottle,
}

#[derive(Debug)]
pub struct DuplicateIds(Mutex<Tracker>);

impl Default for DuplicateIds {
    fn default() -> Self {
        Self(Mutex::new(Tracker { evidence: BTreeMap::new(), log: LogThrottle::new(LOG_INTERVAL) }))
    }
}

impl DuplicateIds {
    /// `registry` is the state after `changes`.
    pub(super) fn observe(&self, changes: &[Change], registry: &Registry) {
        for change in changes {
            match change {
                // Detects two processes with different start times whose heartbeats alternate. A single
                // process with a stale timestamp has no other renewal between its stale heartbeats.
                Change::StaleHeartbeat { key, previous_seq, renew_seq } => {
                    lock(&self.0).record(key, registry, |evidence| {
                        evidence.last_stale_seq.replace(*renew_seq).is_some_and(|seq| seq != *previous_seq)
                    });
                }
                // Two processes take turns registering.
                Change::Put {
                    key,
                    registration,
                    previous: Some(previous),
                    cause: ChangeCause::Registered(Origin::Client),
                } if previous.instance != registration.instance => {
                    let (old, new) = (address(previous), address(registration));
                    if old != new {
                        lock(&self.0).record(key, registry, |evidence| {
                            evidence.other_address.replace(old) == Some(new)
                        });
                    }
                }
                _ => {}
            }
        }
    }

    /// The duplicates for which there is recent evidence at log time `now_ms`.
    pub fn active(&self, now_ms: i64) -> Vec<DuplicateId> {
        let tracker = lock(&self.0);
        let active =
            tracker.evidence.iter().filter(|(_, it)| it.overlaps >= MIN_OVERLAPS && now_ms < it.expires_ms);
        let duplicate = |(key, evidence): (&InstanceKey, &Evidence)| DuplicateId {
            key: key.clone(),
            since_ms: evidence.since_ms,
            other_address: evidence.other_address.clone(),
        };
        active.map(duplicate).collect()
    }
}

impl Tracker {
    /// `update` returns whether it found an overlap.
    fn record(&mut self, key: &InstanceKey, registry: &Registry, update: impl FnOnce(&mut Evidence) -> bool) {
        let Some(registration) = registry.get(key) else { return };
        let now_ms = registry.now_ms();
        let expires_ms =
            now_ms.saturating_add_unsigned(registration.lease_terms().effective_ms().max(MIN_RETENTION_MS));
        let new =
            Evidence { since_ms: now_ms, expires_ms, overlaps: 0, other_address: None, last_stale_seq: None };
        let mut evidence = self.evidence.remove(key).filter(|it| now_ms < it.expires_ms).unwrap_or(new);
        if update(&mut evidence) {
            evidence.overlaps = evidence.overlaps.saturating_add(1);
            evidence.expires_ms = expires_ms;
            if evidence.overlaps == MIN_OVERLAPS && self.log.try_acquire().is_some() {
                tracing::warn!(
                    app = %key.app,
                    instance = key.id.as_str(),
                    address = address(registration),
                    other_address = evidence.other_address,
                    "two processes share an instance ID; give each its own eureka.instance.instance-id"
                );
            }
        }
        if self.evidence.len() >= MAX_TRACKED_INSTANCES {
            let weakest = self
                .evidence
                .iter()
                .min_by_key(|(_, it)| (now_ms < it.expires_ms, it.overlaps, it.expires_ms));
            if let Some(weakest) = weakest.map(|(key, _)| key.clone()) {
                self.evidence.remove(&weakest);
            }
        }
        self.evidence.insert(key.clone(), evidence);
    }
}

fn address(registration: &Registration) -> String {
    let summary = registration.instance.summary();
    let port = summary.port.or(summary.secure_port).unwrap_or(0);
    format!("{}:{port} ({})", summary.ip_addr, summary.host_name)
}

#[cfg(test)]
mod tests {
    use rs_registry_core::cluster::StorageFormatRange;
    use rs_registry_core::registry::Instance;
    use rs_registry_testkit::arbitrary::{START_MS, key_of, plain_instance};

    use super::*;

    #[derive(Clone, Copy)]
    enum Step {
        /// IP address and `lastDirtyTimestamp`.
        Register(&'static str, i64),
        Heartbeat(i64),
    }
    use Step::{Heartbeat, Register};

    fn run(steps: &[Step]) -> (DuplicateIds, i64) {
        let (mut registry, duplicates, key) =
            (Registry::default(), DuplicateIds::default(), key_of("ORDERS", "same"));
        registry.raise_format(StorageFormatRange::SUPPORTED.newest());
        for (number, step) in (0..).zip(steps) {
            let mut changes = Vec::new();
            registry.advance_time(START_MS + number * 15_000, &mut changes);
            match *step {
                Register(ip_addr, dirty_ms) => {
                    let instance = Instance { ip_addr: ip_addr.into(), ..plain_instance(&key) };
                    registry.register(
                        key.clone(),
                        instance.into(),
                        Some(dirty_ms),
                        Origin::Client,
                        &mut changes,
                    )
                }
                Heartbeat(dirty_ms) => {
                    registry.renew(&key, Some(dirty_ms), None, None, Origin::Client, &mut changes)
                }
            };
            duplicates.observe(&changes, &registry);
        }
        (duplicates, registry.now_ms())
    }

    fn found(steps: &[Step]) -> Vec<DuplicateId> {
        let (duplicates, now_ms) = run(steps);
        duplicates.active(now_ms)
    }

    const TWO_REGISTRATIONS: [Step; 2] = [Register("10.0.0.1", 1), Register("10.0.0.2", 2)];

    #[test]
    fn alternating_heartbeats_are_reported_until_they_stop() {
        let (duplicates, now_ms) =
            run(&[&TWO_REGISTRATIONS[..], &[Heartbeat(1), Heartbeat(2)].repeat(4)].concat());
        let active = duplicates.active(now_ms);
        assert_eq!(active.len(), 1);
        assert!(active[0].other_address.as_ref().unwrap().starts_with("10.0.0.1:8080"), "{active:?}");
        assert_eq!(duplicates.active(now_ms + 90_000), []);
    }

    #[test]
    fn alternating_registrations_are_reported() {
        assert_eq!(found(&TWO_REGISTRATIONS.repeat(3)).len(), 1);
    }

    #[test]
    fn a_replacement_or_a_single_stale_client_is_not_reported() {
        assert_eq!(
            found(
                &[&TWO_REGISTRATIONS[..], &[Heartbeat(1), Heartbeat(2), Heartbeat(1), Heartbeat(2)]].concat()
            ),
            []
        );
        assert_eq!(found(&[&TWO_REGISTRATIONS[1..], &[Heartbeat(1); 10]].concat()), []);
        assert_eq!(found(&[&TWO_REGISTRATIONS[..], &TWO_REGISTRATIONS[..1]].concat()), [], "a rollback");
    }
}
