//! The instances that this node may probe, and what its probes have found.
//!
//! An accepted probe is a **baseline**, which shows that a failure is a change: without one, the instance may have
//! registered the wrong port, or a firewall may be in the way. It is kept only in memory, and ends when
//! the instance's address changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};

use rs_registry_api::cluster::ProbeCoverage;
use rs_registry_core::registry::{
    AppName, InstanceId, InstanceKey, LogTime, PortStatus, ProbeAddress, ProbeEvidence, ProbeResult,
    ProbeResults, Registration, Status, TIMED_OUT_AFTER_FAILURES,
};
use rs_registry_core::view::{AppView, View};
use rs_registry_support::runtime::{lock, millis};
use tokio::time::Instant;

use crate::config::{CommaList, ProbeNetwork};

const MIN_RETRY_DELAY_MS: u64 = 2000;
const MAX_RETRY_DELAY_MS: u64 = 300_000;

/// An address and port, and when an instance registered them.
type AddressClaim = (IpAddr, u16, i64);

/// The evidence against each instance of an application, and the last renewal before it.
pub(super) type ApplicationEvidence = BTreeMap<InstanceId, (ProbeEvidence, LogTime)>;

/// There is one for each instance, so it avoids `SocketAddr` and `Instant`, which would double its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Target {
    pub declared: ProbeAddress,
    /// The port of the last probe. It does not change once there is a baseline.
    port: u16,
    pub has_baseline: bool,
    /// The attempts since the last accepted one. Without a baseline, each doubles the delay until the next.
    attempts: u8,
    /// When the last probe was made or skipped, in [`Targets::elapsed_ms`].
    attempted_ms: u64,
    last_result: Option<ProbeResult>,
    /// When the registration last changed. Its document is decoded again only then.
    version_ms: i64,
    registered_ms: i64,
    suspect_after_ms: u64,
}

impl Target {
    pub(super) fn address(&self) -> SocketAddr {
        SocketAddr::new(self.declared.ip_addr, self.port)
    }

    /// The address to probe, and the one to try if that fails. Some clients enable a secure port that they do not use.
    pub(super) fn addresses(&self) -> (SocketAddr, Option<SocketAddr>) {
        let [secure, plain] = self.declared.ports.map(|port| SocketAddr::new(self.declared.ip_addr, port));
        if self.has_baseline || secure == plain { (self.address(), None) } else { (secure, Some(plain)) }
    }

    fn is_due_for_baseline(&self, now_ms: u64) -> bool {
        let delay_ms = match self.attempts.checked_sub(1) {
            Some(retries) => MIN_RETRY_DELAY_MS.saturating_mul(2_u64.saturating_pow(retries.into())),
            None => 0,
        };
        !self.has_baseline && now_ms >= self.attempted_ms + delay_ms.min(MAX_RETRY_DELAY_MS)
    }

    fn record(&mut self, result: Option<ProbeResult>, now_ms: u64) {
        self.attempts = match result {
            Some(ProbeResult::Accepted) => 0,
            Some(ProbeResult::LocalError) if self.has_baseline => self.attempts,
            _ => self.attempts.saturating_add(1),
        };
        self.attempted_ms = now_ms;
        self.last_result = result;
        self.has_baseline |= result == Some(ProbeResult::Accepted);
    }

    /// Whether a heartbeat is late by enough to probe the instance.
    pub(super) fn is_late(&self, silent_ms: u64) -> bool {
        silent_ms > self.suspect_after_ms
    }

    /// The status without evidence. After a restart, a large fleet's baselines can take longer than a lease, so a port
    /// counts as accepting until it is probed.
    fn status(&self) -> PortStatus {
        match self.last_result {
            None => PortStatus::Accepting,
            Some(ProbeResult::Refused) => PortStatus::Unknown,
            Some(_) if !self.has_baseline => PortStatus::Unknown,
            Some(_) if u32::from(self.attempts) < TIMED_OUT_AFTER_FAILURES => PortStatus::Accepting,
            Some(_) => PortStatus::Unresponsive,
        }
    }

    fn claims(&self) -> [AddressClaim; 2] {
        self.declared.ports.map(|port| (self.declared.ip_addr, port, self.registered_ms))
    }
}

#[derive(Debug, Default)]
struct ApplicationTargets {
    /// A change replaces an application's view, so its address identifies the version.
    version: Weak<AppView>,
    /// Sorted by ID.
    targets: Vec<(InstanceId, Target)>,
    /// Only the counts of the instances that are no targets.
    excluded: ProbeCoverage,
    baselines: usize,
    min_suspect_after_ms: u64,
}

impl ApplicationTargets {
    fn index_of(&self, id: &InstanceId) -> Option<usize> {
        self.targets.binary_search_by(|(other, _)| other.cmp(id)).ok()
    }

    fn get(&self, id: &InstanceId) -> Option<&Target> {
        Some(&self.targets[self.index_of(id)?].1)
    }

    /// Replaces the claims of these targets with those of the `next` ones.
    fn update_claims(&self, next: &Self, claims: &mut BTreeSet<AddressClaim>) {
        for (_, target) in self.targets.iter().filter(|(id, target)| next.get(id) != Some(target)) {
            for claim in target.claims() {
                claims.remove(&claim);
            }
        }
        for (_, target) in next.targets.iter().filter(|(id, target)| self.get(id) != Some(target)) {
            claims.extend(target.claims());
        }
    }
}

/// Why an instance is not probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exclusion {
    NotUp,
    Job,
    NoAddress,
    OutsideNetworks,
}

#[derive(Debug)]
pub(super) struct Targets {
    networks: CommaList<ProbeNetwork>,
    applications: BTreeMap<AppName, ApplicationTargets>,
    claims: BTreeSet<AddressClaim>,
    /// From the leader's running investigations.
    evidence: BTreeMap<AppName, ApplicationEvidence>,
    newly_failed: Vec<InstanceKey>,
    created_at: Instant,
}

#[derive(Debug)]
pub(super) struct SharedTargets(pub Arc<Mutex<Targets>>);

impl ProbeResults for SharedTargets {
    fn port(&self, key: &InstanceKey, renewed: LogTime) -> PortStatus {
        lock(&self.0).port(key, renewed)
    }

    fn take_newly_failed(&self) -> Vec<InstanceKey> {
        std::mem::take(&mut lock(&self.0).newly_failed)
    }
}

impl Targets {
    pub(super) fn new(networks: CommaList<ProbeNetwork>) -> Self {
        Self {
            networks,
            applications: BTreeMap::new(),
            claims: BTreeSet::new(),
            evidence: BTreeMap::new(),
            newly_failed: Vec::new(),
            created_at: Instant::now(),
        }
    }

    fn elapsed_ms(&self) -> u64 {
        millis(self.created_at.elapsed())
    }

    fn port(&self, key: &InstanceKey, renewed: LogTime) -> PortStatus {
        let Some(target) = self.get(&key.app, &key.id) else { return PortStatus::Unknown };
        if let Some((evidence, last_renewal)) = self.evidence.get(&key.app).and_then(|app| app.get(&key.id))
            && *last_renewal == renewed
        {
            return PortStatus::Failed(*evidence);
        }
        let Target { declared: ProbeAddress { ip_addr, .. }, port, .. } = target;
        let mut later_claims = self.claims.range((ip_addr, port, renewed.0 + 1)..=(ip_addr, port, i64::MAX));
        if later_claims.next().is_some() { PortStatus::Unknown } else { target.status() }
    }

    pub(super) fn set_evidence(&mut self, app: &AppName, evidence: ApplicationEvidence) {
        let previous = self.evidence.remove(app).unwrap_or_default();
        let new = evidence.iter().filter(|(id, entry)| previous.get(*id) != Some(entry));
        self.newly_failed.extend(new.map(|(id, _)| InstanceKey::new(app.clone(), id.clone())));
        if !evidence.is_empty() {
            self.evidence.insert(app.clone(), evidence);
        }
    }

    /// The result of the last probe, and its age in milliseconds.
    pub(super) fn last_probe(&self, target: &Target) -> Option<(ProbeResult, u64)> {
        Some((target.last_result?, self.elapsed_ms() - target.attempted_ms))
    }

    /// Where an instance is probed, if it may be. Who owns its lease is checked separately, because a renewal can
    /// change that.
    pub(super) fn address_of(
        &self,
        app: &AppName,
        registration: &Registration,
    ) -> Result<ProbeAddress, Exclusion> {
        if registration.status != Status::Up {
            return Err(Exclusion::NotUp);
        }
        // The removals of jobs are not recorded, so the witnesses could not account for them.
        if !registration.is_monitored(app) {
            return Err(Exclusion::Job);
        }
        let address = registration.instance.probe_address().ok_or(Exclusion::NoAddress)?;
        if self.networks.permits(address.ip_addr) { Ok(address) } else { Err(Exclusion::OutsideNetworks) }
    }

    pub(super) fn remove_missing_applications(&mut self, view: &View) {
        self.applications.retain(|name, app| {
            let exists = view.application(name).is_some();
            if !exists {
                app.update_claims(&ApplicationTargets::default(), &mut self.claims);
            }
            exists
        });
    }

    /// Brings one application up to date. Returns whether it had changed.
    pub(super) fn refresh(&mut self, app: &Arc<AppView>) -> bool {
        let known = self.applications.get(app.name());
        if app.lane().is_some() || known.is_some_and(|known| known.version.as_ptr() == Arc::as_ptr(app)) {
            return false;
        }
        let mut targets = Vec::with_capacity(app.instance_count());
        let mut excluded = ProbeCoverage::default();
        for (id, instance) in app.instances() {
            let previous = known.and_then(|known| known.get(id));
            match self.target_of(app.name(), instance.registration(), previous) {
                Ok(target) => targets.push((id.clone(), target)),
                Err(Exclusion::NotUp) => {}
                Err(Exclusion::Job) => excluded.jobs += 1,
                Err(Exclusion::NoAddress) => excluded.without_address += 1,
                Err(Exclusion::OutsideNetworks) => excluded.outside_networks += 1,
            }
        }
        targets.shrink_to_fit();
        let refreshed = ApplicationTargets {
            version: Arc::downgrade(app),
            excluded,
            baselines: targets.iter().filter(|(_, target)| target.has_baseline).count(),
            min_suspect_after_ms: targets
                .iter()
                .map(|(_, target)| target.suspect_after_ms)
                .min()
                .unwrap_or(0),
            targets,
        };
        known.unwrap_or(&ApplicationTargets::default()).update_claims(&refreshed, &mut self.claims);
        self.applications.insert(app.name().clone(), refreshed);
        true
    }

    fn target_of(
        &self,
        app: &AppName,
        registration: &Registration,
        previous: Option<&Target>,
    ) -> Result<Target, Exclusion> {
        let version_ms = registration.last_updated_ms;
        if let Some(previous) = previous
            && previous.version_ms == version_ms
            && registration.status == Status::Up
        {
            return Ok(*previous);
        }
        let address = self.address_of(app, registration)?;
        let suspect_after_ms = registration.lease_terms().suspect_after_ms();
        let registered_ms = registration.lease.registered_ms;
        Ok(match previous {
            Some(previous) if previous.declared == address => {
                Target { version_ms, registered_ms, suspect_after_ms, ..*previous }
            }
            _ => Target {
                declared: address,
                port: address.ports[0],
                has_baseline: false,
                attempts: 0,
                attempted_ms: 0,
                last_result: None,
                version_ms,
                registered_ms,
                suspect_after_ms,
            },
        })
    }

    pub(super) fn get(&self, app: &AppName, id: &InstanceId) -> Option<Target> {
        self.applications.get(app)?.get(id).copied()
    }

    /// Up to `limit` instances whose next attempt at a baseline is due. First attempts go first, so that unreachable
    /// instances do not hold up the others.
    pub(super) fn due_for_baseline(&self, limit: usize) -> Vec<(InstanceKey, Target)> {
        let now_ms = self.elapsed_ms();
        let mut due = Vec::new();
        let mut first_attempts = 0;
        let incomplete = self.applications.iter().filter(|(_, app)| app.baselines < app.targets.len());
        for (name, app) in incomplete {
            for (id, target) in &app.targets {
                if target.is_due_for_baseline(now_ms) {
                    first_attempts += usize::from(target.attempts == 0);
                    due.push((name, id, target));
                }
            }
            // Nothing later can come before these, so a mass start is not scanned every second.
            if first_attempts >= limit {
                break;
            }
        }
        due.sort_by_key(|(.., target)| target.attempts);
        let keyed =
            due.into_iter().map(|(app, id, target)| (InstanceKey::new(app.clone(), id.clone()), *target));
        keyed.take(limit).collect()
    }

    /// Ignores the result if the instance has moved since.
    pub(super) fn record(&mut self, key: &InstanceKey, address: SocketAddr, result: ProbeResult) {
        let now_ms = self.elapsed_ms();
        let Some(app) = self.applications.get_mut(&key.app) else { return };
        let Some(index) = app.index_of(&key.id) else { return };
        let (_, target) = &mut app.targets[index];
        let (preferred, fallback) = target.addresses();
        if address == preferred || Some(address) == fallback {
            target.port = address.port();
            app.baselines += usize::from(!target.has_baseline && result == ProbeResult::Accepted);
            target.record(Some(result), now_ms);
        }
    }

    /// Skips an attempt at a baseline.
    pub(super) fn postpone(&mut self, key: &InstanceKey) {
        let now_ms = self.elapsed_ms();
        if let Some(app) = self.applications.get_mut(&key.app)
            && let Some(index) = app.index_of(&key.id)
        {
            app.targets[index].1.record(None, now_ms);
        }
    }

    /// `silent_ms` gives the time since a renewal.
    pub(super) fn has_late_heartbeats(&self, app: &AppView, silent_ms: impl Fn(i64) -> u64) -> bool {
        let Some(known) = self.applications.get(app.name()).filter(|known| known.baselines > 0) else {
            return false;
        };
        if silent_ms(app.oldest_heartbeat_ms()) <= known.min_suspect_after_ms {
            return false;
        }
        app.instances().any(|(id, instance)| {
            let silent_ms = silent_ms(instance.renewed_ms());
            silent_ms > known.min_suspect_after_ms
                && known.get(id).is_some_and(|target| target.is_late(silent_ms))
        })
    }

    pub(super) fn coverage(&self) -> ProbeCoverage {
        let mut coverage = ProbeCoverage::default();
        for app in self.applications.values() {
            coverage.covered += app.baselines;
            coverage.outside_networks += app.excluded.outside_networks;
            coverage.without_address += app.excluded.without_address;
            coverage.jobs += app.excluded.jobs;
            if app.baselines == app.targets.len() {
                continue;
            }
            for (_, target) in app.targets.iter().filter(|(_, target)| !target.has_baseline) {
                match target.last_result {
                    Some(_) => coverage.unreachable += 1,
                    None => coverage.not_attempted += 1,
                }
            }
        }
        coverage
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rs_registry_core::registry::{Instance, Metadata, Origin, Port, Registry};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};
    use tokio::time::advance;

    use super::*;

    fn register(registry: &mut Registry, app: &str, edit: impl FnOnce(&mut Instance)) {
        let key = key_of(app, "a");
        let mut instance = plain_instance(&key);
        instance.ip_addr = "10.0.0.1".into();
        instance.port = Port { number: 8080, enabled: true };
        instance.secure_port = Port { number: 8443, enabled: false };
        edit(&mut instance);
        registry.advance_time(registry.now_ms() + 1, &mut Vec::new());
        registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
    }

    fn due(targets: &mut Targets, registry: &Registry) -> Vec<String> {
        for app in View::from_registry(registry, 1).shared_applications() {
            targets.refresh(app);
        }
        targets.due_for_baseline(10).iter().map(|(_, target)| target.address().to_string()).collect()
    }

    fn private_targets() -> Targets {
        Targets::new("private".parse().unwrap())
    }

    #[test]
    fn only_a_literal_permitted_address_of_a_serving_instance_is_probed() {
        type Edit = fn(&mut Instance);
        let cases: [(&str, Edit, Option<&str>); 14] = [
            ("A", |_| {}, Some("10.0.0.1:8080")),
            ("A", |instance| instance.ip_addr = " [::ffff:10.0.0.2] ".into(), Some("10.0.0.2:8080")),
            ("A", |instance| instance.ip_addr = "fd00::1".into(), Some("[fd00::1]:8080")),
            (
                "A",
                |instance| (instance.port.enabled, instance.secure_port.enabled) = (false, true),
                Some("10.0.0.1:8443"),
            ),
            ("A", |instance| instance.secure_port.enabled = true, Some("10.0.0.1:8443")),
            ("A", |instance| instance.ip_addr = "fd00::1%eth0".into(), Some("[fd00::1]:8080")),
            ("A", |instance| instance.ip_addr = "fe80::1%eth0".into(), None),
            ("A", |instance| instance.port.enabled = false, None),
            ("A", |instance| instance.ip_addr = "192.0.2.1".into(), None),
            ("A", |instance| instance.ip_addr = "012.0.0.1".into(), None),
            (
                "A",
                |instance| (instance.ip_addr, instance.host_name) = ("orders".into(), "10.0.0.1".into()),
                None,
            ),
            ("A", |instance| instance.status = Status::Starting, None),
            ("A", |instance| instance.metadata = Metadata::from_pairs([("min-instances", "0")]), None),
            (
                "A-LANE-DEV",
                |instance| instance.metadata = Metadata::from_pairs([("lane", "dev"), ("lane-of", "A")]),
                None,
            ),
        ];
        for (number, (app, edit, expected)) in cases.into_iter().enumerate() {
            let mut registry = Registry::default();
            register(&mut registry, app, edit);
            assert_eq!(due(&mut private_targets(), &registry).pop().as_deref(), expected, "case {number}");
        }
    }

    #[test]
    fn port_counts_as_accepting_until_probes_show_otherwise() {
        use ProbeResult::{Accepted, LocalError, Refused, TimedOut};
        for (results, expected) in [
            (&[][..], PortStatus::Accepting),
            (&[TimedOut], PortStatus::Unknown),
            (&[Accepted, Refused], PortStatus::Unknown),
            (&[Refused, Accepted, TimedOut, TimedOut], PortStatus::Accepting),
            (&[Accepted, TimedOut, TimedOut, TimedOut], PortStatus::Unresponsive),
            (&[Accepted, LocalError, LocalError, LocalError], PortStatus::Accepting),
        ] {
            let mut registry = Registry::default();
            let mut targets = private_targets();
            let key = key_of("A", "a");
            register(&mut registry, "A", |_| {});
            due(&mut targets, &registry);
            for result in results {
                targets.record(&key, "10.0.0.1:8080".parse().unwrap(), *result);
            }
            assert_eq!(targets.port(&key, LogTime(1)), expected, "{results:?}");
        }
    }

    #[test]
    fn renewal_voids_evidence_and_another_claim_to_the_address() {
        let mut registry = Registry::default();
        let mut targets = private_targets();
        let key = key_of("A", "a");
        register(&mut registry, "A", |_| {});
        register(&mut registry, "B", |_| {});
        due(&mut targets, &registry);
        assert_eq!(targets.port(&key, LogTime(1)), PortStatus::Unknown);
        assert_eq!(targets.port(&key_of("B", "a"), LogTime(2)), PortStatus::Accepting);

        targets.set_evidence(&key.app, [(key.id.clone(), (ProbeEvidence::TimedOut, LogTime(1)))].into());
        assert_eq!(targets.port(&key, LogTime(1)), PortStatus::Failed(ProbeEvidence::TimedOut));
        assert_eq!(targets.port(&key, LogTime(3)), PortStatus::Accepting);

        register(&mut registry, "B", |instance| instance.port.number = 8081);
        due(&mut targets, &registry);
        targets.remove_missing_applications(&View::default());
        assert_eq!(targets.claims, BTreeSet::new());
    }

    #[tokio::test(start_paused = true)]
    async fn first_attempts_precede_retries() {
        let mut registry = Registry::default();
        let mut targets = private_targets();
        for app in ["A", "B", "C"] {
            register(&mut registry, app, |_| {});
        }
        assert_eq!(due(&mut targets, &registry).len(), 3);
        targets.record(&key_of("A", "a"), "10.0.0.1:8080".parse().unwrap(), ProbeResult::TimedOut);
        advance(Duration::from_millis(MIN_RETRY_DELAY_MS)).await;
        for (limit, expected) in [(1, "B"), (2, "BC"), (3, "BCA")] {
            let due = targets.due_for_baseline(limit);
            assert_eq!(due.iter().map(|(key, _)| key.app.as_str()).collect::<String>(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn baseline_is_retried_slowly_and_ends_when_the_address_changes() {
        let mut registry = Registry::default();
        let mut targets = private_targets();
        let key = key_of("A", "a");
        let address = "10.0.0.1:8080".parse().unwrap();
        register(&mut registry, "A", |_| {});
        for delay_secs in [2, 4, 8, 16, 32, 64, 128, 256, 300, 300] {
            assert_eq!(due(&mut targets, &registry).len(), 1);
            targets.record(&key, address, ProbeResult::Refused);
            advance(Duration::from_secs(delay_secs - 1)).await;
            assert_eq!(due(&mut targets, &registry).len(), 0);
            advance(Duration::from_secs(1)).await;
        }
        assert!(!targets.get(&key.app, &key.id).unwrap().has_baseline);

        targets.record(&key, address, ProbeResult::Accepted);
        register(&mut registry, "A", |instance| instance.host_name = "renamed".into());
        assert_eq!(due(&mut targets, &registry).len(), 0);
        let target = targets.get(&key.app, &key.id).unwrap();
        assert_eq!((target.is_late(33_000), target.is_late(33_001)), (false, true));

        register(&mut registry, "A", |instance| instance.port.number = 8081);
        assert_eq!(due(&mut targets, &registry), ["10.0.0.1:8081"]);
        targets.record(&key, address, ProbeResult::Accepted);
        assert_eq!(targets.coverage(), ProbeCoverage { not_attempted: 1, ..ProbeCoverage::default() });
    }
}
