//! Probes the suspects of one application, and marks those against which it finds evidence. Only the leader does this.
//!
//! It works in rounds. Once a suspect has failed, each round first probes the application's other instances, the
//! **witnesses**, and only then the suspects. If no witness accepts, the failures so far are discarded, so that
//! a partition that heals host by host marks nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use rs_registry_core::registry::{
    AppName, InstanceId, InstanceKey, MarkUpdate, ProbeMark, ProbeResult, ProbeStreak, Registry, Silence,
    Status, WitnessCount,
};
use rs_registry_support::runtime::{self, lock};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::connector::PacedConnector;
use super::targets::Target;
use super::{Prober, SCAN_INTERVAL};

const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// An instance that accepts this many probes without sending a heartbeat is probed less often.
const MAX_FREQUENT_ACCEPTS: u32 = 20;
const SLOW_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The witnesses of a larger application are a sample.
const MAX_WITNESSES: usize = 32;
/// Witnesses that accepted longer ago than this say nothing about the network now.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// A heartbeat is late, or a probe has timed out after a closed connection. This lasts until the next heartbeat.
    Silence,
    /// A port has refused a probe. One round decides, and it must not wait for the timeouts of a large outage.
    Refusal,
}

/// The connections and the waiting suspects of one kind of investigation.
pub(super) struct InvestigationQueue {
    suspicion: Suspicion,
    connector: PacedConnector,
    permits: Semaphore,
    referred: Mutex<BTreeMap<AppName, BTreeMap<InstanceId, Suspect>>>,
    has_referrals: Notify,
}

pub(super) struct Suspect {
    renew_seq: u64,
    /// The connection of that renewal has closed.
    is_disconnected: bool,
    streak: ProbeStreak,
    accepts: u32,
    next_probe: Instant,
}

/// A suspect or a possible witness, as of the start of a round.
struct Candidate {
    key: InstanceKey,
    target: Target,
    renew_seq: u64,
    silent_ms: u64,
    mark: Option<ProbeMark>,
    /// False if an operator has set its status.
    is_markable: bool,
}

struct Investigation<'p> {
    prober: &'p Prober,
    queue: &'p InvestigationQueue,
    app: AppName,
    suspects: BTreeMap<InstanceId, Suspect>,
    /// Whether no witness accepted when they were last probed.
    is_cut_off: bool,
}

impl InvestigationQueue {
    pub(super) fn new(suspicion: Suspicion, connector: PacedConnector) -> Self {
        let permits = Semaphore::new(connector.connections);
        Self { suspicion, connector, permits, referred: Mutex::default(), has_referrals: Notify::new() }
    }

    pub(super) fn refer(&self, key: InstanceKey, suspect: Suspect) {
        let mut referred = lock(&self.referred);
        let suspects = referred.entry(key.app).or_default();
        if suspect.is_disconnected || !suspects.contains_key(&key.id) {
            suspects.insert(key.id, suspect);
        }
        if self.suspicion == Suspicion::Refusal {
            self.has_referrals.notify_one();
        }
    }

    /// Investigates each application that has suspects. Must run while this node is the leader; runs until dropped.
    pub(super) async fn run(&self, prober: &Prober) {
        let mut investigations = FuturesUnordered::new();
        let mut under_investigation = BTreeSet::new();
        let mut scans = runtime::interval(SCAN_INTERVAL);
        loop {
            tokio::select! {
                biased;
                Some(app) = investigations.next() => {
                    under_investigation.remove(&app);
                    continue;
                }
                () = self.has_referrals.notified() => {}
                _ = scans.tick() => {}
            }
            if !prober.can_judge() {
                // The failures would be stale by the time that their witnesses are probed.
                lock(&self.referred).clear();
                continue;
            }
            for app in self.applications_with_suspects(prober, &under_investigation) {
                under_investigation.insert(app.clone());
                let suspects = BTreeMap::new();
                investigations
                    .push(Investigation { prober, queue: self, app, suspects, is_cut_off: false }.run());
            }
        }
    }

    fn applications_with_suspects(&self, prober: &Prober, except: &BTreeSet<AppName>) -> BTreeSet<AppName> {
        inject!(IgnoresSuspects if self.suspicion == Suspicion::Silence => return BTreeSet::new());
        let mut applications: BTreeSet<_> =
            lock(&self.referred).keys().filter(|app| !except.contains(*app)).cloned().collect();
        if self.suspicion == Suspicion::Silence {
            let view = prober.machine.view();
            let time = prober.machine.with_registry(|registry| prober.time(registry));
            let targets = lock(&prober.targets);
            for app in view.applications().filter(|app| !except.contains(app.name())) {
                if targets.has_late_heartbeats(app, |renewed_ms| time.silent_ms(renewed_ms)) {
                    applications.insert(app.name().clone());
                }
            }
        }
        applications
    }

    /// The concurrent connections of one round.
    fn round_connections(&self, suspects: usize) -> usize {
        // Witnesses that time out must not delay the mark of a crash.
        let min = match self.suspicion {
            Suspicion::Silence => MAX_WITNESSES / 8,
            Suspicion::Refusal => MAX_WITNESSES / 2,
        };
        suspects.min(self.connector.connections / 4).max(min)
    }
}

impl Investigation<'_> {
    /// Returns the application once it has no suspect, or clients may be unable to renew.
    async fn run(mut self) -> AppName {
        while self.prober.can_judge() {
            self.update_suspects();
            let Some(next_probe) = self.suspects.values().map(|suspect| suspect.next_probe).min() else {
                break;
            };
            if next_probe > Instant::now() {
                sleep_until(next_probe.min(Instant::now() + SCAN_INTERVAL)).await;
                continue;
            }
            let connections = self.queue.round_connections(self.suspects.len());
            let permits = self.queue.permits.acquire_many(connections as u32).await;
            let updates = self.run_round(connections).await;
            drop(permits);
            self.prober.set_marks(updates).await;
            if self.queue.suspicion == Suspicion::Silence && self.is_cut_off {
                sleep(PROBE_INTERVAL).await;
            }
        }
        self.app
    }

    /// Returns the instances that may be probed, the most recently renewed first, and [`WitnessCount::total`].
    fn update_suspects(&mut self) -> (Vec<Candidate>, usize) {
        let mut previous = std::mem::take(&mut self.suspects);
        let referred = lock(&self.queue.referred).remove(&self.app);
        for (id, suspect) in referred.unwrap_or_default() {
            if previous
                .get(&id)
                .is_none_or(|known| known.renew_seq < suspect.renew_seq || !known.is_disconnected)
            {
                previous.insert(id, suspect);
            }
        }
        let (mut candidates, total) = self.prober.machine.with_registry(|registry| self.candidates(registry));
        candidates.sort_by_key(|candidate| candidate.silent_ms);
        for candidate in candidates.iter().filter(|candidate| candidate.is_markable) {
            let known = previous.remove(&candidate.key.id);
            let suspect = match self.queue.suspicion {
                Suspicion::Refusal => known,
                Suspicion::Silence => {
                    let known = known.filter(|known| known.renew_seq == candidate.renew_seq);
                    let is_late = candidate.target.is_late(candidate.silent_ms);
                    match known {
                        Some(known) if is_late || known.is_disconnected => Some(known),
                        _ => is_late.then(|| Suspect::new(candidate.renew_seq)),
                    }
                }
            };
            self.suspects.extend(suspect.map(|suspect| (candidate.key.id.clone(), suspect)));
        }
        (candidates, total)
    }

    fn candidates(&self, registry: &Registry) -> (Vec<Candidate>, usize) {
        let time = self.prober.time(registry);
        let total = self.prober.application_size(registry, &self.app, time);
        let targets = lock(&self.prober.targets);
        let mut candidates = Vec::new();
        for (id, registration) in registry.instances_of(&self.app) {
            let lease = &registration.lease;
            let has_crashed = lease.mark.is_some_and(ProbeMark::is_crash);
            if registration.status != Status::Up || has_crashed || !lease.owner.is_client() {
                continue;
            }
            let Some(target) = targets.get(&self.app, id) else { continue };
            if target.has_baseline && targets.is_current(&target, &self.app, registration) {
                candidates.push(Candidate {
                    key: InstanceKey::new(self.app.clone(), id.clone()),
                    target,
                    renew_seq: lease.renew_seq,
                    silent_ms: time.silent_ms(lease.renewed_ms),
                    mark: lease.mark.filter(|mark| mark.hides()),
                    is_markable: registration.is_markable(),
                });
            }
        }
        (candidates, total)
    }

    async fn run_round(&mut self, connections: usize) -> Vec<MarkUpdate> {
        // The wait for the connections may have been long.
        let (candidates, total) = self.update_suspects();
        let now = Instant::now();
        let mut due: Vec<(&Candidate, Instant)> = Vec::new();
        let mut needs_witnesses = self.is_cut_off;
        let mut needs_half = false;
        for candidate in &candidates {
            if let Some(suspect) = self.suspects.get(&candidate.key.id)
                && suspect.next_probe <= now
            {
                due.push((candidate, suspect.next_probe));
                needs_witnesses |= suspect.streak.failures() > 0;
                needs_half |=
                    !(suspect.streak.is_refusing() && candidate.target.is_late(candidate.silent_ms));
            }
        }
        due.sort_by_key(|(_, next_probe)| *next_probe);
        let due: Vec<&Candidate> =
            due.into_iter().map(|(candidate, _)| candidate).take(connections).collect();

        let mut witnesses = None;
        if needs_witnesses {
            let count = self.count_witnesses(&candidates, total, needs_half, connections).await;
            let count = injected!(mutate_witnesses(count));
            self.is_cut_off = count.accepted == 0;
            if self.is_cut_off && self.queue.suspicion == Suspicion::Silence {
                tracing::debug!(app = %self.app, total, "no instance accepts probes");
                self.suspects.values_mut().for_each(|suspect| *suspect = Suspect::new(suspect.renew_seq));
                return Vec::new();
            }
            witnesses = Some(count);
        }

        let started_at = Instant::now();
        let results = join_all(due.iter().map(|candidate| self.probe(candidate))).await;
        let mut updates = Vec::new();
        for (candidate, result) in due.into_iter().zip(results) {
            let Some(mut suspect) = self.suspects.remove(&candidate.key.id) else { continue };
            suspect.record(result, started_at, witnesses);
            let mark = suspect.streak.mark(injected!(mutate_silence(self.silence(candidate, &suspect))));
            let is_final = self.queue.suspicion == Suspicion::Refusal;
            let is_change = match (candidate.mark, mark) {
                (Some(ProbeMark::NotServing), None) => is_final,
                (_, None) | (Some(_), Some(ProbeMark::NotServing)) => false,
                (_, Some(_)) => true,
            };
            if is_change {
                updates.push(MarkUpdate { key: candidate.key.clone(), renew_seq: candidate.renew_seq, mark });
            }
            if !is_final {
                self.suspects.insert(candidate.key.id.clone(), suspect);
            }
        }
        updates
    }

    fn silence(&self, candidate: &Candidate, suspect: &Suspect) -> Silence {
        if candidate.target.is_late(candidate.silent_ms) {
            let has_expired = self.prober.lessor.is_expired_and_unpreserved(&candidate.key);
            return if has_expired { Silence::Expired } else { Silence::Late };
        }
        let is_disconnected = suspect.is_disconnected && suspect.renew_seq == candidate.renew_seq;
        if is_disconnected { Silence::Disconnected } else { Silence::OnTime }
    }

    /// Stops at the first witness, or with `needs_half`, once it is also certain whether half accept.
    async fn count_witnesses(
        &self,
        candidates: &[Candidate],
        total: usize,
        needs_half: bool,
        connections: usize,
    ) -> WitnessCount {
        let may_accept = |candidate: &&Candidate| {
            let suspect = self.suspects.get(&candidate.key.id);
            candidate.mark.is_none() && suspect.is_none_or(|suspect| suspect.streak.failures() == 0)
        };
        let witnesses: Vec<&Candidate> = candidates.iter().filter(may_accept).collect();
        // Each probe stands for a stratum of instances that were renewed at about the same time.
        let stratum_size = witnesses.len().div_ceil(MAX_WITNESSES).max(1);
        let mut probes = Vec::new();
        for stratum in witnesses.chunks(stratum_size) {
            probes.push(async move { (self.probe(stratum[0]).await, stratum.len()) });
        }
        let mut remaining = witnesses.len();
        let mut results = stream::iter(probes).buffer_unordered(connections);
        let mut count = WitnessCount { accepted: 0, total };
        let counting = async {
            while let Some((result, instances)) = results.next().await {
                remaining -= instances;
                if result == ProbeResult::Accepted {
                    count.accepted += instances;
                }
                let best_case = WitnessCount { accepted: count.accepted + remaining, total };
                let is_undecided = needs_half && !count.is_half() && best_case.is_half();
                if count.accepted > 0 && !is_undecided {
                    break;
                }
            }
        };
        // After a timeout, the count is too low.
        timeout(WITNESS_TIMEOUT, counting).await.ok();
        count
    }

    async fn probe(&self, candidate: &Candidate) -> ProbeResult {
        self.prober.probe(&self.queue.connector, &candidate.key, candidate.target).await
    }
}

impl Suspect {
    fn new(renew_seq: u64) -> Self {
        Self {
            renew_seq,
            is_disconnected: false,
            streak: ProbeStreak::default(),
            accepts: 0,
            next_probe: Instant::now(),
        }
    }

    pub(super) fn after_failure(renew_seq: u64, result: ProbeResult, started_at: Instant) -> Self {
        let mut suspect = Self::new(renew_seq);
        suspect.record(result, started_at, None);
        suspect
    }

    pub(super) fn disconnected(self) -> Self {
        Self { is_disconnected: true, ..self }
    }

    fn record(&mut self, result: ProbeResult, started_at: Instant, witnesses: Option<WitnessCount>) {
        self.streak.record(result, witnesses);
        self.accepts += u32::from(result == ProbeResult::Accepted);
        // Otherwise, only a late heartbeat is a reason to continue.
        self.is_disconnected &= result != ProbeResult::Accepted;
        let delay = match result {
            // Only the witnesses are missing.
            ProbeResult::Refused if witnesses.is_none() => Duration::ZERO,
            ProbeResult::Accepted if self.accepts > MAX_FREQUENT_ACCEPTS => SLOW_PROBE_INTERVAL,
            _ => PROBE_INTERVAL,
        };
        self.next_probe = started_at + delay;
    }
}
