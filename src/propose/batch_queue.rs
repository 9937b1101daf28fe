//! Queues proposals, decides when the next batch is due, and sends it.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rs_registry_support::runtime::WallClock;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use super::route::BatchRouter;
use super::{Proposal, ProposalRequest};
use crate::peers::TRANSFER_WINDOW_BYTES;

const MAX_BATCH_COMMANDS: u32 = 4096;
/// Maximum batch size in bytes. A single proposal that exceeds it forms its own batch.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The leader receives one window per round trip, and drops a batch that is late.
const MAX_FORWARDED_BATCH_BYTES: usize = TRANSFER_WINDOW_BYTES as usize;
/// A batch with this many commands is sent immediately: a larger one would barely lower the cost per command.
pub(super) const LARGE_BATCH_COMMANDS: u32 = 256;
/// If fewer commands than this are expected, lingering adds more latency than it saves in CPU time.
pub(super) const MIN_LINGER_COMMANDS: u32 = 16;
/// Lingering ends at this share of the expected commands, which trades throughput for CPU time if
/// clients are slow to send again.
const LINGER_TARGET_PERCENT: u32 = 85;
/// Maximum time to linger for more commands after a batch, roughly a client's turnaround time. Subject to
/// the timer's millisecond granularity.
pub(super) const MAX_LINGER: Duration = Duration::from_millis(1);

pub(crate) struct BatchQueue {
    proposals: mpsc::Receiver<Proposal>,
    /// The batch being assembled, until [`BatchQueue::take_batch`] takes it.
    batch: Vec<Proposal>,
    commands: u32,
    bytes: usize,
    max_bytes: usize,
    /// Whether the batch contains a non-deferrable command.
    is_urgent: bool,
    /// Deadline for sending the batch, or `None` if it is empty.
    send_at: Option<Instant>,
    /// A proposal that did not fit into the batch and will start the next one.
    leftover: Option<Proposal>,
    /// Number of commands in the previous batch.
    last_commands: u32,
    /// An urgent batch lingers until it has this many commands.
    target_commands: u32,
    /// Deadline for an urgent batch to stop lingering.
    linger_deadline: Option<Instant>,
}

impl BatchQueue {
    pub(crate) fn new(proposals: mpsc::Receiver<Proposal>) -> Self {
        Self {
            proposals,
            batch: Vec::new(),
            commands: 0,
            bytes: 0,
            max_bytes: MAX_BATCH_BYTES,
            is_urgent: false,
            send_at: None,
            leftover: None,
            last_commands: 0,
            target_commands: 0,
            linger_deadline: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.leftover.is_none() && self.proposals.is_empty()
    }

    /// Waits until a batch is due and returns true, or returns false once the queue is closed and drained.
    ///
    /// Deferrable commands wait for the next flush, `until_flush` from now. Other commands are sent
    /// immediately, unless this node is the leader and they arrive right after the previous batch. In that case the
    /// batch waits for most of the recent command count: those clients send again as soon as they get a
    /// response, and a small batch costs as much as a large one.
    ///
    /// This method is cancel safe.
    pub(crate) async fn batch_due(&mut self, until_flush: impl Fn() -> Duration, is_leader: bool) -> bool {
        self.max_bytes = if is_leader { MAX_BATCH_BYTES } else { MAX_FORWARDED_BATCH_BYTES };
        if self.batch.is_empty() {
            self.linger_deadline = is_leader.then(|| Instant::now() + MAX_LINGER);
            let expected = if is_leader { self.fill(&until_flush) + self.last_commands } else { 0 };
            self.target_commands =
                if expected < MIN_LINGER_COMMANDS { 0 } else { expected * LINGER_TARGET_PERCENT / 100 };
        }
        loop {
            let is_large = self.leftover.is_some() || self.commands >= LARGE_BATCH_COMMANDS;
            let reached_target = self.is_urgent && self.commands >= self.target_commands;
            if !self.batch.is_empty() && (is_large || reached_target) {
                return true;
            }
            let proposal = match (self.leftover.take(), self.send_at) {
                (Some(proposal), _) => Some(proposal),
                (None, None) => self.proposals.recv().await,
                (None, Some(at)) => match timeout_at(at, self.proposals.recv()).await {
                    Ok(proposal) => proposal,
                    Err(_) => return true,
                },
            };
            let Some(proposal) = proposal else {
                return !self.batch.is_empty();
            };
            self.add(proposal, &until_flush);
        }
    }

    /// Takes as many queued proposals as fit into one batch.
    pub(crate) fn take_batch(&mut self) -> Vec<Proposal> {
        // The batch is sent now, so the flush time is irrelevant.
        self.fill(Duration::default);
        self.last_commands = self.commands;
        self.commands = 0;
        self.bytes = 0;
        self.is_urgent = false;
        self.send_at = None;
        std::mem::take(&mut self.batch)
    }

    /// Moves queued proposals into the batch while they fit. Returns the batch's command count.
    fn fill(&mut self, until_flush: impl Fn() -> Duration) -> u32 {
        let mut leftover = self.leftover.take();
        while self.leftover.is_none()
            && let Some(proposal) = leftover.take().or_else(|| self.proposals.try_recv().ok())
        {
            self.add(proposal, &until_flush);
        }
        self.commands
    }

    /// Adds a proposal to the batch, or saves it for the next one if it does not fit.
    fn add(&mut self, proposal: Proposal, until_flush: impl Fn() -> Duration) {
        let ProposalRequest { commands, deferrable, .. } = &proposal.request;
        let total_commands = self.commands + commands.count();
        let total_bytes = self.bytes + commands.len();
        if !self.batch.is_empty() && (total_commands > MAX_BATCH_COMMANDS || total_bytes > self.max_bytes) {
            self.leftover = Some(proposal);
            return;
        }
        if *deferrable {
            self.send_at.get_or_insert_with(|| Instant::now() + until_flush());
        } else if let Some(deadline) = self.linger_deadline {
            self.send_at = Some(self.send_at.map_or(deadline, |send_at| send_at.min(deadline)));
        }
        self.is_urgent |= !deferrable;
        self.commands = total_commands;
        self.bytes = total_bytes;
        self.batch.push(proposal);
    }
}

/// Clients served by the previous batch send again at about the same time, and yielding before the next batch
/// lets their requests be read. Each yield costs a system call.
const MAX_YIELDS_BEFORE_SEND: usize = 10;
/// A request takes two yields to reach the queue: one to poll the sockets and one to run its task.
const MAX_IDLE_YIELDS: usize = 2;

/// Batches and submits the proposals of a [`Proposer`](super::Proposer).
pub struct Batcher {
    pub(super) queue: BatchQueue,
    pub(super) flush_schedule: FlushSchedule,
    pub(super) route: BatchRouter,
    pub(super) stalled_since: watch::Sender<Option<Instant>>,
}

impl Batcher {
    /// Runs until every [`Proposer`](super::Proposer) is dropped and all in-flight batches have completed.
    pub async fn run(self) {
        let Batcher { mut queue, flush_schedule, route, stalled_since } = self;
        let until_flush = || flush_schedule.until_next_flush(route.is_leader());
        let mut in_flight = FuturesUnordered::new();
        let mut closed = false;
        while !closed || !in_flight.is_empty() {
            tokio::select! {
                biased;
                Some(decided) = in_flight.next() => {
                    if decided || (in_flight.is_empty() && queue.is_empty()) {
                        stalled_since.send_replace((!in_flight.is_empty()).then(Instant::now));
                    }
                }
                is_due = queue.batch_due(until_flush, route.is_leader()), if !closed && in_flight.len() < route.max_in_flight() => {
                    if !is_due {
                        closed = true;
                        continue;
                    }
                    stalled_since.send_if_modified(|since| {
                        let was_none = since.is_none();
                        since.get_or_insert_with(Instant::now);
                        was_none
                    });
                    yield_to_pending_requests(&queue).await;
                    in_flight.push(route.submit(queue.take_batch()));
                }
            }
        }
    }
}

async fn yield_to_pending_requests(queue: &BatchQueue) {
    let mut idle_yields = 0;
    for _ in 0..MAX_YIELDS_BEFORE_SEND {
        let queued = queue.proposals.len();
        tokio::task::yield_now().await;
        idle_yields = if queue.proposals.len() == queued { idle_yields + 1 } else { 0 };
        if idle_yields == MAX_IDLE_YIELDS {
            return;
        }
    }
}

/// Interval between flushes: longer than a batch takes to commit, and well below the shortest renewal
/// interval of one second.
pub(crate) const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// The flush interval is capped at 1/N of the write timeout.
const MIN_FLUSHES_PER_TIMEOUT: u32 = 10;
/// The leader flushes 1/N of an interval after the followers, so that their forwarded commands have arrived.
const LEADER_DELAY_DIVISOR: i64 = 20;

/// Aligns flushes across nodes by wall clock. With clock skew, forwarded commands wait for the leader's next
/// flush. A command waits at most one interval on each node.
pub(crate) struct FlushSchedule {
    wall_clock: WallClock,
    period_ms: i64,
}

impl FlushSchedule {
    pub(crate) fn new(wall_clock: WallClock, write_timeout: Duration) -> Self {
        let period = FLUSH_INTERVAL.min(write_timeout / MIN_FLUSHES_PER_TIMEOUT);
        Self { wall_clock, period_ms: i64::try_from(period.as_millis()).unwrap_or(i64::MAX).max(1) }
    }

    /// Time until this node's next flush.
    pub(crate) fn until_next_flush(&self, is_leader: bool) -> Duration {
        let offset_ms = if is_leader { self.period_ms / LEADER_DELAY_DIVISOR } else { 0 };
        let since_last_ms = self.wall_clock.epoch_ms().wrapping_sub(offset_ms).rem_euclid(self.period_ms);
        Duration::from_millis((self.period_ms - since_last_ms).unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn until_next_flush(epoch_ms: i64, is_leader: bool) -> u128 {
        let schedule = FlushSchedule::new(WallClock::new(move || epoch_ms), Duration::from_secs(2));
        schedule.until_next_flush(is_leader).as_millis()
    }

    #[test]
    fn leader_flushes_shortly_after_followers() {
        for epoch_ms in [-1, 0, 1, 99, 100, 1_700_000_000_003] {
            let (follower, leader) = (until_next_flush(epoch_ms, false), until_next_flush(epoch_ms, true));
            assert!((1..=100).contains(&follower) && (1..=100).contains(&leader), "{follower} {leader}");
            assert_eq!((leader + 100 - follower) % 100, 5, "at {epoch_ms}");
        }
        assert_eq!((until_next_flush(1, false), until_next_flush(1, true)), (99, 4));
    }

    #[test]
    fn flush_interval_is_capped_by_the_write_timeout() {
        let schedule = FlushSchedule::new(WallClock::new(|| 3), Duration::from_millis(100));
        assert_eq!(schedule.until_next_flush(false), Duration::from_millis(7));
        let schedule = FlushSchedule::new(WallClock::new(|| 3), Duration::from_millis(1));
        assert_eq!(schedule.until_next_flush(true), Duration::from_millis(1));
    }
}
