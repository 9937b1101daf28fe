//! Queues proposals and decides when the next batch is sent.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::{Proposal, ProposalRequest};

const MAX_BATCH_COMMANDS: u32 = 4096;
/// Maximum batch size in bytes. A single proposal that exceeds it forms its own batch.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// A batch with this many commands is sent immediately: a larger one would barely lower the cost per command.
pub(super) const LARGE_BATCH_COMMANDS: u32 = 256;
/// If fewer commands than this are expected, lingering adds more latency than it saves in CPU time.
pub(super) const MIN_LINGER_COMMANDS: u32 = 16;
/// Maximum time to linger for more commands after a batch, roughly a client's turnaround time. Subject to
/// the timer's millisecond granularity.
pub(super) const MAX_LINGER: Duration = Duration::from_millis(1);

pub(crate) struct BatchQueue {
    proposals: mpsc::Receiver<Proposal>,
    /// The batch being assembled, until [`BatchQueue::take_batch`] takes it.
    batch: Vec<Proposal>,
    commands: u32,
    bytes: usize,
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
    /// immediately, unless `linger` is set and they arrive right after the previous batch. In that case the
    /// batch waits for half of the recent command count: those clients send again as soon as they get a
    /// response, and a small batch costs as much as a large one.
    ///
    /// This method is cancel safe.
    pub(crate) async fn batch_due(&mut self, until_flush: impl Fn() -> Duration, linger: bool) -> bool {
        if self.batch.is_empty() {
            self.linger_deadline = linger.then(|| Instant::now() + MAX_LINGER);
            let expected = if linger { self.fill(&until_flush) + self.last_commands } else { 0 };
            self.target_commands = if expected < MIN_LINGER_COMMANDS { 0 } else { expected / 2 };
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
        let (commands, bytes) = (self.commands + commands.count(), self.bytes + commands.len());
        if !self.batch.is_empty() && (commands > MAX_BATCH_COMMANDS || bytes > MAX_BATCH_BYTES) {
            self.leftover = Some(proposal);
            return;
        }
        let send_at = if *deferrable {
            self.send_at.is_none().then(|| Instant::now() + until_flush())
        } else {
            self.linger_deadline
        };
        self.send_at = self.send_at.into_iter().chain(send_at).min();
        self.is_urgent |= !deferrable;
        self.commands = commands;
        self.bytes = bytes;
        self.batch.push(proposal);
    }
}
