//! Routes a batch to the local log or to the leader, and delivers each proposal's result.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_core::encoding::EncodedCommands;
use rs_registry_core::registry::CommandOutcome;
use rs_registry_support::logging::LogThrottle;
use rs_registry_support::runtime::{WallClock, lock};
use rs_registry_support::trace::{AttributeValue, Span, TraceContext};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Proposal, ProposeError};
use crate::peers::{CommittedBatch, ForwardError, ForwardedBatch, Peers};
use crate::raft::{Consensus, Leader, WriteError};
use crate::state_machine::LogPosition;

/// Maximum in-flight batches on the leader. More would only shrink each batch without lowering its cost.
const MAX_IN_FLIGHT_LOCAL: usize = 1;
/// Maximum in-flight forwarded batches. The leader merges them into its own batches, so serializing them here
/// as well would make commands queue twice.
const MAX_IN_FLIGHT_FORWARDED: usize = 4;
/// Delay before retrying when the leader is unknown or unresponsive.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(10);
/// Minimum interval between repeated log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

static DROPPED_WRITES_LOG: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));
static CLOCK_BEHIND_LOG: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));

/// Submits batches to the log, directly or through the leader.
pub(crate) struct BatchRouter {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub wall_clock: WallClock,
    /// Weak, because the batcher runs until the queue closes.
    pub queue: mpsc::WeakSender<Proposal>,
}

enum AttemptOutcome {
    Written(CommittedBatch),
    /// Definitely not written, so it is safe to retry until the deadline.
    NotWritten,
    Failed(ProposeError),
}

impl BatchRouter {
    pub(crate) fn is_leader(&self) -> bool {
        self.consensus.leader() == Leader::ThisNode
    }

    pub(crate) fn max_in_flight(&self) -> usize {
        match self.consensus.leader() {
            Leader::Other(_) => MAX_IN_FLIGHT_FORWARDED,
            Leader::ThisNode | Leader::Unknown => MAX_IN_FLIGHT_LOCAL,
        }
    }

    /// Submits a batch, retrying as needed, and completes its proposals. Returns whether it was committed.
    pub(crate) async fn submit(&self, mut batch: Vec<Proposal>) -> bool {
        loop {
            let now = Instant::now();
            fail_all(batch.extract_if(.., |proposal| proposal.deadline <= now), ProposeError::NoQuorum);
            if self.consensus.failure().is_some() {
                fail_all(batch, ProposeError::Stopped);
                return false;
            }
            // Callers with an earlier deadline time out on their own.
            let Some(deadline) = batch.iter().map(|proposal| proposal.deadline).max() else {
                return false;
            };
            let leader = self.consensus.leader();
            if leader != Leader::Unknown {
                self.drop_abandoned(&mut batch);
            }
            if leader != Leader::ThisNode {
                fail_all(
                    batch.extract_if(.., |proposal| !proposal.request.source.may_be_forwarded()),
                    ProposeError::NotLeader,
                );
            }
            if batch.is_empty() {
                return false;
            }
            let span = self.span(leader, &batch);
            let context = span.as_ref().map(Span::context);
            let attempt = self.attempt(leader, &batch, now, deadline, context).await;
            if let Some(span) = span {
                finish_span(span, &attempt);
            }
            match attempt {
                AttemptOutcome::Written(written) => {
                    deliver_outcomes(written, batch);
                    return true;
                }
                AttemptOutcome::Failed(ProposeError::Unknown) => {
                    fail_all(
                        batch.extract_if(.., |proposal| !proposal.request.prepare_retry()),
                        ProposeError::Unknown,
                    );
                }
                AttemptOutcome::Failed(error) => {
                    fail_all(batch, error);
                    return false;
                }
                AttemptOutcome::NotWritten => {}
            }
            tokio::time::sleep(LEADER_RETRY_DELAY).await;
        }
    }

    /// Takes proposals out of the batch if their client may have reset them, and queues them again once that is
    /// known. Waiting for it here would let one connection delay every write.
    fn postpone_unconfirmed(&self, batch: &mut Vec<Proposal>) {
        for mut proposal in batch.extract_if(.., |proposal| proposal.request.client.may_have_pending_reset())
        {
            let queue = self.queue.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = proposal.request.client.resets_processed() => {}
                    () = proposal.reply.closed() => {}
                }
                let Some(queue) = queue.upgrade() else {
                    return fail_all([proposal], ProposeError::Stopped);
                };
                if let Err(rejected) = queue.try_send(proposal) {
                    fail_all([rejected.into_inner()], ProposeError::Overloaded);
                }
            });
        }
    }

    /// Drops proposals whose caller has stopped waiting. Runs right before each attempt, because this node
    /// may have been frozen while the client timed out and sent a newer write to another node.
    fn drop_abandoned(&self, batch: &mut Vec<Proposal>) {
        self.postpone_unconfirmed(batch);
        let abandoned: Vec<Proposal> = batch.extract_if(.., |proposal| proposal.is_abandoned()).collect();
        let writes = abandoned.iter().filter(|proposal| !proposal.request.may_be_written).count();
        if writes > 0 {
            self.consensus.machine().metrics().proposals.failed.client_gone.inc_by(writes as u64);
            if let Some(suppressed) = lock(&DROPPED_WRITES_LOG).try_acquire() {
                tracing::info!(writes, suppressed, "dropped writes from disconnected clients");
            }
        }
        fail_all(abandoned, ProposeError::ClientDisconnected);
    }

    /// Starts a child span of the first traced proposal, with links to the others.
    fn span(&self, leader: Leader, batch: &[Proposal]) -> Option<Span> {
        let traces = &self.consensus.machine().metrics().traces;
        if !traces.is_enabled() {
            return None;
        }
        let mut traced = batch.iter().filter_map(|proposal| proposal.request.span);
        let name = match leader {
            Leader::ThisNode => "propose batch",
            Leader::Other(_) => "forward batch",
            Leader::Unknown => return None,
        };
        let mut span = traces.child(name, traced.next())?;
        traced.for_each(|other| span.link(other));
        let commands = batch.iter().map(|proposal| u64::from(proposal.request.commands.count())).sum();
        span.set_attribute("commands", AttributeValue::Number(commands));
        Some(span)
    }

    async fn attempt(
        &self,
        leader: Leader,
        batch: &[Proposal],
        checked_at: Instant,
        deadline: Instant,
        span: Option<TraceContext>,
    ) -> AttemptOutcome {
        let mut joined = EncodedCommands::default();
        for proposal in batch {
            joined.append(&proposal.request.commands);
        }
        let commands = joined.count();
        let outcome = match leader {
            Leader::ThisNode => self.write(joined, deadline, span).await,
            Leader::Other(node) => {
                let format = self.consensus.machine().format();
                let deferrable = batch.iter().all(|proposal| proposal.request.deferrable);
                let forwarded = ForwardedBatch { commands: joined, format, deferrable, span };
                self.forward(node, forwarded, checked_at, deadline).await
            }
            Leader::Unknown => AttemptOutcome::NotWritten,
        };
        // A batch that was not written is attempted again, and would be counted each time.
        if !matches!(outcome, AttemptOutcome::NotWritten) {
            self.consensus.machine().metrics().proposals.batch_commands.observe_size(commands.into());
        }
        outcome
    }

    async fn write(
        &self,
        commands: EncodedCommands,
        deadline: Instant,
        span: Option<TraceContext>,
    ) -> AttemptOutcome {
        let proposals = &self.consensus.machine().metrics().proposals;
        let started_at = Instant::now();
        let format = self.consensus.machine().format();
        let batch = commands.into_batch(self.stamp(), format).with_span(span);
        let write = self.consensus.write(batch);
        match tokio::time::timeout_at(deadline, write).await {
            Ok(Ok(written)) => {
                proposals.commit_seconds.observe(started_at.elapsed());
                AttemptOutcome::Written(written)
            }
            Ok(Err(WriteError::NotLeader)) => AttemptOutcome::NotWritten,
            // Raft may have written the batch before it stopped. The next attempt detects the stop.
            Ok(Err(WriteError::Unknown | WriteError::Stopped(_))) | Err(_) => {
                AttemptOutcome::Failed(ProposeError::Unknown)
            }
        }
    }

    /// The timestamp for the next batch, in epoch milliseconds.
    fn stamp(&self) -> i64 {
        let log_clock = self.consensus.machine().log_clock();
        let wall_ms = self.wall_clock.epoch_ms();
        inject!(FreezesLogTime => return wall_ms);
        if let Some(ahead_ms) = log_clock.ahead_of_ms(wall_ms)
            && lock(&CLOCK_BEHIND_LOG).try_acquire().is_some()
        {
            tracing::warn!(ahead_ms, "log time is ahead of the wall clock; check NTP on all nodes");
        }
        log_clock.stamp(wall_ms)
    }

    async fn forward(
        &self,
        leader: u64,
        forwarded: ForwardedBatch,
        checked_at: Instant,
        deadline: Instant,
    ) -> AttemptOutcome {
        let started_at = Instant::now();
        let timeout = deadline.saturating_duration_since(started_at);
        let proposals = &self.consensus.machine().metrics().proposals;
        let forward = self.peers.forward(leader, forwarded, checked_at, timeout);
        let response = tokio::select! {
            biased;
            response = forward => response,
            () = self.until_deposed(leader) => return AttemptOutcome::Failed(ProposeError::Unknown),
        };
        if !matches!(response, Ok(_) | Err(ForwardError::SlowConnection(_))) {
            self.peers.record_failed_forward();
        }
        match response {
            Ok(written) => {
                let applied = self.wait_until_applied(leader, written, deadline).await;
                if matches!(applied, AttemptOutcome::Written(_)) {
                    proposals.forward_seconds.observe(started_at.elapsed());
                }
                applied
            }
            Err(ForwardError::NotProposed(_) | ForwardError::SlowConnection(_)) => AttemptOutcome::NotWritten,
            Err(ForwardError::Overloaded(_)) => AttemptOutcome::Failed(ProposeError::Overloaded),
            Err(ForwardError::Unknown { .. }) => AttemptOutcome::Failed(ProposeError::Unknown),
        }
    }

    /// Resolves once another node is the leader. A hung leader may never respond, but is eventually replaced.
    async fn until_deposed(&self, leader: u64) {
        let unchanged = [Leader::Other(leader), Leader::Unknown];
        self.consensus.wait_until_leader(|now| !unchanged.contains(&now)).await;
    }

    async fn wait_until_applied(
        &self,
        leader: u64,
        written: CommittedBatch,
        deadline: Instant,
    ) -> AttemptOutcome {
        let position = LogPosition { term: written.term, index: written.log_index };
        if self.consensus.commit_and_wait_applied(leader, position, deadline).await {
            AttemptOutcome::Written(written)
        } else {
            AttemptOutcome::Failed(ProposeError::Unknown)
        }
    }
}

fn finish_span(mut span: Span, attempt: &AttemptOutcome) {
    match attempt {
        AttemptOutcome::Written(written) => {
            span.set_attribute("log_index", AttributeValue::Number(written.log_index))
        }
        AttemptOutcome::NotWritten => span.fail("not_written"),
        AttemptOutcome::Failed(error) => span.fail(error.as_label()),
    }
}

fn fail_all(proposals: impl IntoIterator<Item = Proposal>, error: ProposeError) {
    for proposal in proposals {
        // Ignore send errors: the caller has stopped waiting.
        let error = proposal.request.caller_error(error);
        drop(proposal.reply.send(Err(error)));
    }
}

fn deliver_outcomes(written: CommittedBatch, batch: Vec<Proposal>) {
    let CommittedBatch { log_index, term, outcomes } = written;
    let mut outcomes = outcomes.into_iter();
    for proposal in batch {
        let expected = proposal.request.commands.count() as usize;
        let outcomes: Vec<CommandOutcome> = outcomes.by_ref().take(expected).collect();
        let result = if outcomes.len() == expected {
            proposal.request.caller_result(CommittedBatch { log_index, term, outcomes })
        } else {
            Err(ProposeError::Unknown)
        };
        drop(proposal.reply.send(result));
    }
}
