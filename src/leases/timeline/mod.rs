//! One timeline per node answers whether clients were able to renew. Other time never counts against a lease.
//!
//! Clients cannot renew without a quorum, while writes stall, or while this process is paused. A jump of log time
//! is no time in which they could either. Each user has its own threshold for a stall, because one that only pauses a
//! clock can afford a shorter one than one that starts its measurement again:
//!
//! | User | Query | Longest stall |
//! | --- | --- | --- |
//! | The lease clock, and probes | [`RenewalTimeline::blocker`] | 0.3 s |
//! | Path faults | `Tick::is_uninterrupted` | 1 s |
//! | Holds after `stalls` that add up to a gap | `Tick::stall_start_ms` | 2 s |
//! | Overdue marks, and alerts | [`RenewalTimeline::clock`] | 3 s |
//! | Holds after a `gap`, and its event in the history | `Tick::ended_gap_start_ms` | 5 s |

mod gap;
mod jumps;
mod periods;
mod renewal_blocker;
mod stalls;

use std::sync::Mutex;
use std::time::Duration;

use gap::GapDetector;
pub(crate) use jumps::{JumpDetector, LogReading};
pub use periods::HealthClock;
pub use renewal_blocker::RenewalBlocker;
use rs_registry_core::registry::ExpiryPolicy;
use rs_registry_support::runtime::{WallClock, lock, millis};
use stalls::StallDetector;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::propose::Proposer;
use crate::raft::{Consensus, RaftStatus, Role};

const TICK: Duration = Duration::from_millis(200);
/// Above this write latency, renewals may time out at the client or on this node, so no lease may end.
pub(crate) const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(300);
/// During a longer write, or a longer time between ticks in either clock, no path is known to work.
const MAX_PATH_STALL: Duration = Duration::from_secs(1);
/// A longer write or pause interrupts the period in which an instance must renew.
const MAX_PERIOD_STALL: Duration = Duration::from_secs(3);

pub struct RenewalTimeline {
    consensus: Consensus,
    proposer: Proposer,
    wall_clock: WallClock,
    /// The periods, and the term of the leader as of their last update.
    periods: Mutex<(HealthClock, Option<u64>)>,
    jumps: Mutex<JumpDetector>,
    /// The start of the last gap that ended with this node as the leader.
    last_gap_start_ms: watch::Sender<i64>,
}

impl RenewalTimeline {
    pub(crate) fn new(
        consensus: Consensus,
        proposer: Proposer,
        wall_clock: WallClock,
        policy: ExpiryPolicy,
    ) -> Self {
        Self {
            consensus,
            proposer,
            wall_clock,
            periods: Mutex::new((HealthClock::with_policy(policy), None)),
            jumps: Mutex::default(),
            last_gap_start_ms: watch::Sender::new(0),
        }
    }

    /// The current log time. Compute ages from this, because it can differ from the wall clock.
    pub fn now_ms(&self) -> i64 {
        self.consensus.machine().log_clock().estimate_ms(self.wall_clock.epoch_ms())
    }

    fn steady_now_ms(&self) -> i64 {
        self.consensus.machine().log_clock().steady_estimate_ms(self.wall_clock.epoch_ms())
    }

    /// `None` if renewals are possible now.
    pub fn blocker(&self) -> Option<RenewalBlocker> {
        self.blocker_above(SLOW_WRITE_THRESHOLD)
    }

    fn blocker_above(&self, max_stall: Duration) -> Option<RenewalBlocker> {
        RenewalBlocker::detect(self.consensus.knows_leader(), self.stalled_for(), max_stall)
    }

    fn stalled_for(&self) -> Duration {
        self.proposer.stalled_for().saturating_sub(self.consensus.write_distance().write_allowance())
    }

    /// The periods in which clients were able to renew, up to now.
    pub fn clock(&self) -> HealthClock {
        let accepts_renewals = self.blocker_above(MAX_PERIOD_STALL).is_none();
        let leader_term = accepts_renewals.then(|| self.consensus.current_vote().leader_id.term);
        let (clock, term) = &mut *lock(&self.periods);
        let now_ms = self.now_ms();
        let was_paused = now_ms > clock.now_ms.saturating_add_unsigned(millis(MAX_PERIOD_STALL));
        let is_same_term = std::mem::replace(term, leader_term) == leader_term;
        clock.advance(now_ms, accepts_renewals, is_same_term && !was_paused);
        *clock
    }

    /// The current log time and its jumps. May be called under the registry's lock.
    pub(super) fn read_log_time(&self) -> LogReading {
        let mut jumps = lock(&self.jumps);
        jumps.advance(self.now_ms())
    }

    /// Changes to the start of each gap that ends with this node as the leader.
    pub(crate) fn watch_gaps(&self) -> watch::Receiver<i64> {
        self.last_gap_start_ms.subscribe()
    }
}

/// What the timeline has found since the previous tick.
pub(super) struct Tick {
    pub status: RaftStatus,
    pub at: Instant,
    pub now_ms: i64,
    /// Whether clients were able to renew throughout.
    pub is_uninterrupted: bool,
    /// Set if this node leads, and a gap has just ended.
    pub ended_gap_start_ms: Option<i64>,
    /// Set at intervals while this node leads, and its writes have been slow for as long as a gap.
    pub stall_start_ms: Option<i64>,
}

/// Advances the timeline. Exactly one task per node drives it.
pub(super) struct TimelineRecorder<'t> {
    timeline: &'t RenewalTimeline,
    gaps: GapDetector,
    stalls: StallDetector,
    last_tick: Instant,
    last_tick_ms: i64,
}

impl<'t> TimelineRecorder<'t> {
    pub(super) fn new(timeline: &'t RenewalTimeline) -> Self {
        Self {
            timeline,
            gaps: GapDetector::default(),
            stalls: StallDetector::default(),
            last_tick: Instant::now(),
            last_tick_ms: timeline.steady_now_ms(),
        }
    }

    pub(super) async fn next_tick(&mut self) -> Tick {
        let RenewalTimeline { consensus, wall_clock, .. } = self.timeline;
        // A new cluster has no earlier term from which to date a gap, so its first leader must be seen promptly.
        sleep(if consensus.was_caught_up() { TICK } else { TICK / 2 }).await;
        let status = consensus.status();
        let ended_gap_start_ms = self.gaps.poll(consensus, &status, wall_clock);
        if let Some(start_ms) = ended_gap_start_ms {
            self.timeline.last_gap_start_ms.send_replace(start_ms);
        }
        // Log time jumps when a term begins after a restart, so it must be no older than those two.
        let at = Instant::now();
        let now_ms = self.timeline.steady_now_ms();
        let is_uninterrupted = at - self.last_tick < MAX_PATH_STALL
            && now_ms.abs_diff(self.last_tick_ms) < millis(MAX_PATH_STALL)
            && self.timeline.blocker_above(MAX_PATH_STALL).is_none();
        self.last_tick = at;
        self.last_tick_ms = now_ms;
        // Without regular readings, idle time would look like a pause.
        self.timeline.clock();
        self.timeline.read_log_time();
        let stall_start_ms = if status.role == Role::Leader && consensus.knows_leader() {
            self.stalls.poll(self.timeline.stalled_for(), status.applied_index, now_ms)
        } else {
            self.stalls = StallDetector::default();
            None
        };
        Tick { status, at, now_ms, is_uninterrupted, ended_gap_start_ms, stall_start_ms }
    }

    /// Whether this process may have started after a gap that it cannot measure, because its clock was set back meanwhile.
    pub(super) fn has_unknown_downtime(&self) -> bool {
        let RenewalTimeline { consensus, wall_clock, .. } = self.timeline;
        !self.gaps.has_known_stable_leader()
            && consensus.machine().log_clock().ahead_of_ms(wall_clock.epoch_ms()).is_some()
    }

    /// See [`GapDetector::unrecorded_gap`].
    pub(super) fn unrecorded_gap_start_ms(&self, now_ms: i64) -> Option<i64> {
        self.gaps.unrecorded_gap(self.timeline.consensus.machine().log_clock(), now_ms)
    }
}
