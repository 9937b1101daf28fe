//! Expires leases, at the leader.
//!
//! Only the leader keeps the deadlines of leases. It proposes to end those that have expired, unless
//! self-preservation keeps them. The log decides whether a lease really ends: it may have been renewed meanwhile.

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

use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::config::SelfPreservationSettings;
use crate::propose::Proposer;
use crate::registry::{Cause, Change, Key, Lease, Outcome, Registration, Registry, Scope, Silence};
use crate::runtime::lock;
use crate::state_machine::Observer;
use clock::LeaseClock;
use deadlines::{Deadlines, Known, LeaseProfile};
use expiry_pause::{ExpiryPause, PauseReason};
use self_preservation::{Decisions, Ended, SelfPreservation};

/// How often the lease clock advances. It does not count time in which a starved process missed its pulses.
const PULSE: Duration = Duration::from_millis(50);
/// So many leases are taken over at once: log entries are not applied meanwhile.
const TAKEN_OVER_AT_ONCE: usize = 2000;
/// A log line names so many leases at most: thousands may expire together.
const NAMED: usize = 10;

/// Follows the registry's leases while this node leads.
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

/// What this node found on disk when it started, which tells restored leases from those renewed since.
#[derive(Debug, Clone, Copy)]
pub struct Startup {
    /// The log time of its last entry.
    pub last_entry_ms: i64,
    /// The time from that entry to the start.
    pub downtime_ms: u64,
}

/// How far a new leader is in giving a deadline to each of the leases that it found.
#[derive(Debug, Default)]
enum TakeOver {
    #[default]
    Done,
    Begins,
    /// Leases up to this one have a deadline.
    After(Key),
}

impl Lessor {
    /// Makes a lessor that decides about leases every `tick`.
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

    /// Must be called before this node can lead.
    pub fn set_startup(&self, startup: Startup) {
        self.state().startup = Some(startup);
    }

    /// Begins to keep deadlines. Every lease gets its whole duration anew when it is taken over, see
    /// [`Self::take_over`]. No log entry may be applied during the call.
    pub fn lead(&self, registry: &Registry) {
        let mut state = self.state();
        state.leading = true;
        state.restart(registry);
    }

    /// Takes over some more of the leases that this node found when it began to lead: taking all at once would keep a
    /// new leader from its work. Returns whether there may be more. No log entry may be applied during the call.
    pub fn take_over(&self, registry: &Registry) -> bool {
        let mut state = self.state();
        state.leading && state.take_over(registry)
    }

    /// Stops keeping deadlines, because another node leads.
    pub fn follow(&self) {
        let mut state = self.state();
        state.leading = false;
        state.deadlines.clear();
        state.take_over = TakeOver::Done;
        state.expiry_pause = ExpiryPause::default();
    }

    /// Advances the lease clock, or pauses it for a reason for which clients may be unable to renew.
    fn pulse(&self, reason: Option<PauseReason>) {
        let mut state = self.state();
        let now = Instant::now();
        state.clock.pulse(now, reason.is_none());
        let reason = reason.filter(|_| state.leading);
        state.expiry_pause.update(now, reason);
    }

    /// Decides about expired leases, if this node leads and has taken over all leases: before that it does not know how
    /// many are silent.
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
    /// Returns `Restored` if the lease was last renewed before this node started. That includes the end of the log, which a
    /// restarted node may apply only after it has become leader.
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

    /// Gives deadlines to the next leases. Returns the last of them if there may be more.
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

/// Advances the lease clock while renewals can get into the log: while this node is `in_touch` with a
/// quorum, and its writes are decided in time. Runs until it is dropped; needed while this node leads.
pub async fn keep_time(lessor: &Lessor, proposer: &Proposer, in_touch: impl Fn() -> bool) {
    let mut pulses = interval(PULSE);
    loop {
        pulses.tick().await;
        lessor.pulse(PauseReason::find(in_touch(), proposer.undecided_for()));
    }
}

/// Every `tick`, has the lessor take leases over ([`Lessor::take_over`]), and then proposes its decisions, one after
/// the other. Runs until it is dropped; needed while this node leads.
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
        // The lessor is asked again each time: once another node leads, it decides nothing.
        while let Some(mut decisions) = lessor.decide() {
            // Older formats cannot record a site's scope. Its leases are still held, one second at a time.
            decisions
                .begin
                .retain(|scope, _| scope.site().is_none() || format() >= StorageFormat::INDEPENDENT_SITES);
            let begin = Instant::now();
            let more = decisions.more;
            let carried_out = carry_out(proposer, decisions).await;
            if !(more && carried_out) {
                break;
            }
            // This leaves half of the time to renewals, however many leases expire.
            tokio::time::sleep(begin.elapsed()).await;
        }
    }
}

/// Proposes the decisions. Returns whether all of them are in the log.
async fn carry_out(proposer: &Proposer, decisions: Decisions) -> bool {
    let Decisions { expire, begin, update, end, more: _ } = decisions;
    let mut carried_out = true;
    for (scope, silence) in begin {
        let Silence { silent, leases } = silence;
        tracing::warn!(
            %scope, silent, leases,
            "self-preservation begins: many leases fell silent together, and none of them ends for now"
        );
        carried_out &= set_self_preservation(proposer, scope, Some(silence)).await;
    }
    for (scope, silence) in update {
        carried_out &= set_self_preservation(proposer, scope, Some(silence)).await;
    }
    for (scope, ended) in end {
        let reason = match ended {
            Ended::FewSilent => "few leases are silent now",
            Ended::SwitchedOff => "it is switched off at this leader",
        };
        tracing::warn!(%scope, reason, "self-preservation ends");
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
            // Fewer leases ended than were due if some were renewed at the last moment.
            let ended = if let Outcome::Expired(ended) = outcome { ended } else { 0 };
            tracing::info!(due, ended, instances, "leases expired");
        }
        Err(error) => {
            tracing::warn!(%error, due, instances, "expired leases stay for now");
            return false;
        }
    }
    true
}

/// Names the first of these leases by application and instance id, and says how many more there are.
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
            tracing::warn!(%error, %scope, "self-preservation is not written to the log; it will be tried again");
            false
        }
    }
}
