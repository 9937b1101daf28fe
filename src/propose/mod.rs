//! Group commit: commands that arrive while one batch is in flight form the next batch.
//!
//! Before a batch is sent, requests already waiting on this node's sockets are read. Under load, the leader
//! also lingers briefly for more commands. Deferrable commands wait longer.
//!
//! The leader appends its batches to the log. A follower forwards its batches to the leader, which merges
//! them into its own. A proposal completes only after this node has applied it, which gives clients
//! read-your-writes consistency on this node.
//!
//! This module is the only barrier for storage formats: a proposal waits until the cluster uses one that supports it,
//! and never less than [`StorageFormat::OLDEST_WRITTEN`].

mod batch_queue;
mod client_token;
mod route;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::sync::{Arc, Weak};
use std::time::Duration;

pub use batch_queue::Batcher;
pub(crate) use batch_queue::FLUSH_INTERVAL;
use batch_queue::{BatchQueue, FlushSchedule};
pub use client_token::ClientToken;
use route::BatchRouter;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::{Command, RetryPolicy};
use rs_registry_core::encoding::EncodedCommands;
use rs_registry_core::registry::{Author, ClientPath, CommandOutcome, InstanceKey, Origin};
use rs_registry_support::metrics::{FailedProposals, GaugeGuard};
use rs_registry_support::runtime::WallClock;
use rs_registry_support::trace::TraceContext;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::config::Config;
use crate::peers::{CommittedBatch, ForwardedBatch, Peers};
use crate::raft::Consensus;
use crate::state_machine::StateMachine;

/// Maximum number of queued proposals. Further proposals are rejected.
const QUEUE_CAPACITY: usize = 16_384;
const RESET_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("too many pending writes; nothing was written, try again")]
    Overloaded,
    #[error("this node is not the leader; nothing was written")]
    NotLeader,
    #[error("timed out waiting for a leader with a quorum")]
    NoQuorum,
    #[error("timed out or lost the leader; the write may or may not have been applied")]
    Unknown,
    #[error("Raft has stopped on this node; check its logs")]
    Stopped,
    #[error("a node runs an older version that does not support this write; upgrade every node first")]
    UnsupportedFormat,
    #[error("the cluster is still bootstrapping; nothing was written, try again")]
    Bootstrapping,
    #[error("the client disconnected; nothing was written")]
    ClientDisconnected,
}

/// Commands to propose, classified by origin.
pub enum Submission<'a> {
    /// Client or Eureka peer commands. Forwarded to the leader, and dropped if the client disconnects.
    Client {
        commands: &'a [Command],
        author: &'a Author,
        token: Option<ClientToken>,
        connection: &'a ClientConnection,
        mode: WriteMode,
    },
    /// Commands from a leader-only task. They fail if this node is no longer the leader.
    Leader(&'a [Command]),
    /// Commands that record what this node has observed of its clients. Forwarded to the leader.
    Observation(&'a [Command]),
    /// Commands that import the initial registry. Forwarded to the leader, and never retried.
    InitialImport(&'a [Command]),
    /// From a follower. They fail if this node is not the leader.
    Forwarded(ForwardedBatch),
}

/// How a client's commands are batched and retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    /// One command, which is retried after a leader change if that is safe.
    Immediate,
    /// Like `Immediate`, but the command may wait up to 100 ms to share a log entry with others.
    Deferrable,
    /// Any number of commands, which are never retried.
    Batch,
}

impl ProposeError {
    fn for_missing_format(required: StorageFormat) -> Self {
        if required == StorageFormat::OLDEST_WRITTEN { Self::Bootstrapping } else { Self::UnsupportedFormat }
    }

    fn as_label(self) -> &'static str {
        match self {
            ProposeError::Overloaded => "overloaded",
            ProposeError::NotLeader => "not_leader",
            ProposeError::NoQuorum | ProposeError::Bootstrapping => "no_quorum",
            ProposeError::Unknown => "unknown",
            ProposeError::Stopped => "stopped",
            ProposeError::UnsupportedFormat => "too_new",
            ProposeError::ClientDisconnected => "client_gone",
        }
    }

    fn count(self, failed: &FailedProposals) {
        let counter = match self {
            // Counted at the point of detection, because the request future is usually dropped by now.
            ProposeError::ClientDisconnected => return,
            ProposeError::Overloaded => &failed.overloaded,
            ProposeError::NotLeader => &failed.not_leader,
            ProposeError::NoQuorum | ProposeError::Bootstrapping => &failed.no_quorum,
            ProposeError::Unknown => &failed.unknown,
            ProposeError::Stopped => &failed.stopped,
            ProposeError::UnsupportedFormat => &failed.too_new,
        };
        counter.inc();
    }
}

type ProposeResult = Result<CommittedBatch, ProposeError>;

/// Who submitted a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProposalSource {
    Client,
    /// A replicating Eureka server. It has a shorter timeout than clients and retries on its own.
    EurekaServer,
    /// A follower that forwarded its clients' commands. They must not be forwarded again.
    Peer,
    /// The leader itself. Its commands are only valid while this node remains the leader.
    Leader,
    /// This node's import of the initial registry.
    Importer,
    Prober,
}

impl ProposalSource {
    fn may_be_forwarded(self) -> bool {
        matches!(self, Self::Client | Self::EurekaServer | Self::Importer | Self::Prober)
    }

    fn of(command: &Command) -> Self {
        match command.properties().origin {
            Some(Origin::Replication) => Self::EurekaServer,
            _ => Self::Client,
        }
    }
}

/// The commands submitted by one caller.
struct ProposalRequest {
    commands: EncodedCommands,
    retry: RetryAction,
    /// Whether an earlier attempt had an unknown outcome.
    may_be_written: bool,
    source: ProposalSource,
    client: ClientConnection,
    /// Whether the commands may wait up to 100 ms to share a batch with others.
    deferrable: bool,
    /// The request's span, if it is traced.
    span: Option<TraceContext>,
}

struct Proposal {
    request: ProposalRequest,
    /// When the caller stops waiting.
    deadline: Instant,
    reply: oneshot::Sender<ProposeResult>,
}

impl Proposal {
    /// Whether the caller has stopped waiting or its client has disconnected.
    fn is_abandoned(&self) -> bool {
        inject!(ProposesAbandonedWrites => return false);
        self.reply.is_closed() || self.request.client.is_disconnected()
    }
}

fn encode_all(commands: &[Command], author: &Author, path: ClientPath) -> EncodedCommands {
    let mut encoded = EncodedCommands::default();
    for command in commands {
        encoded.append(&EncodedCommands::with_sender(command, author, path));
    }
    encoded
}

/// A handle for proposing commands. Clones share one queue.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Proposal>,
    write_timeout: Duration,
    /// For commands that a Eureka server replicates.
    replication_timeout: Duration,
    consensus: Consensus,
    stalled_since: watch::Receiver<Option<Instant>>,
    machine: StateMachine,
}

impl Proposer {
    /// Creates a proposer and its batcher, which the caller must run.
    pub fn new(
        config: &Config,
        consensus: Consensus,
        peers: Arc<Peers>,
        wall_clock: WallClock,
    ) -> (Self, Batcher) {
        let (queue, proposals) = mpsc::channel(QUEUE_CAPACITY);
        let machine = consensus.machine().clone();
        let write_timeout = Duration::from_millis(config.write_timeout_ms);
        let replication_timeout = Duration::from_millis(config.replication_timeout_ms);
        let flush_schedule = FlushSchedule::new(wall_clock.clone(), write_timeout);
        let route = BatchRouter { consensus: consensus.clone(), peers, wall_clock, queue: queue.downgrade() };
        let (stalled_tx, stalled_since) = watch::channel(None);
        let batcher =
            Batcher { queue: BatchQueue::new(proposals), flush_schedule, route, stalled_since: stalled_tx };
        (Self { queue, write_timeout, replication_timeout, consensus, stalled_since, machine }, batcher)
    }

    /// How long proposals have been pending on this node without any being committed.
    pub(crate) fn stalled_for(&self) -> Duration {
        let batches = self.stalled_since.borrow().map_or(Duration::ZERO, |since| since.elapsed());
        // A batch that has timed out is no longer in flight, but its entry still blocks the log.
        batches.max(self.consensus.oldest_write_age())
    }

    /// Waits until this leader has applied the entries that were already in its log. Never returns on a follower.
    pub async fn wait_for_inherited_log(&self) {
        const RETRY_DELAY: Duration = Duration::from_millis(50);
        loop {
            if let Some(index) = self.consensus.read_index().await {
                drop(self.machine.applied_index().wait_for(|applied| *applied >= index).await);
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Like [`Consensus::while_leading`], for `work` that proposes commands. It starts once the storage format accepts them,
    /// so that it never plans from a state that is about to be migrated.
    pub async fn while_leading<F: Future<Output = ()>>(&self, work: impl Fn() -> F) {
        self.wait_for_format(StorageFormat::OLDEST_WRITTEN).await;
        self.consensus.while_leading(work).await;
    }

    /// Proposes commands as part of one log entry, and returns their outcomes in order.
    ///
    /// After [`ProposeError::Unknown`] or [`ProposeError::Stopped`], the commands may still be committed.
    pub async fn propose(&self, submission: Submission<'_>) -> ProposeResult {
        let request = match submission {
            Submission::Client { commands: [], .. }
            | Submission::Leader([])
            | Submission::Observation([])
            | Submission::InitialImport([]) => {
                return Ok(CommittedBatch { log_index: 0, term: 0, outcomes: Vec::new() });
            }
            Submission::Client { commands: commands @ [first, ..], author, token, connection, mode } => {
                let token = token.filter(|token| token.is_running_out(commands, &self.machine.view()));
                let issuer = token.map(|token| token.issuer);
                let path = ClientPath { node_id: self.consensus.node_id(), issuer };
                let (commands, retry) = self.encode(commands, author, path, mode);
                let request = self.request(commands, ProposalSource::of(first), connection);
                ProposalRequest { retry, deferrable: mode == WriteMode::Deferrable, ..request }
            }
            Submission::Leader(commands) => self.own_request(commands, ProposalSource::Leader),
            Submission::Observation(commands) => self.own_request(commands, ProposalSource::Prober),
            Submission::InitialImport(commands) => {
                let commands = encode_all(commands, &Author::default(), ClientPath::default());
                self.request(commands, ProposalSource::Importer, &ClientConnection::default())
            }
            Submission::Forwarded(ForwardedBatch { commands, deferrable, span, .. }) => {
                let request = self.request(commands, ProposalSource::Peer, &ClientConnection::default());
                ProposalRequest { deferrable, span, ..request }
            }
        };
        let _pending = GaugeGuard::new(&self.machine.metrics().proposals.pending);
        self.enqueue_and_wait(request)
            .await
            .inspect_err(|error| error.count(&self.machine.metrics().proposals.failed))
    }

    fn own_request(&self, commands: &[Command], source: ProposalSource) -> ProposalRequest {
        let (commands, retry) =
            self.encode(commands, &Author::default(), ClientPath::default(), WriteMode::Immediate);
        let request = self.request(commands, source, &ClientConnection::default());
        ProposalRequest { retry, ..request }
    }

    fn encode(
        &self,
        commands: &[Command],
        author: &Author,
        path: ClientPath,
        mode: WriteMode,
    ) -> (EncodedCommands, RetryAction) {
        match commands {
            [command] if mode != WriteMode::Batch => {
                let retry = RetryAction::of(command, author, &self.machine);
                (EncodedCommands::with_sender(command, author, path), retry)
            }
            _ => (encode_all(commands, author, path), RetryAction::Never),
        }
    }

    /// Builds a request that is neither deferred nor retried.
    fn request(
        &self,
        commands: EncodedCommands,
        source: ProposalSource,
        client: &ClientConnection,
    ) -> ProposalRequest {
        ProposalRequest {
            commands,
            retry: RetryAction::Never,
            may_be_written: false,
            source,
            client: client.clone(),
            deferrable: false,
            span: self.machine.metrics().traces.current(),
        }
    }

    async fn wait_for_format(&self, required: StorageFormat) {
        // Cannot fail: the state machine owns the sender.
        drop(self.machine.watch_format().wait_for(|format| *format >= required).await);
    }

    async fn enqueue_and_wait(&self, request: ProposalRequest) -> ProposeResult {
        let (reply, result) = oneshot::channel();
        let timeout = match request.source {
            ProposalSource::EurekaServer => self.replication_timeout,
            _ => self.write_timeout,
        };
        let deadline = Instant::now() + timeout;
        if let Some(required) = request.commands.required_format()
            && self.machine.format() < required
        {
            let raised = Box::pin(tokio::time::timeout_at(deadline, self.wait_for_format(required)));
            raised.await.map_err(|_| ProposeError::for_missing_format(required))?;
        }
        // Order client writes after the initial registry: a heartbeat then finds its lease, and the import
        // cannot undo a deregistration.
        let gate = self.machine.import_gate();
        if matches!(request.source, ProposalSource::Client | ProposalSource::EurekaServer) && !gate.is_open()
        {
            let opened = Box::pin(tokio::time::timeout_at(deadline, gate.wait_until_open()));
            opened.await.map_err(|_| ProposeError::Bootstrapping)?;
        }
        self.queue.try_send(Proposal { request, deadline, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped,
        })?;
        // Enforce the deadline here: if the leader hangs, the batch waits for its proposals' latest deadline.
        match tokio::time::timeout_at(deadline, result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
        }
    }
}

pub trait ClientSocket: Debug + Send + Sync {
    /// Whether the client has closed the connection. A half-close is indistinguishable from a full close.
    fn is_closed(&self) -> bool;

    /// Whether the kernel holds input that this process has not read.
    fn has_unread_input(&self) -> bool {
        false
    }

    /// Whether the client may have canceled a request with input that is not processed yet. Only HTTP/2 can
    /// cancel a request without closing the connection.
    fn may_have_pending_reset(&self) -> bool {
        false
    }

    /// Makes the connection fail within seconds if the client's host dies.
    fn enable_keepalive(&self) {}
}

/// The connection that a write arrived on. The default value has none and is used for internal writes.
///
/// A client that timed out closes its connection or resets its HTTP/2 stream, and may since have sent a newer
/// write to another node. A node that was frozen in the meantime still has the stale request in a socket or queue
/// and must drop it.
#[derive(Debug, Clone, Default)]
pub struct ClientConnection(Option<Weak<dyn ClientSocket>>);

impl ClientConnection {
    pub fn new<S: ClientSocket + 'static>(socket: &Arc<S>) -> Self {
        let socket = Arc::downgrade(socket);
        Self(Some(socket))
    }

    /// Whether the client has disconnected. If so, its write must be dropped unless it is already in flight.
    pub fn is_disconnected(&self) -> bool {
        self.0.as_ref().is_some_and(|socket| socket.upgrade().is_none_or(|socket| socket.is_closed()))
    }

    pub fn has_unread_input(&self) -> bool {
        self.socket().is_some_and(|socket| socket.has_unread_input())
    }

    pub fn enable_keepalive(&self) {
        if let Some(socket) = self.socket() {
            socket.enable_keepalive();
        }
    }

    /// Waits until the server has processed the client's stream resets, which drops the canceled requests.
    pub async fn resets_processed(&self) {
        while self.may_have_pending_reset() {
            tokio::time::sleep(RESET_POLL_INTERVAL).await;
        }
    }

    fn may_have_pending_reset(&self) -> bool {
        self.socket().is_some_and(|socket| socket.may_have_pending_reset())
    }

    fn socket(&self) -> Option<Arc<dyn ClientSocket>> {
        self.0.as_ref()?.upgrade()
    }
}

/// What to do with a command when the leader is lost before it responds. Not all clients retry on their own.
#[derive(Debug)]
pub(crate) enum RetryAction {
    /// Do not retry. The caller gets [`ProposeError::Unknown`].
    Never,
    /// Resend the same commands.
    Resend,
    /// Send these commands instead. They are a no-op if the originals were committed.
    Replace(EncodedCommands),
    /// The replacement commands from [`RetryAction::Replace`] have been sent.
    Replaced,
}

impl RetryAction {
    pub(crate) fn of(command: &Command, author: &Author, machine: &StateMachine) -> Self {
        match command.properties().retry {
            RetryPolicy::Never => Self::Never,
            RetryPolicy::Idempotent => Self::Resend,
            RetryPolicy::AsCancelUnrenewed { key } => {
                cancel_unrenewed(key, author, machine).map_or(Self::Never, Self::Replace)
            }
        }
    }
}

/// Returns `None` if the lease does not exist.
fn cancel_unrenewed(key: &InstanceKey, author: &Author, machine: &StateMachine) -> Option<EncodedCommands> {
    let renew_seq = machine
        .with_registry(|registry| registry.get(key).map(|registration| registration.lease.renew_seq))?;
    let command = Command::CancelUnrenewed { key: key.clone(), renew_seq };
    Some(EncodedCommands::with_sender(&command, author, ClientPath::default()))
}

impl ProposalRequest {
    /// Converts this request into its retry. Returns false if it must not be retried.
    pub(crate) fn prepare_retry(&mut self) -> bool {
        self.may_be_written = true;
        match std::mem::replace(&mut self.retry, RetryAction::Replaced) {
            RetryAction::Replace(commands) => self.commands = commands,
            other => self.retry = other,
        }
        !matches!(self.retry, RetryAction::Never)
    }

    /// Maps an error for the caller. After a failed retry the outcome is unknown, because the first attempt
    /// may have been committed.
    pub(crate) fn caller_error(&self, caller_error: ProposeError) -> ProposeError {
        if self.may_be_written { ProposeError::Unknown } else { caller_error }
    }

    /// Maps a committed result for the caller. If a retried deregistration finds no lease, the outcome is
    /// unknown: either the first attempt or another write may have removed it.
    pub(crate) fn caller_result(&self, written: CommittedBatch) -> ProposeResult {
        match (&self.retry, written.outcomes.as_slice()) {
            (RetryAction::Replaced, [CommandOutcome::NotFound]) => Err(ProposeError::Unknown),
            _ => Ok(written),
        }
    }
}
