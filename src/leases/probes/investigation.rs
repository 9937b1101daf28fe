//! Probes the suspects of one application. It ends the leases for which it finds conclusive evidence, and the leader
//! passes other evidence to its lessor.
//!
//! It works in rounds. Once a suspect has failed, each round first probes the application's other instances, the
//! **witnesses**, and only then the suspects. If no witness accepts, the failures so far are discarded, so that
//! a partition that heals host by host removes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    AppName, Author, CommandOutcome, InstanceId, InstanceKey, LogTime, ProbeEvidence, ProbeResult,
    ProbeStreak, Registry, Status, WitnessCount,
};
use rs_registry_support::runtime::lock;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Prober;
use super::closed_connections::LastRenewals;
use super::targets::{ApplicationEvidence, Target};
use crate::propose::Submission;

const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// A paused process accepts connections only until its backlog is full, which is 100 in Tomcat. After this many, it is
/// therefore probed less often.
const MAX_FREQUENT_ACCEPTS: u32 = 20;
const SLOW_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The concurrent connections of one round.
const MIN_ROUND_CONNECTIONS: usize = 2;
const MAX_ROUND_CONNECTIONS: usize = 64;
/// Witnesses that accepted longer ago than this say nothing about the network now.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon a new suspect is noticed while the others are waiting.
const MAX_IDLE: Duration = Duration::from_secs(1);

/// What makes an instance a suspect.
pub(super) enum Suspicion {
    LateHeartbeat,
    /// These instances are not late yet, so the suspicion lasts only while probes can end their leases.
    ClosedConnection(LastRenewals),
}

/// A suspect or a possible witness, as of the start of a round.
struct Candidate {
    key: InstanceKey,
    target: Target,
    renew_seq: u64,
    renewed: LogTime,
    silent_ms: u64,
    is_suspect: bool,
}

struct Suspect {
    /// Any renewal ends the suspicion.
    renew_seq: u64,
    renewed: LogTime,
    streak: ProbeStreak,
    accepts: u32,
    next_probe: Instant,
}

pub(super) struct Investigation<'p> {
    prober: &'p Prober,
    app: AppName,
    suspicion: Suspicion,
    suspects: BTreeMap<InstanceId, Suspect>,
    /// Whether no witness accepted when they were last probed.
    is_cut_off: bool,
}

impl<'p> Investigation<'p> {
    pub(super) fn new(prober: &'p Prober, app: AppName, suspicion: Suspicion) -> Self {
        Self { prober, app, suspicion, suspects: BTreeMap::new(), is_cut_off: false }
    }

    /// Returns the application once it has no suspect, or clients may be unable to renew.
    pub(super) async fn run(mut self) -> AppName {
        while self.prober.can_judge() {
            self.update_suspects();
            let Some(next_probe) = self.suspects.values().map(|suspect| suspect.next_probe).min() else {
                break;
            };
            if next_probe > Instant::now() {
                sleep_until(next_probe.min(Instant::now() + MAX_IDLE)).await;
                continue;
            }
            let connections = self.suspects.len().clamp(MIN_ROUND_CONNECTIONS, MAX_ROUND_CONNECTIONS);
            let permits = self.prober.connections.acquire_many(connections as u32).await;
            self.run_round(connections).await;
            drop(permits);
            self.publish_evidence();
            match self.suspicion {
                Suspicion::ClosedConnection(_) if self.is_cut_off => break,
                Suspicion::LateHeartbeat if self.is_cut_off => sleep(PROBE_INTERVAL).await,
                _ => {}
            }
        }
        self.app.clone()
    }

    fn publish_evidence(&self) {
        if matches!(self.suspicion, Suspicion::ClosedConnection(_)) {
            return;
        }
        let mut evidence = ApplicationEvidence::new();
        for (id, suspect) in &self.suspects {
            evidence
                .extend(suspect.streak.evidence().map(|evidence| (id.clone(), (evidence, suspect.renewed))));
        }
        lock(&self.prober.targets).set_evidence(&self.app, evidence);
    }

    /// Returns the instances that may be probed, the most recently renewed first, and [`WitnessCount::total`].
    fn update_suspects(&mut self) -> (Vec<Candidate>, usize) {
        // Timeouts take several rounds, which the next crash must not wait for.
        if let Suspicion::ClosedConnection(renewals) = &mut self.suspicion {
            let due = lock(&self.prober.closed_connections).take_due(|app| *app != self.app);
            renewals.extend(due.into_iter().map(|(key, renew_seq)| (key.id, renew_seq)));
        }
        let (mut candidates, total) = self.prober.machine.with_registry(|registry| self.candidates(registry));
        candidates.sort_by_key(|candidate| candidate.silent_ms);
        let mut previous = std::mem::take(&mut self.suspects);
        for Candidate { key, renew_seq, renewed, .. } in
            candidates.iter().filter(|candidate| candidate.is_suspect)
        {
            let known = previous.remove(&key.id).filter(|known| known.renew_seq == *renew_seq);
            let suspect = known.unwrap_or_else(|| Suspect {
                renew_seq: *renew_seq,
                renewed: *renewed,
                streak: ProbeStreak::default(),
                accepts: 0,
                next_probe: Instant::now(),
            });
            self.suspects.insert(key.id.clone(), suspect);
        }
        (candidates, total)
    }

    fn candidates(&self, registry: &Registry) -> (Vec<Candidate>, usize) {
        let time = self.prober.time(registry);
        let min_total = lock(&self.prober.sizes).min_total(&self.app);
        let targets = lock(&self.prober.targets);
        let mut candidates = Vec::new();
        for (id, registration) in registry.instances_of(&self.app) {
            if registration.status != Status::Up {
                continue;
            }
            let lease = &registration.lease;
            let Some(target) = targets.get(&self.app, id) else { continue };
            let silent_ms = time.silent_ms(lease.renewed_ms);
            let is_suspect = match &self.suspicion {
                Suspicion::LateHeartbeat => target.is_late(silent_ms),
                Suspicion::ClosedConnection(renewals) => {
                    target.has_baseline && renewals.get(id) == Some(&lease.renew_seq)
                }
            };
            // The targets follow the registry with a delay.
            let has_moved = is_suspect && targets.address_of(&self.app, registration) != Ok(target.declared);
            if (target.has_baseline || is_suspect) && lease.owner.is_client() && !has_moved {
                let key = InstanceKey::new(self.app.clone(), id.clone());
                candidates.push(Candidate {
                    key,
                    target,
                    renew_seq: lease.renew_seq,
                    renewed: LogTime(lease.renewed_ms),
                    silent_ms,
                    is_suspect,
                });
            }
        }
        (candidates, registry.expected_instances(&self.app, time.now_ms).max(min_total))
    }

    async fn run_round(&mut self, connections: usize) {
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
                needs_half |= candidate.target.has_baseline && !suspect.streak.is_refusing();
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
            if self.is_cut_off {
                tracing::debug!(app = %self.app, accepted = count.accepted, total, "too few instances accept probes");
                self.suspects.values_mut().for_each(|suspect| suspect.streak = ProbeStreak::default());
                return;
            }
            witnesses = Some(count);
        }

        let started_at = Instant::now();
        let results = join_all(due.iter().map(|candidate| self.probe(candidate))).await;
        let mut dead: BTreeMap<ProbeEvidence, Vec<&Candidate>> = BTreeMap::new();
        for (candidate, result) in due.into_iter().zip(results) {
            let may_be_conclusive = match result {
                ProbeResult::Refused => true,
                ProbeResult::TimedOut => !needs_half || witnesses.is_none_or(WitnessCount::is_half),
                ProbeResult::Accepted | ProbeResult::LocalError => false,
            };
            if let Suspicion::ClosedConnection(renewals) = &mut self.suspicion
                && !may_be_conclusive
            {
                renewals.remove(&candidate.key.id);
                continue;
            }
            let Some(suspect) = self.suspects.get_mut(&candidate.key.id) else { continue };
            suspect.record(result, started_at, witnesses);
            if candidate.target.has_baseline
                && let Some(evidence) = suspect.streak.conclusive_evidence()
            {
                dead.entry(evidence).or_default().push(candidate);
            }
        }
        for (evidence, candidates) in dead {
            self.end_leases(evidence, &candidates).await;
        }
    }

    /// Stops at the first witness, or with `needs_half`, once it is also certain whether half accept.
    async fn count_witnesses(
        &self,
        candidates: &[Candidate],
        total: usize,
        needs_half: bool,
        connections: usize,
    ) -> WitnessCount {
        let has_failed = |candidate: &Candidate| {
            self.suspects.get(&candidate.key.id).is_some_and(|suspect| suspect.streak.failures() > 0)
        };
        let mut probes = Vec::new();
        for candidate in
            candidates.iter().filter(|candidate| candidate.target.has_baseline && !has_failed(candidate))
        {
            probes.push(self.probe(candidate));
        }
        let mut remaining = probes.len();
        let mut results = stream::iter(probes).buffer_unordered(connections);
        let mut count = WitnessCount { accepted: 0, total };
        let counting = async {
            while let Some(result) = results.next().await {
                remaining -= 1;
                count.accepted += usize::from(result == ProbeResult::Accepted);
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
        self.prober.probe(&self.prober.suspicion_connector, &candidate.key, candidate.target).await
    }

    /// The expiry is conditional, so a renewal or registration since the start of the round wins.
    async fn end_leases(&self, evidence: ProbeEvidence, candidates: &[&Candidate]) {
        if !self.prober.can_judge() {
            return;
        }
        let leases =
            candidates.iter().map(|candidate| (candidate.key.clone(), candidate.renew_seq)).collect();
        let author = Author { reason: evidence.to_string().into(), ..Author::default() };
        let submission = Submission::Evidence(&[Command::Expire { leases }], &author);
        let outcomes = match self.prober.proposer.propose(submission).await {
            Ok(batch) => batch.outcomes,
            Err(error) => {
                tracing::warn!(%error, app = %self.app, "failed to end leases after probes; will retry");
                return;
            }
        };
        // The leader and the node of the heartbeat connection can both find the same dead instance.
        let [CommandOutcome::Expired(ended @ 1..)] = outcomes[..] else { return };
        self.prober.machine.metrics().probes.expirations.inc_by(ended.into());
        for Candidate { key, target, silent_ms, .. } in candidates {
            if self.prober.machine.with_registry(|registry| registry.get(key).is_none()) {
                tracing::info!(instance = %key, address = %target.address(), reason = %evidence, silent_ms, "probe ended a lease");
            }
        }
    }
}

/// Evidence that is no longer checked must not overrule a hold.
impl Drop for Investigation<'_> {
    fn drop(&mut self) {
        self.suspects.clear();
        self.publish_evidence();
    }
}

impl Suspect {
    fn record(&mut self, result: ProbeResult, started_at: Instant, witnesses: Option<WitnessCount>) {
        self.streak.record(result, witnesses);
        self.accepts += u32::from(result == ProbeResult::Accepted);
        let delay = match result {
            // Only the witnesses are missing.
            ProbeResult::Refused if witnesses.is_none() => Duration::ZERO,
            ProbeResult::Accepted if self.accepts > MAX_FREQUENT_ACCEPTS => SLOW_PROBE_INTERVAL,
            _ => PROBE_INTERVAL,
        };
        self.next_probe = started_at + delay;
    }
}
