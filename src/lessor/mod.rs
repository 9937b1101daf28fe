//! Lease expiration, which runs on the leader.
//!
//! Only the leader tracks deadlines. It proposes the expiration of leases that are due, unless
//! self-preservation holds them. The state machine makes the final decision, because a renewal may be
//! committed first.

mod clock;
mod counts;
mod deadlines;
mod expiry_pause;
mod replacements;
mod self_preservation;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clock::LeaseClock;
use deadlines::{Deadlines, Known, LeaseProfile};
use expiry_pause::{ExpiryPause, PauseReason};
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    Cause, Change, Key, Lease, Outcome, Registration, Registry, Scope, Silence,
};
use rs_registry_support::runtime::lock;
use self_preservation::{Decisions, Ended, SelfPreservation};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::config::SelfPreservationSettings;
use crate::raft::propose::Proposer;
use crate::state_machine::Observer;

/// How often the lease clock advances. Pulses that a starved process misses are not counted.
const PULSE: Duration = Duration::from_millis(50);
/// Leases taken over per batch. A batch blocks the application of log entries.
const TAKEN_OVER_AT_ONCE: usize = 2000;
/// Maximum leases listed in one log line. Thousands can expire together.
const NAMED: usize = 10;

/// Tracks lease deadlines while this node is the leader.
pub struct Lessor {
    state: Mutex<State>,
}

struct State {
    leading: bool,
    clock: LeaseClock,
    deadlines: Deadlines,
    self_preservation: SelfPreservation,
    expiry_pause: ExpiryPause,
    take_over: TakeOver,
    startup: Option<Startup>,
}

/// The on-disk state at startup, used to distinguish restored leases from those renewed since.
#[derive(Debug, Clone, Copy)]
pub struct Startup {
    /// Log time of the last entry on disk.
    pub last_entry_ms: i64,
    /// Time between that entry and startup.
    pub downtime_ms: u64,
}

/// A new leader's progress in assigning deadlines to the leases that it inherited.
#[derive(Debug, Default)]
enum TakeOver {
    #[default]
    Done,
    Begins,
    /// All leases up to and including this key have a deadline.
    After(Key),
}

impl Lessor {
    /// Creates a lessor that checks for expired leases every `tick`.
    pub fn new(tick: Duration, settings: SelfPreservationSettings) -> Self {
        let state = State {
            leading: false,
            clock: LeaseClock::new(PULSE, Instant::now()),
            deadlines: Deadlines::new(tick, settings.window),
            self_preservation: SelfPreservation::new(settings),
            expiry_pause: ExpiryPause::default(),
            take_over: TakeOver::Done,
            startup: None,
        };
        Self { state: Mutex::new(state) }
    }

    /// Must be called before this node can become leader.
    pub fn set_startup(&self, startup: Startup) {
        self.state().startup = Some(startup);
    }

    /// Starts tracking deadlines. Every lease gets a full duration again when [`Self::take_over`] reaches it.
    /// The caller must ensure that no log entry is applied during the call.
    pub fn lead(&self, registry: &Registry) {
        let mut state = self.state();
        state.leading = true;
        state.restart(registry);
    }

    /// Takes over the next batch of inherited leases, and returns whether more may remain. Batching keeps a
    /// new leader responsive. The caller must ensure that no log entry is applied during the call.
    pub fn take_over(&self, registry: &Registry) -> bool {
        let mut state = self.state();
        state.leading && state.take_over(registry)
    }

    /// Stops tracking deadlines after this node loses leadership.
    pub fn follow(&self) {
        let mut state = self.state();
        state.leading = false;
        state.deadlines.clear();
        state.take_over = TakeOver::Done;
        state.expiry_pause = ExpiryPause::default();
    }

    /// Advances the lease clock, or pauses it if `reason` may be keeping clients from renewing.
    fn pulse(&self, reason: Option<PauseReason>) {
        let mut state = self.state();
        let now = Instant::now();
        state.clock.pulse(now, reason.is_none());
        let reason = reason.filter(|_| state.leading);
        state.expiry_pause.update(now, reason);
    }

    /// Decides which leases expire. Returns `None` unless this node is the leader and has finished the
    /// takeover, because the overdue counts are incomplete until then.
    fn decide(&self) -> Option<Decisions> {
        let State { leading, clock, deadlines, self_preservation, take_over, .. } = &mut *self.state();
        let decides = *leading && matches!(take_over, TakeOver::Done);
        decides.then(|| self_preservation.decide(deadlines, clock.at_last_pulse_ms()))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Observer for Lessor {
    fn applied(&self, changes: &[Change]) {
        let mut state = self.state();
        if !state.leading {
            return;
        }
        let now_ms = state.clock.read_ms(Instant::now());
        for change in changes {
            match change {
                Change::Put { cause: Cause::AddressLost, .. } => {}
                Change::Put { key, registration, .. } => {
                    let (lease, profile) = (&registration.lease, LeaseProfile::of(&key.app, registration));
                    let known = state.classify(lease, Known::Renewed);
                    state.deadlines.put(key, lease, profile, known, now_ms);
                }
                Change::Renewed { key, lease, .. } => {
                    let known = state.classify(lease, Known::Renewed);
                    state.deadlines.renew(key, lease, known, now_ms);
                }
                Change::Removed { key, .. } => state.deadlines.remove(key),
                Change::SelfPreservation { scope, in_force } => {
                    state.self_preservation.set(scope, in_force.map(|in_force| in_force.silence));
                }
                Change::DeltaAdded { .. }
                | Change::DeltaDropped { .. }
                | Change::OverrideKept { .. }
                | Change::StaleHeartbeat { .. }
                | Change::TurnedOver { .. }
                | Change::HealthRecord(_)
                | Change::Alert(_) => {}
            }
        }
    }

    fn replaced(&self, registry: &Registry) {
        let mut state = self.state();
        if state.leading {
            state.restart(registry);
        }
    }
}

impl State {
    /// Returns `Restored` if the lease was last renewed before this node started. This also covers renewals
    /// in the log tail, which a restarted node may apply only after it has become leader.
    fn classify(&self, lease: &Lease, otherwise: Known) -> Known {
        let Some(startup) = self.startup.filter(|startup| lease.renewed_ms <= startup.last_entry_ms) else {
            return otherwise;
        };
        // A brief restart during a network fault, as in a rolling upgrade, must not end self-preservation.
        let continues_fault =
            self.self_preservation.is_active_anywhere() && startup.downtime_ms <= lease.duration_ms;
        if continues_fault { Known::Inherited } else { Known::Restored }
    }

    fn restart(&mut self, registry: &Registry) {
        self.deadlines.clear();
        self.deadlines.make_room(registry.instance_count());
        self.take_over = TakeOver::Begins;
        let in_force = registry.self_preservation();
        self.self_preservation.restart(in_force.map(|(scope, is)| (scope.clone(), is.silence)));
    }

    fn take_over(&mut self, registry: &Registry) -> bool {
        let last = match std::mem::take(&mut self.take_over) {
            TakeOver::Done => None,
            TakeOver::Begins => self.inherit(registry.registrations()),
            TakeOver::After(key) => self.inherit(registry.registrations_after(&key)),
        };
        if let Some(last) = last {
            self.take_over = TakeOver::After(last);
            return true;
        }
        false
    }

    /// Assigns deadlines to the next batch of leases. Returns the last key if more may remain.
    fn inherit<'r>(
        &mut self,
        registrations: impl Iterator<Item = (Key, &'r Arc<Registration>)>,
    ) -> Option<Key> {
        let now_ms = self.clock.read_ms(Instant::now());
        let mut taken = 0;
        for (key, registration) in registrations {
            // A lease that was renewed during the takeover has a deadline, but no profile yet.
            let seen = if self.deadlines.is_renewed(&key) { Known::Renewed } else { Known::Inherited };
            let (lease, profile) = (&registration.lease, LeaseProfile::of(&key.app, registration));
            self.deadlines.put(&key, lease, profile, self.classify(lease, seen), now_ms);
            taken += 1;
            if taken == TAKEN_OVER_AT_ONCE {
                return Some(key);
            }
        }
        None
    }
}

/// Advances the lease clock as long as renewals can be committed: this node can reach a quorum and its writes
/// complete promptly. Must run while this node is the leader; runs until dropped.
pub async fn keep_time(lessor: &Lessor, proposer: &Proposer, in_touch: impl Fn() -> bool) {
    let mut pulses = interval(PULSE);
    loop {
        pulses.tick().await;
        lessor.pulse(PauseReason::find(in_touch(), proposer.undecided_for()));
    }
}

/// On every `tick`, completes any pending takeover ([`Lessor::take_over`]) and then proposes the lessor's
/// decisions batch by batch. Must run while this node is the leader; runs until dropped.
pub async fn expire(
    lessor: &Lessor,
    proposer: &Proposer,
    tick: Duration,
    take_over: impl Fn() -> bool,
    format: impl Fn() -> StorageFormat,
) {
    let mut ticks = interval(tick);
    loop {
        ticks.tick().await;
        while take_over() {
            tokio::task::yield_now().await;
        }
        // Query the lessor for every batch, so that the loop stops as soon as leadership is lost.
        while let Some(mut decisions) = lessor.decide() {
            // Older formats cannot record a site scope. Its leases are still held, one second at a time.
            decisions
                .begin
                .retain(|scope, _| scope.site().is_none() || format() >= StorageFormat::INDEPENDENT_SITES);
            let begin = Instant::now();
            let more = decisions.more;
            let carried_out = carry_out(proposer, decisions).await;
            if !(more && carried_out) {
                break;
            }
            // Cap the duty cycle at 50% so that mass expiration cannot starve renewals.
            tokio::time::sleep(begin.elapsed()).await;
        }
    }
}

/// Proposes the decisions and returns whether all of them were committed.
async fn carry_out(proposer: &Proposer, decisions: Decisions) -> bool {
    let Decisions { expire, begin, update, end, more: _ } = decisions;
    let mut carried_out = true;
    for (scope, silence) in begin {
        let Silence { silent, leases } = silence;
        tracing::warn!(
            %scope, silent, leases,
            "self-preservation activated: too many overdue leases; expiration is suspended"
        );
        carried_out &= set_self_preservation(proposer, scope, Some(silence)).await;
    }
    for (scope, silence) in update {
        carried_out &= set_self_preservation(proposer, scope, Some(silence)).await;
    }
    for (scope, ended) in end {
        let reason = match ended {
            Ended::FewSilent => "overdue leases are no longer above the threshold",
            Ended::SwitchedOff => "disabled on the current leader",
        };
        tracing::warn!(%scope, reason, "self-preservation deactivated");
        carried_out &= set_self_preservation(proposer, scope, None).await;
    }
    carried_out & expire_together(proposer, expire).await
}

fn interval(period: Duration) -> Interval {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

async fn expire_together(proposer: &Proposer, leases: Vec<(Key, u64)>) -> bool {
    if leases.is_empty() {
        return true;
    }
    let (due, instances) = (leases.len(), named(&leases));
    match proposer.propose_as_leader(&Command::Expire { leases }).await {
        Ok(outcome) => {
            // Can be less than `due`: a lease that was renewed in the meantime does not expire.
            let ended = if let Outcome::Expired(ended) = outcome { ended } else { 0 };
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
fn named(leases: &[(Key, u64)]) -> String {
    let mut names: Vec<String> = leases.iter().take(NAMED).map(|(key, _)| key.to_string()).collect();
    if let Some(more) = leases.len().checked_sub(NAMED).filter(|more| *more > 0) {
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}

async fn set_self_preservation(proposer: &Proposer, scope: Scope, silence: Option<Silence>) -> bool {
    let command = Command::SetSelfPreservation { scope: scope.clone(), silence };
    match proposer.propose_as_leader(&command).await {
        Ok(_) => true,
        Err(error) => {
            tracing::warn!(%error, %scope, "failed to commit self-preservation state; will retry");
            false
        }
    }
}
