//! Routes a batch to the local log or to the leader, and delivers each proposal's result.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_core::encoding::EncodedCommands;
use rs_registry_core::registry::Outcome;
use rs_registry_support::logging::LogThrottle;
use rs_registry_support::runtime::{WallClock, lock};
use rs_registry_support::trace::{AttributeValue, Span, TraceContext};
use tokio::time::Instant;

use super::{Proposal, ProposeError};
use crate::raft::{Consensus, ForwardError, Forwarded, Leader, Peers, WriteError, Written};
use crate::state_machine::{LogPosition, StateMachine};

/// Maximum in-flight batches on the leader. With more, each batch would be smaller but cost the same.
const BATCHES_WRITTEN_AT_ONCE: usize = 1;
/// Maximum in-flight forwarded batches. The leader merges them into its own batches, so serializing them here
/// as well would make commands queue twice.
const BATCHES_FORWARDED_AT_ONCE: usize = 4;
/// Delay before retrying when the leader is unknown or unresponsive.
const LEADER_RETRY: Duration = Duration::from_millis(10);
/// Minimum interval between repeated log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

static LEFT_OUT: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));
static CLOCK_BEHIND: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));

/// Submits batches to the log, directly or through the leader.
pub struct Route {
    pub consensus: Consensus,
    pub machine: StateMachine,
    pub peers: Arc<Peers>,
    pub wall_clock: WallClock,
}

enum Attempt {
    Written(Written),
    /// Definitely not written, so it is safe to retry until the deadline.
    NotWritten,
    Failed(ProposeError),
}

impl Route {
    pub fn leads(&self) -> bool {
        self.consensus.leader() == Leader::ThisNode
    }

    pub fn batches_at_once(&self) -> usize {
        match self.consensus.leader() {
            Leader::Other(_) => BATCHES_FORWARDED_AT_ONCE,
            Leader::ThisNode | Leader::Unknown => BATCHES_WRITTEN_AT_ONCE,
        }
    }

    /// Submits a batch, retrying as needed, and completes its proposals. Returns whether it was committed.
    pub async fn decide(&self, mut batch: Vec<Proposal>) -> bool {
        loop {
            let now = Instant::now();
            answer(batch.extract_if(.., |proposal| proposal.deadline <= now), ProposeError::NoQuorum);
            if self.consensus.failure().is_some() {
                answer(batch, ProposeError::Stopped);
                return false;
            }
            // Callers with an earlier deadline time out on their own.
            let Some(deadline) = batch.iter().map(|proposal| proposal.deadline).max() else {
                return false;
            };
            let leader = self.consensus.leader();
            if leader != Leader::Unknown {
                self.leave_out_abandoned(&mut batch);
            }
            if leader != Leader::ThisNode {
                answer(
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
                end(span, &attempt);
            }
            match attempt {
                Attempt::Written(written) => {
                    distribute(written, batch);
                    return true;
                }
                Attempt::Failed(ProposeError::Unknown) => {
                    answer(
                        batch.extract_if(.., |proposal| !proposal.request.prepare_retry()),
                        ProposeError::Unknown,
                    );
                }
                Attempt::Failed(error) => {
                    answer(batch, error);
                    return false;
                }
                Attempt::NotWritten => {}
            }
            tokio::time::sleep(LEADER_RETRY).await;
        }
    }

    /// Drops proposals whose caller has stopped waiting. Runs right before each attempt, because this node
    /// may have been frozen while the client timed out and sent a newer write to another node.
    fn leave_out_abandoned(&self, batch: &mut Vec<Proposal>) {
        let abandoned: Vec<Proposal> = batch.extract_if(.., |proposal| proposal.is_abandoned()).collect();
        let writes = abandoned.iter().filter(|proposal| !proposal.request.may_be_written).count();
        if writes > 0 {
            self.machine.metrics().proposals.failed.client_gone.inc_by(writes as u64);
            if let Some(untold) = lock(&LEFT_OUT).due() {
                tracing::info!(target: "rs_registry::propose::route", writes, untold, "dropped writes from disconnected clients");
            }
        }
        answer(abandoned, ProposeError::ClientGone);
    }

    /// Starts a child span of the first traced proposal, with links to the others.
    fn span(&self, leader: Leader, batch: &[Proposal]) -> Option<Span> {
        let traces = &self.machine.metrics().traces;
        if !traces.are_on() {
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
        span.set("commands", AttributeValue::Number(commands));
        Some(span)
    }

    async fn attempt(
        &self,
        leader: Leader,
        batch: &[Proposal],
        looked_at: Instant,
        deadline: Instant,
        span: Option<TraceContext>,
    ) -> Attempt {
        let mut joined = EncodedCommands::default();
        for proposal in batch {
            joined.join(&proposal.request.commands);
        }
        match leader {
            Leader::ThisNode => self.write(joined, deadline, span).await,
            Leader::Other(node) => {
                let format = self.machine.format();
                let deferrable = batch.iter().all(|proposal| proposal.request.deferrable);
                let forwarded = Forwarded { commands: joined, format, deferrable, span };
                self.forward(node, forwarded, looked_at, deadline).await
            }
            Leader::Unknown => Attempt::NotWritten,
        }
    }

    async fn write(
        &self,
        commands: EncodedCommands,
        deadline: Instant,
        span: Option<TraceContext>,
    ) -> Attempt {
        let proposals = &self.machine.metrics().proposals;
        proposals.batch_commands.observe_size(commands.count().into());
        let begin = Instant::now();
        let format = self.machine.format();
        let batch = commands.stamped(self.stamp(), format).traced(span);
        let writing = self.consensus.write(batch);
        match tokio::time::timeout_at(deadline, writing).await {
            Ok(Ok(written)) => {
                proposals.commit_seconds.observe(begin.elapsed());
                Attempt::Written(written)
            }
            Ok(Err(WriteError::NotLeader)) => Attempt::NotWritten,
            // Raft may have written the batch before it stopped. The next attempt detects the stop.
            Ok(Err(WriteError::Unknown | WriteError::Stopped(_))) | Err(_) => {
                Attempt::Failed(ProposeError::Unknown)
            }
        }
    }

    /// The timestamp for the next batch, in epoch milliseconds.
    fn stamp(&self) -> i64 {
        let (log_clock, wall_ms) = (self.machine.log_clock(), self.wall_clock.epoch_ms());
        #[cfg(feature = "planted-bugs")]
        if crate::planted::is_planted(crate::planted::Bug::FreezesLogTime) {
            return wall_ms;
        }
        if let Some(ahead_ms) = log_clock.ahead_of_ms(wall_ms)
            && lock(&CLOCK_BEHIND).due().is_some()
        {
            tracing::warn!(target: "rs_registry::propose::route", ahead_ms, "log time is ahead of the wall clock; check NTP on all nodes");
        }
        log_clock.stamp(wall_ms)
    }

    async fn forward(
        &self,
        leader: u64,
        forwarded: Forwarded,
        looked_at: Instant,
        deadline: Instant,
    ) -> Attempt {
        let begin = Instant::now();
        let timeout = deadline.saturating_duration_since(begin);
        let proposals = &self.machine.metrics().proposals;
        proposals.batch_commands.observe_size(forwarded.commands.count().into());
        let forwarding = self.peers.forward(leader, forwarded, looked_at, timeout);
        let answer = tokio::select! {
            biased;
            answer = forwarding => answer,
            () = self.deposed(leader) => return Attempt::Failed(ProposeError::Unknown),
        };
        match answer {
            Ok(written) => {
                let applied = self.applied_here(leader, written, deadline).await;
                if matches!(applied, Attempt::Written(_)) {
                    proposals.forward_seconds.observe(begin.elapsed());
                }
                applied
            }
            Err(ForwardError::NotProposed(_)) => Attempt::NotWritten,
            Err(ForwardError::Overloaded(_)) => Attempt::Failed(ProposeError::Overloaded),
            Err(ForwardError::Unknown { .. }) => Attempt::Failed(ProposeError::Unknown),
        }
    }

    /// Resolves once another node is the leader. A hung leader may never respond, but it does get replaced.
    async fn deposed(&self, leader: u64) {
        let same = [Leader::Other(leader), Leader::Unknown];
        self.consensus.until_leader(|now| !same.contains(&now)).await;
    }

    async fn applied_here(&self, leader: u64, written: Written, deadline: Instant) -> Attempt {
        let position = LogPosition { term: written.term, index: written.log_index };
        if self.consensus.reached_committed(leader, position, deadline).await {
            Attempt::Written(written)
        } else {
            Attempt::Failed(ProposeError::Unknown)
        }
    }
}

fn end(mut span: Span, attempt: &Attempt) {
    match attempt {
        Attempt::Written(written) => span.set("log_index", AttributeValue::Number(written.log_index)),
        Attempt::NotWritten => span.fail("not_written"),
        Attempt::Failed(error) => span.fail(error.reason()),
    }
}

fn answer(proposals: impl IntoIterator<Item = Proposal>, error: ProposeError) {
    for proposal in proposals {
        // Ignore send errors: the caller has stopped waiting.
        let error = proposal.request.error(error);
        drop(proposal.reply.send(Err(error)));
    }
}

fn distribute(written: Written, batch: Vec<Proposal>) {
    let Written { log_index, term, outcomes } = written;
    let mut outcomes = outcomes.into_iter();
    for proposal in batch {
        let wanted = proposal.request.commands.count() as usize;
        let outcomes: Vec<Outcome> = outcomes.by_ref().take(wanted).collect();
        let answer = if outcomes.len() == wanted {
            proposal.request.answer(Written { log_index, term, outcomes })
        } else {
            Err(ProposeError::Unknown)
        };
        drop(proposal.reply.send(answer));
    }
}
