//! Lease expiration, which runs on the leader.
//!
//! Only the leader tracks deadlines. It proposes the expiration of leases that are due, unless
//! a path fault or self-preservation holds them. The state machine makes the final decision, because a renewal may be
//! committed first.
//!
//! The lessor and the API both get a lease's facts from `LeaseFacts::new`, and an application's health from
//! `HealthCounter`. The lessor counts a lease of fewer than three intervals as unhealthy before it is overdue, so that
//! the first expiry of an application that is cut off already finds it below the floor.
//!
//! The lessor measures in `LeaseTime`, which is monotonic and local to the leader. Everything else uses `LogTime`, so
//! its deadlines are estimates. The two types do not convert. The `timeline` decides for both whether
//! clients were able to renew; other time never counts against a lease.

mod clock;
mod counts;
mod deadlines;
mod self_preservation;
#[cfg(test)]
mod tests;
mod token_need;
mod tracked_lease;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clock::{ExpiryPause, LeaseClock};
use deadlines::Deadlines;
use foldhash::HashSet;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    Change, ChangeCause, CommandOutcome, ExpiryPolicy, InstanceKey, Lease, LeaseProfile, LeaseTime,
    OverdueStats, PathFault, PreservationScope, ProbeResults, Registration, Registry,
    SelfPreservationSettings, Timestamp,
};
use rs_registry_support::runtime::{self, lock};
use self_preservation::{DeactivationReason, LessorDecisions, SelfPreservation};
pub use token_need::TokenNeed;
use tokio::time::Instant;
use tracked_lease::LeaseDiscovery;

use crate::leases::timeline::{RenewalBlocker, RenewalTimeline};
use crate::propose::{FLUSH_INTERVAL, Proposer, Submission};
use crate::state_machine::StateObserver;

/// How often the lease clock advances. Pulses that a starved process misses are not counted.
const PULSE_INTERVAL: Duration = Duration::from_millis(50);
/// A renewed lease starts this much later, because the next heartbeat may wait a flush interval longer than this one
/// did. After one timeout, Spring sends that heartbeat just as a lease of three intervals ends.
const RENEWAL_MARGIN_MS: u64 = FLUSH_INTERVAL.as_millis() as u64 * 3 / 2;
/// Leases taken over per batch. Log entries cannot be applied while a batch runs.
const TAKEOVER_BATCH_SIZE: usize = 2000;
/// The range of the interval between entries that only advance log time.
const MIN_IDLE_MS: u64 = 1000;
const MAX_IDLE_MS: u64 = 30_000;
/// Maximum leases listed in one log line. Thousands can expire together.
const MAX_LOGGED_LEASES: usize = 10;

/// Tracks lease deadlines while this node is the leader.
pub struct Lessor {
    state: Mutex<LessorState>,
}

struct LessorState {
    is_leader: bool,
    clock: LeaseClock,
    deadlines: Deadlines,
    self_preservation: SelfPreservation,
    expiry_pause: ExpiryPause,
    take_over: TakeoverProgress,
    /// Leases that were renewed before the takeover reached them. A renewal lacks the document, which determines
    /// the scope that a lease counts toward.
    renewed_early: HashSet<InstanceKey>,
    /// Log time of the last entry that was on disk at startup.
    startup_log_ms: Option<i64>,
    /// When this leader last advanced log time.
    last_write: Option<LeaseTime>,
}

/// A new leader's progress in assigning deadlines to the leases that it inherited.
#[derive(Debug, Default)]
enum TakeoverProgress {
    #[default]
    Done,
    NotStarted,
    /// All leases up to and including this key have a deadline.
    After(InstanceKey),
}

impl Lessor {
    /// Creates a lessor that checks for expired leases every `tick`.
    pub fn new(tick: Duration, policy: ExpiryPolicy, settings: SelfPreservationSettings) -> Self {
        let state = LessorState {
            is_leader: false,
            clock: LeaseClock::new(PULSE_INTERVAL, Instant::now()),
            deadlines: Deadlines::new(policy, tick, settings.window),
            self_preservation: SelfPreservation::new(settings),
            expiry_pause: ExpiryPause::default(),
            take_over: TakeoverProgress::Done,
            renewed_early: HashSet::default(),
            startup_log_ms: None,
            last_write: None,
        };
        Self { state: Mutex::new(state) }
    }

    /// Must be called before this node can become leader.
    pub fn set_startup_log_time(&self, last_entry_ms: i64) {
        self.state().startup_log_ms = Some(last_entry_ms);
    }

    pub fn set_probe_results(&self, probes: Arc<dyn ProbeResults>) {
        self.state().deadlines.probes = Some(probes);
    }

    /// Starts tracking deadlines. Every lease gets a full duration again when [`Self::take_over`] reaches it.
    /// The caller must ensure that no log entry is applied during the call.
    pub fn promote(&self, registry: &Registry) {
        let mut state = self.state();
        state.is_leader = true;
        state.reset(registry);
    }

    /// Takes over the next batch of inherited leases, and returns whether more may remain. Batching keeps a
    /// new leader responsive. The caller must ensure that no log entry is applied during the call.
    pub fn take_over(&self, registry: &Registry) -> bool {
        let mut state = self.state();
        state.is_leader && state.take_over(registry)
    }

    /// Stops tracking deadlines after this node loses leadership.
    pub fn demote(&self) {
        let mut state = self.state();
        state.is_leader = false;
        state.deadlines.clear();
        state.take_over = TakeoverProgress::Done;
        state.expiry_pause = ExpiryPause::default();
    }

    /// Holds the leases that these faults cover. They need not be replicated yet.
    pub fn set_path_faults(&self, faults: &[PathFault]) {
        let mut state = self.state();
        let now = state.clock.at_last_pulse();
        state.deadlines.set_path_faults(faults, now);
    }

    /// Whether a lease has become overdue or expiring since the last call.
    pub fn take_newly_overdue(&self) -> bool {
        self.state().deadlines.take_newly_overdue()
    }

    /// The needs of the overdue leases that were checked since the last call.
    pub fn take_token_needs(&self) -> Vec<TokenNeed> {
        self.state().deadlines.take_token_needs()
    }

    /// Whether only a fault or a port holds the lease. One witness then suffices to mark its instance.
    pub fn is_expired_and_unpreserved(&self, key: &InstanceKey) -> bool {
        let LessorState { clock, deadlines, self_preservation, take_over, .. } = &*self.state();
        let is_active = |scope: &PreservationScope| self_preservation.is_active(scope);
        matches!(take_over, TakeoverProgress::Done)
            && deadlines.is_expired_and_unpreserved(key, is_active, clock.at_last_pulse())
    }

    /// Advances the lease clock, or pauses it if `reason` may be keeping clients from renewing.
    fn pulse(&self, reason: Option<RenewalBlocker>) {
        let mut state = self.state();
        let now = Instant::now();
        state.clock.pulse(now, reason.is_none());
        let reason = reason.filter(|_| state.is_leader);
        state.expiry_pause.update(now, reason);
    }

    /// Decides which leases expire. Returns `None` unless this node is the leader and has finished the
    /// takeover, because the counts are incomplete until then.
    fn decide(&self) -> Option<LessorDecisions> {
        let LessorState { is_leader, clock, deadlines, self_preservation, take_over, .. } =
            &mut *self.state();
        let is_ready = *is_leader && matches!(take_over, TakeoverProgress::Done);
        is_ready.then(|| self_preservation.decide(deadlines, clock.at_last_pulse()))
    }

    /// Whether an entry must be written only to advance log time. A gap is measured from the last entry, so
    /// a log that is idle because all clients are cut off would make a brief restart look like a long stop.
    fn should_advance_log_time(&self) -> bool {
        let mut state = self.state();
        let now = state.clock.at_last_pulse();
        let max_idle_ms = state.deadlines.shortest_ms().map(|ms| (ms / 3).clamp(MIN_IDLE_MS, MAX_IDLE_MS));
        let is_due = state.is_leader
            && max_idle_ms.is_some_and(|max_ms| state.last_write.is_none_or(|at| now > at.plus_ms(max_ms)));
        if is_due {
            state.last_write = Some(now);
        }
        is_due
    }

    fn state(&self) -> MutexGuard<'_, LessorState> {
        lock(&self.state)
    }
}

impl StateObserver for Lessor {
    fn applied(&self, changes: &[Change]) {
        let mut state = self.state();
        if !state.is_leader {
            return;
        }
        let now = state.clock.now(Instant::now());
        if !changes.is_empty() {
            state.last_write = Some(now);
        }
        let started = now.plus_ms(RENEWAL_MARGIN_MS);
        for change in changes {
            match change {
                // Not every update renews the lease.
                Change::Put { key, registration, previous: Some(previous), .. }
                    if registration.lease.renew_seq == previous.lease.renew_seq =>
                {
                    state.deadlines.set_profile(key, LeaseProfile::of(&key.app, registration), now);
                }
                Change::Renewed { key, lease, cause }
                    if !matches!(cause, ChangeCause::Renewed(_))
                        && state.deadlines.is_current(key, lease) => {}
                Change::Put { key, registration, .. } => {
                    let (lease, profile) = (&registration.lease, LeaseProfile::of(&key.app, registration));
                    let discovery = state.discovery_of_write(lease);
                    state.deadlines.put(key, lease, profile, discovery, started);
                }
                Change::Renewed { key, lease, .. } => {
                    let discovery = state.discovery_of_write(lease);
                    if matches!(state.take_over, TakeoverProgress::Done) || state.deadlines.contains(key) {
                        state.deadlines.renew(key, lease, discovery, started);
                    } else if discovery == LeaseDiscovery::Renewed {
                        state.renewed_early.insert(key.clone());
                    }
                }
                Change::Removed { key, .. } => state.deadlines.remove(key),
                Change::SelfPreservation { scope, active } => {
                    state.self_preservation.set(scope, active.map(|active| active.stats));
                }
                Change::DeltaAdded { .. }
                | Change::DeltaDropped { .. }
                | Change::OperatorOverrideChanged { .. }
                | Change::StaleHeartbeat { .. }
                | Change::Liveness { .. }
                | Change::ChurnUpdated { .. }
                | Change::HealthRecord(_)
                | Change::Alert(_) => {}
            }
        }
    }

    fn replaced(&self, registry: &Registry) {
        let mut state = self.state();
        if state.is_leader {
            state.reset(registry);
        }
    }
}

impl LessorState {
    /// A restarted node may apply the tail of its log only after it has become leader. Those renewals do not
    /// show that a client can reach it.
    fn discovery_of_write(&self, lease: &Lease) -> LeaseDiscovery {
        let is_log_tail = matches!(self.take_over, TakeoverProgress::NotStarted)
            && self.startup_log_ms.is_some_and(|startup_ms| lease.renewed_ms <= startup_ms);
        if is_log_tail { LeaseDiscovery::Inherited } else { LeaseDiscovery::Renewed }
    }

    fn reset(&mut self, registry: &Registry) {
        self.deadlines.clear();
        self.deadlines.reserve(registry.instance_count());
        self.take_over = TakeoverProgress::NotStarted;
        self.renewed_early.clear();
        self.last_write = None;
        let active = registry.self_preservation();
        self.self_preservation.reset(active.map(|(scope, entry)| (scope.clone(), entry.stats)));
    }

    fn take_over(&mut self, registry: &Registry) -> bool {
        let last = match std::mem::take(&mut self.take_over) {
            TakeoverProgress::Done => None,
            TakeoverProgress::NotStarted => self.inherit(registry.registrations()),
            TakeoverProgress::After(key) => self.inherit(registry.registrations_after(&key)),
        };
        if let Some(last) = last {
            self.take_over = TakeoverProgress::After(last);
            return true;
        }
        self.renewed_early = HashSet::default();
        false
    }

    /// Assigns deadlines to the next batch of leases. Returns the last key if more may remain.
    fn inherit<'r>(
        &mut self,
        registrations: impl Iterator<Item = (InstanceKey, &'r Arc<Registration>)>,
    ) -> Option<InstanceKey> {
        let now = self.clock.now(Instant::now());
        let mut count = 0;
        for (key, registration) in registrations {
            let discovery = if self.deadlines.is_renewed(&key) || self.renewed_early.contains(&key) {
                LeaseDiscovery::Renewed
            } else {
                LeaseDiscovery::Inherited
            };
            let (lease, profile) = (&registration.lease, LeaseProfile::of(&key.app, registration));
            self.deadlines.put(&key, lease, profile, discovery, now);
            count += 1;
            if count == TAKEOVER_BATCH_SIZE {
                return Some(key);
            }
        }
        None
    }
}

/// Advances the lease clock as long as renewals can be committed: this node can reach a quorum, and its writes
/// complete promptly. Must run while this node is the leader; runs until dropped.
pub async fn run(lessor: &Lessor, timeline: &RenewalTimeline) {
    let mut pulses = runtime::interval(PULSE_INTERVAL);
    loop {
        pulses.tick().await;
        lessor.pulse(timeline.blocker());
    }
}

/// On every `tick`, completes any pending takeover ([`Lessor::take_over`]) and then proposes the lessor's
/// decisions batch by batch. Must run while this node is the leader; runs until dropped.
pub async fn expire(lessor: &Lessor, proposer: &Proposer, tick: Duration, take_over: impl Fn() -> bool) {
    let mut ticks = runtime::interval(tick);
    loop {
        ticks.tick().await;
        while take_over() {
            tokio::task::yield_now().await;
        }
        // Query the lessor for every batch, so that the loop stops as soon as leadership is lost.
        while let Some(decisions) = lessor.decide() {
            let started_at = Instant::now();
            let has_more = decisions.has_more;
            let committed = expire_due_leases(proposer, decisions).await;
            if !(has_more && committed) {
                break;
            }
            // Cap the duty cycle at 50% so that mass expiration cannot starve renewals.
            tokio::time::sleep(started_at.elapsed()).await;
        }
        // An empty expiry changes nothing but the time.
        if lessor.should_advance_log_time()
            && let Err(error) =
                proposer.propose(Submission::Leader(&[Command::Expire { leases: Vec::new() }])).await
        {
            tracing::debug!(%error, "log time was not advanced");
        }
    }
}

/// Proposes the decisions and returns whether all of them were committed.
async fn expire_due_leases(proposer: &Proposer, decisions: LessorDecisions) -> bool {
    let LessorDecisions { expire: expired, activate, update, deactivate, has_more: _ } = decisions;
    let mut committed = true;
    for (scope, stats) in activate {
        let OverdueStats { overdue: silent, leases } = stats;
        tracing::warn!(
            %scope, silent, leases,
            "self-preservation activated: too many expiring leases; expiration is suspended"
        );
        committed &= set_self_preservation(proposer, scope, Some(stats)).await;
    }
    for (scope, stats) in update {
        committed &= set_self_preservation(proposer, scope, Some(stats)).await;
    }
    for (scope, end_reason) in deactivate {
        let reason = match end_reason {
            DeactivationReason::BelowThreshold => "overdue leases are no longer above the threshold",
            DeactivationReason::Disabled => "disabled on the current leader",
        };
        tracing::warn!(%scope, reason, "self-preservation deactivated");
        committed &= set_self_preservation(proposer, scope, None).await;
    }
    committed & expire_batch(proposer, expired).await
}

async fn expire_batch(proposer: &Proposer, leases: Vec<(InstanceKey, u64)>) -> bool {
    if leases.is_empty() {
        return true;
    }
    let (due, instances) = (leases.len(), format_lease_list(&leases));
    match proposer.propose(Submission::Leader(&[Command::Expire { leases }])).await {
        Ok(batch) => {
            // Can be less than `due`: a lease that was renewed in the meantime does not expire.
            let ended = if let [CommandOutcome::Expired(ended)] = batch.outcomes[..] { ended } else { 0 };
            tracing::info!(due, ended, instances, "leases expired");
        }
        Err(error) => {
            tracing::warn!(%error, due, instances, "failed to expire leases; will retry");
            return false;
        }
    }
    true
}

/// Lists the first few leases by application and instance ID, followed by a count of the rest.
fn format_lease_list(leases: &[(InstanceKey, u64)]) -> String {
    let mut names: Vec<String> =
        leases.iter().take(MAX_LOGGED_LEASES).map(|(key, _)| key.to_string()).collect();
    if let Some(more) = leases.len().checked_sub(MAX_LOGGED_LEASES).filter(|more| *more > 0) {
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}

async fn set_self_preservation(
    proposer: &Proposer,
    scope: PreservationScope,
    stats: Option<OverdueStats>,
) -> bool {
    let command = Command::SetSelfPreservation { scope: scope.clone(), stats };
    match proposer.propose(Submission::Leader(&[command])).await {
        Ok(_) => true,
        Err(error) => {
            tracing::warn!(%error, %scope, "failed to commit self-preservation state; will retry");
            false
        }
    }
}
