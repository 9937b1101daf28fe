//! The instances that this node may probe, and what its probes have found.
//!
//! An accepted probe is a **baseline**, which shows that a failure is a change: without one, the instance may have
//! registered the wrong port, or a firewall may be in the way. It ends when the instance's address changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};

use rs_registry_api::cluster::ProbeCoverage;
use rs_registry_core::registry::{
    AppName, InstanceId, InstanceKey, LogTime, PortStatus, ProbeAddress, ProbeMark, ProbeResult,
    ProbeResults, Registration, Status, TIMED_OUT_AFTER_FAILURES,
};
use rs_registry_core::view::{AppView, InstanceView, View};
use rs_registry_support::runtime::{lock, millis};
use tokio::time::Instant;

use super::baseline_file;
use crate::config::{CommaList, ProbeNetwork, is_probeable};

const MIN_RETRY_DELAY_MS: u64 = 2000;
const MAX_RETRY_DELAY_MS: u64 = 300_000;
/// With their delays, these take a minute.
const MIN_ATTEMPTS_FOR_WARNING: u8 = 6;
const MARK_CHECK_INTERVAL_MS: u64 = 1500;
/// A port that refuses without being marked is probed again this soon, because it may have witnesses by then.
const REFUSAL_RETRY_DELAY_MS: u64 = 5000;
/// Scans start once a second, and a probe that is almost due must not wait for the next one.
const SCAN_TOLERANCE_MS: u64 = 500;

/// An address and port, and when an instance registered them.
type AddressClaim = (IpAddr, u16, i64);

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
    interval_ms: u64,
    suspect_after_ms: u64,
    is_marked: bool,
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

    fn regular_probe_due_ms(&self) -> u64 {
        let delay_ms = match self.last_result {
            None if self.attempts == 0 => 0,
            Some(ProbeResult::Refused) => self.interval_ms.min(REFUSAL_RETRY_DELAY_MS),
            _ => self.interval_ms,
        };
        self.attempted_ms.saturating_add(delay_ms).saturating_sub(SCAN_TOLERANCE_MS)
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

    fn status(&self) -> PortStatus {
        if !self.has_baseline || self.last_result == Some(ProbeResult::Refused) {
            return PortStatus::Unknown;
        }
        if u32::from(self.attempts) < TIMED_OUT_AFTER_FAILURES {
            PortStatus::Accepting
        } else {
            PortStatus::Unresponsive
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
    /// Those that are no targets too.
    marked: Vec<(InstanceId, ProbeMark)>,
    /// How many instances were direct. That changes without a new view.
    direct: usize,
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
    is_cluster_local: bool,
    /// Those of the previous process, until this one has caught up with the cluster.
    pub stored_baselines: Option<Arc<BTreeSet<u64>>>,
    pub has_unstored_baselines: bool,
    created_at: Instant,
}

#[derive(Debug)]
pub(crate) struct SharedTargets(pub(super) Arc<Mutex<Targets>>);

impl ProbeResults for SharedTargets {
    fn port(&self, key: &InstanceKey, renewed: LogTime) -> PortStatus {
        lock(&self.0).port(key, renewed)
    }
}

impl SharedTargets {
    /// The instances that have failed every probe for a minute, while others of their application have accepted one.
    pub(crate) fn unreached(&self) -> Vec<(InstanceKey, SocketAddr)> {
        let targets = lock(&self.0);
        let mut unreached = Vec::new();
        let partly_reached =
            targets.applications.iter().filter(|(_, app)| (1..app.targets.len()).contains(&app.baselines));
        for (name, app) in partly_reached {
            for (id, target) in &app.targets {
                let has_failed =
                    matches!(target.last_result, Some(ProbeResult::Refused | ProbeResult::TimedOut));
                if !target.has_baseline && has_failed && target.attempts >= MIN_ATTEMPTS_FOR_WARNING {
                    unreached.push((InstanceKey::new(name.clone(), id.clone()), target.address()));
                }
            }
        }
        unreached
    }
}

impl Targets {
    pub(super) fn new(networks: CommaList<ProbeNetwork>, stored_baselines: BTreeSet<u64>) -> Self {
        Self {
            networks,
            applications: BTreeMap::new(),
            claims: BTreeSet::new(),
            is_cluster_local: false,
            stored_baselines: (!stored_baselines.is_empty()).then(|| stored_baselines.into()),
            has_unstored_baselines: false,
            created_at: Instant::now(),
        }
    }

    fn elapsed_ms(&self) -> u64 {
        millis(self.created_at.elapsed())
    }

    fn port(&self, key: &InstanceKey, renewed: LogTime) -> PortStatus {
        match self.get(&key.app, &key.id) {
            Some(target) if !self.is_address_reused(&target, renewed) => target.status(),
            _ => PortStatus::Unknown,
        }
    }

    /// Whether another instance has registered the target's address since its last renewal.
    pub(super) fn is_address_reused(&self, target: &Target, renewed: LogTime) -> bool {
        let Target { declared: ProbeAddress { ip_addr, .. }, port, .. } = *target;
        self.claims.range((ip_addr, port, renewed.0 + 1)..=(ip_addr, port, i64::MAX)).next().is_some()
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
        self.permitted_address(app, registration, registration.lease.is_direct)
    }

    fn permitted_address(
        &self,
        app: &AppName,
        registration: &Registration,
        is_direct: bool,
    ) -> Result<ProbeAddress, Exclusion> {
        // A mark returns with the status, so it must be checked meanwhile.
        if registration.status != Status::Up && registration.lease.mark.is_none() {
            return Err(Exclusion::NotUp);
        }
        // The removals of jobs are not recorded, so the witnesses could not account for them.
        if !registration.is_monitored(app) {
            return Err(Exclusion::Job);
        }
        // This check is repeated whenever the application changes, so it comes before the ports are decoded.
        let ip_addr = registration.instance.probe_ip().ok_or(Exclusion::NoAddress)?;
        if !self.permits(ip_addr, is_direct) {
            return Err(Exclusion::OutsideNetworks);
        }
        registration.instance.probe_address().ok_or(Exclusion::NoAddress)
    }

    /// The only check of whether an address may be probed.
    fn permits(&self, address: IpAddr, is_direct: bool) -> bool {
        (is_direct && self.permits_direct(address)) || self.networks.permits(address)
    }

    /// Whether an address may be probed if an instance's heartbeats come from it.
    pub(super) fn permits_direct(&self, address: IpAddr) -> bool {
        let is_same_everywhere = self.is_cluster_local || !address.is_loopback();
        is_same_everywhere && is_probeable(address)
    }

    /// Whether the target still matches its instance's entry in the registry.
    pub(super) fn is_current(&self, target: &Target, app: &AppName, registration: &Registration) -> bool {
        if target.version_ms == registration.last_updated_ms {
            return self.permits(target.declared.ip_addr, registration.lease.is_direct);
        }
        self.address_of(app, registration) == Ok(target.declared)
    }

    /// Makes the next refresh examine the application's instances.
    pub(super) fn invalidate(&mut self, app: &AppName) {
        if let Some(app) = self.applications.get_mut(app) {
            app.version = Weak::new();
        }
    }

    pub(super) fn set_cluster_local(&mut self, is_cluster_local: bool) {
        if std::mem::replace(&mut self.is_cluster_local, is_cluster_local) != is_cluster_local {
            self.applications.values_mut().for_each(|app| app.version = Weak::new());
        }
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
        let count_direct = || app.instances().filter(|(_, instance)| instance.is_direct()).count();
        let is_unchanged = known.is_some_and(|known| {
            known.version.as_ptr() == Arc::as_ptr(app)
                && (known.excluded.outside_networks == 0 || known.direct == count_direct())
        });
        if app.lane().is_some() || is_unchanged {
            return false;
        }
        let direct = count_direct();
        let mut marked = Vec::new();
        let mut targets = Vec::with_capacity(app.instance_count());
        let mut excluded = ProbeCoverage::default();
        for (id, instance) in app.instances() {
            let previous = known.and_then(|known| known.get(id));
            let mark = instance.registration().lease.mark.filter(|mark| !mark.is_from_health_check());
            marked.extend(mark.map(|mark| (id.clone(), mark)));
            match self.target_of(app.name(), id, instance, previous) {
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
            marked,
            direct,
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
        id: &InstanceId,
        instance: &InstanceView,
        previous: Option<&Target>,
    ) -> Result<Target, Exclusion> {
        let registration = instance.registration();
        let version_ms = registration.last_updated_ms;
        let is_marked = registration.lease.mark.is_some_and(ProbeMark::hides);
        // A view's registration does not reflect this.
        let is_direct = instance.is_direct();
        if let Some(previous) = previous
            && previous.version_ms == version_ms
            && registration.status == Status::Up
            && self.permits(previous.declared.ip_addr, is_direct)
        {
            return Ok(Target { is_marked, ..*previous });
        }
        let declared = self.permitted_address(app, registration, is_direct)?;
        let terms = registration.lease_terms();
        let interval_ms = terms.interval_ms;
        let suspect_after_ms = terms.suspect_after_ms();
        let registered_ms = registration.lease.registered_ms;
        if let Some(previous) = previous.filter(|previous| previous.declared == declared) {
            return Ok(Target {
                version_ms,
                registered_ms,
                interval_ms,
                suspect_after_ms,
                is_marked,
                ..*previous
            });
        }
        let reached_port = self.stored_baselines.as_ref().and_then(|stored| {
            let is_stored = |port: &u16| {
                stored.contains(&baseline_file::hash(app, id, SocketAddr::new(declared.ip_addr, *port)))
            };
            declared.ports.into_iter().find(is_stored)
        });
        Ok(Target {
            declared,
            port: reached_port.unwrap_or(declared.ports[0]),
            has_baseline: reached_port.is_some(),
            attempts: 0,
            attempted_ms: 0,
            last_result: None,
            version_ms,
            registered_ms,
            interval_ms,
            suspect_after_ms,
            is_marked,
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

    /// Up to `limit` covered instances without a mark, those that have waited longest first.
    pub(super) fn due_for_regular_probe(&self, limit: usize) -> Vec<(InstanceKey, Target)> {
        let now_ms = self.elapsed_ms();
        let mut due = Vec::new();
        for (name, app) in self.applications.iter().filter(|(_, app)| app.baselines > 0) {
            for (id, target) in &app.targets {
                if target.has_baseline && !target.is_marked && target.regular_probe_due_ms() <= now_ms {
                    due.push((name, id, target));
                }
            }
        }
        if due.len() > limit {
            due.select_nth_unstable_by_key(limit, |(.., target)| target.regular_probe_due_ms());
            due.truncate(limit);
        }
        due.into_iter()
            .map(|(app, id, target)| (InstanceKey::new(app.clone(), id.clone()), *target))
            .collect()
    }

    /// Up to `limit` marked instances. Those that still renew go first, because only a probe can clear their marks.
    pub(super) fn due_for_mark_check(&self, limit: usize) -> Vec<(InstanceKey, Option<Target>)> {
        let now_ms = self.elapsed_ms();
        let mut due = Vec::new();
        for (name, app) in &self.applications {
            for (id, mark) in &app.marked {
                let target = app.get(id);
                let attempted_ms = target.map(|target| target.attempted_ms);
                if attempted_ms.is_none_or(|attempted_ms| attempted_ms + MARK_CHECK_INTERVAL_MS <= now_ms) {
                    due.push(((mark.is_crash(), attempted_ms), name, id, target));
                }
            }
        }
        due.sort_by_key(|(rank, ..)| *rank);
        due.truncate(limit);
        due.into_iter()
            .map(|(_, app, id, target)| (InstanceKey::new(app.clone(), id.clone()), target.copied()))
            .collect()
    }

    /// All baselines, if one is new. The stored ones must not be overwritten while instances may still claim them.
    pub(super) fn take_unstored_baselines(&mut self) -> Option<Vec<(InstanceKey, SocketAddr)>> {
        if self.stored_baselines.is_some() || !std::mem::take(&mut self.has_unstored_baselines) {
            return None;
        }
        let mut baselines = Vec::new();
        for (name, app) in &self.applications {
            for (id, target) in app.targets.iter().filter(|(_, target)| target.has_baseline) {
                baselines.push((InstanceKey::new(name.clone(), id.clone()), target.address()));
            }
        }
        Some(baselines)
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
            if !target.has_baseline && result == ProbeResult::Accepted {
                app.baselines += 1;
                self.has_unstored_baselines = true;
            }
            target.record(Some(result), now_ms);
        }
    }

    /// Skips a probe.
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
                && !instance.registration().lease.mark.is_some_and(ProbeMark::is_crash)
                && known.get(id).is_some_and(|target| target.has_baseline && target.is_late(silent_ms))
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
mod tests;
