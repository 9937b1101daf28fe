//! Runs a drain: takes instances out of service, waits for callers to see that, then waits for their caches
//! to expire.

pub(crate) mod advice;
mod callers;
pub(crate) mod guard;
mod peers;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use callers::DrainCallers;
use callers::PendingCallers;
use futures_util::FutureExt;
use guard::{TakeOutError, WRITE_BATCH_SIZE};
use peers::PeerWait;
use rs_registry_api::readers::{DRAIN_INTERRUPTED_REASON, DRAIN_TIMED_OUT_REASON};
use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    CommandOutcome, InstanceKey, LaneApp, LeaseOwner, Origin, Registry, Status,
};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};

use crate::auth::AuditedProposer;
use crate::auth::audit::Requester;
use crate::context::NodeContext;
use crate::peers::CommittedBatch;
use crate::propose::{ProposeError, WriteMode};
use crate::readers::ReaderQuery;

/// Bounded because each drain repeatedly polls the other nodes.
pub(crate) const MAX_CONCURRENT_DRAINS: usize = 500;
/// Maximum number of callers or missing instances listed in a response.
pub(crate) const MAX_LISTED: usize = 20;
/// Minimum wait after a change is delivered, so that clients have time to apply it.
const MIN_SETTLE: Duration = Duration::from_millis(300);
/// The interval between checks of the callers grows from the initial to the maximum value.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval when the last caller is about to fetch.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between checks for interruption while a drain waits for client-side caches to expire.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// `FinishDrain` is retried in case the leader has just failed.
const FINISH_ATTEMPTS: usize = 3;

/// The parts of a node that all drains share.
pub(crate) struct DrainContext {
    node: Arc<NodeContext>,
    writes: AuditedProposer,
    permits: Arc<Semaphore>,
}

impl DrainContext {
    pub(crate) fn new(node: Arc<NodeContext>, writes: AuditedProposer) -> Self {
        Self { node, writes, permits: Arc::new(Semaphore::new(MAX_CONCURRENT_DRAINS)) }
    }

    async fn commit(
        &self,
        requester: &Requester,
        commands: &[Command],
    ) -> Result<CommittedBatch, ProposeError> {
        self.writes.commit(requester, commands, WriteMode::Batch).await
    }
}

/// What a request for a drain says about its risks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DrainPolicy {
    /// Whether to reject the drain if an application cannot spare the instances.
    pub keeps_minimum: bool,
    /// Whether every caller leaves a frozen node within seconds, and never backs off.
    pub has_known_callers: bool,
}

/// How long a drain waits in each phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DrainTimeouts {
    /// Maximum wait for callers to fetch the change.
    pub timeout: Duration,
    /// Additional wait for client-side caches to expire.
    pub settle: Duration,
    /// How long to wait for clients of Eureka peers and other sites. Defaults to the worst-case delay.
    pub peer_wait: Option<Duration>,
}

/// The current phase or the outcome of a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DrainProgress {
    Waiting(PendingCallers),
    Settling { remaining: Duration },
    Ended(DrainOutcome),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DrainOutcome {
    /// All callers have seen the change, and their caches have expired.
    Drained,
    TimedOut(PendingCallers),
    /// This instance was returned to service during the drain.
    BackInService(InstanceKey),
    /// The node is shutting down; the client must retry on another node.
    ShuttingDown,
}

/// A drain in progress. It is finalized even if dropped early, as on a client disconnect: the instances stay
/// out of service until they re-register.
pub(crate) struct Drain {
    context: Arc<DrainContext>,
    requester: Requester,
    keys: Vec<InstanceKey>,
    /// Requested instances that are not registered.
    pub missing: Vec<InstanceKey>,
    timeouts: DrainTimeouts,
    callers: DrainCallers,
    /// `None` if none of the instances is replicated to a peer.
    pub peer_wait: Option<PeerWait>,
    /// The log index that must be delivered to every caller.
    pub index: u64,
    pub start: Instant,
    phase: DrainPhase,
    /// When the last caller is expected to fetch again, if known.
    due: Option<Instant>,
    /// Whether re-registering clears the override of every instance. Set when the drain ends.
    pub ends_with_registration: Option<bool>,
    _permit: OwnedSemaphorePermit,
}

#[derive(Debug, Clone, Copy)]
enum DrainPhase {
    Starting,
    AwaitingReaders,
    Settling { until: Instant },
    Finished,
}

impl Drain {
    /// Takes the instances out of service. The request must already be authorized.
    pub(crate) async fn start(
        context: &Arc<DrainContext>,
        requester: &Requester,
        keys: Vec<InstanceKey>,
        timeouts: DrainTimeouts,
        policy: DrainPolicy,
    ) -> Result<Self, TakeOutError> {
        let permit = context.permits.clone().try_acquire_owned().map_err(|_| ProposeError::Overloaded)?;
        let mut drain = Self {
            context: context.clone(),
            requester: requester.clone(),
            callers: DrainCallers::new(keys.iter().cloned()).with_known_callers(policy.has_known_callers),
            keys,
            missing: Vec::new(),
            timeouts: DrainTimeouts { settle: timeouts.settle.max(MIN_SETTLE), ..timeouts },
            peer_wait: None,
            index: 0,
            start: Instant::now(),
            phase: DrainPhase::Starting,
            due: None,
            ends_with_registration: None,
            _permit: permit,
        };
        drain.take_out_of_service(policy.keeps_minimum).await?;
        // That write has just advanced the log time.
        context.node.state_machine.with_registry(|registry| {
            drain.callers.record_faults(
                registry.path_faults(),
                context.node.config.node_id,
                registry.now_ms(),
                Instant::now(),
            );
        });
        drain.peer_wait = drain.last_replicated_change_ms().and_then(|changed_ms| {
            PeerWait::new(&context.node.config.eureka_peer, changed_ms, timeouts.peer_wait, timeouts.timeout)
        });
        Ok(drain)
    }

    /// The log time by which all replicated instances were out of service. Instances in lanes are not sent to peers.
    fn last_replicated_change_ms(&self) -> Option<i64> {
        let changed_ms = |key: &InstanceKey| {
            let registration =
                self.context.node.state_machine.with_registry(|registry| registry.get(key).cloned())?;
            if LaneApp::from_instance(&key.app, &registration.instance).is_some() {
                return None;
            }
            // Either time can be that of a later write that changed nothing, and that peers therefore never get.
            let overridden_ms =
                registration.override_origin.as_ref().map_or(i64::MAX, |origin| origin.since_ms);
            Some(overridden_ms.min(registration.last_updated_ms))
        };
        self.keys.iter().filter_map(changed_ms).max()
    }

    async fn take_out_of_service(&mut self, keeps_minimum: bool) -> Result<(), TakeOutError> {
        let mut registered = Vec::with_capacity(self.keys.len());
        let requested = self.keys.clone();
        for (keys, guarded) in guard::batches(&requested, keeps_minimum) {
            let mut commands: Vec<Command> =
                keys.iter().filter_map(|key| self.replace_imported_override(key)).collect();
            let replaced = commands.len();
            commands.extend(keys.iter().map(|key| Command::StartDrain { key: key.clone() }));
            let written = match self.context.commit_guarded(&self.requester, guarded, commands).await {
                Err(rejection @ TakeOutError::BelowMinimum(_)) => {
                    // The others may belong to another drain, which this one must not finish.
                    self.keys = registered;
                    return Err(rejection);
                }
                written => written?,
            };
            self.index = written.log_index;
            for (key, outcome) in keys.iter().zip(written.outcomes.into_iter().skip(replaced)) {
                let found = if outcome == CommandOutcome::Done { &mut registered } else { &mut self.missing };
                found.push(key.clone());
            }
        }
        self.keys = registered;
        // If the instances were already out of service, this log entry is a no-op for readers.
        self.index = self.index.min(self.context.node.state_machine.view().index());
        Ok(())
    }

    /// An imported copy lags, so its override may be that of a process that has since restarted on Eureka. Repeating
    /// that override would be a no-op: Eureka would not get it, and the import would end it. Passing through `DOWN` in
    /// the same log entry makes it a new one, and unlike a removal never lists the instance as `UP`.
    fn replace_imported_override(&self, key: &InstanceKey) -> Option<Command> {
        let existing =
            self.context.node.state_machine.with_registry(|registry| registry.get(key).cloned())?;
        let may_be_stale = existing.lease.owner == LeaseOwner::Import
            && existing.overridden == Some(Status::OutOfService)
            && !existing.is_pinned();
        may_be_stale.then(|| set_status(key, Status::Down))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Waits for one poll interval and returns the progress, or `None` once the drain has ended.
    pub(crate) async fn next(&mut self) -> Option<DrainProgress> {
        let progress = match self.phase {
            DrainPhase::Finished => return None,
            DrainPhase::Starting => {
                self.phase = DrainPhase::AwaitingReaders;
                self.check_callers().await
            }
            DrainPhase::AwaitingReaders => {
                sleep(poll_interval(self.start.elapsed(), self.due, Instant::now())).await;
                self.check_callers().await
            }
            DrainPhase::Settling { until } => {
                sleep_until(until.min(Instant::now() + CHECK_INTERVAL)).await;
                match self.interruption() {
                    Some(outcome) => DrainProgress::Ended(outcome),
                    None if Instant::now() >= until => DrainProgress::Ended(DrainOutcome::Drained),
                    None => {
                        DrainProgress::Settling { remaining: until.saturating_duration_since(Instant::now()) }
                    }
                }
            }
        };
        if let DrainProgress::Ended(outcome) = &progress {
            let requester = match outcome {
                DrainOutcome::Drained => self.requester.clone(),
                DrainOutcome::TimedOut(_) => self.requester.with_reason(Some(DRAIN_TIMED_OUT_REASON.into())),
                DrainOutcome::BackInService(_) | DrainOutcome::ShuttingDown => {
                    self.requester.with_reason(Some(DRAIN_INTERRUPTED_REASON.into()))
                }
            };
            // Commit this before responding: a replacement with the same ID may register right afterward.
            self.ends_with_registration = Some(finish(&self.context, &requester, &self.keys).await);
            self.phase = DrainPhase::Finished;
        }
        Some(progress)
    }

    async fn check_callers(&mut self) -> DrainProgress {
        if let Some(outcome) = self.interruption() {
            return DrainProgress::Ended(outcome);
        }
        let mut applications: Vec<String> = self.keys.iter().map(|key| key.app.to_string()).collect();
        applications.dedup();
        let query = ReaderQuery {
            behind: Some(self.index),
            applications,
            drained: self.keys.clone(),
            ..ReaderQuery::default()
        };
        let found = self.callers.query(&self.context.node.peers, &self.context.node.readers, query).await;
        let now = Instant::now();
        let mut behind = self.callers.check(found, now);
        if let Some(wait) = &mut self.peer_wait {
            let progress =
                self.context.node.state_machine.with_registry(|registry| registry.peer_progress().clone());
            wait.record(&progress, now - self.start);
            behind.peers.clone_from(&wait.unaccepted);
        }
        self.due = behind.due(now);
        if behind.is_empty() {
            let peers_done =
                self.start + self.peer_wait.as_ref().map_or(Duration::ZERO, PeerWait::ends_after);
            let until = now.max(peers_done) + self.timeouts.settle;
            self.phase = DrainPhase::Settling { until };
            DrainProgress::Settling { remaining: until - now }
        } else if now >= self.start + self.timeouts.timeout {
            DrainProgress::Ended(DrainOutcome::TimedOut(behind))
        } else {
            DrainProgress::Waiting(behind)
        }
    }

    fn interruption(&self) -> Option<DrainOutcome> {
        if self.context.node.serving.is_stopping() {
            return Some(DrainOutcome::ShuttingDown);
        }
        let is_up = |key: &&InstanceKey| {
            let status = |registry: &Registry| registry.get(key).map(|found| found.status);
            self.context.node.state_machine.with_registry(status) == Some(Status::Up)
        };
        self.keys.iter().find(is_up).cloned().map(DrainOutcome::BackInService)
    }
}

fn set_status(key: &InstanceKey, status: Status) -> Command {
    Command::SetStatus {
        key: key.clone(),
        status,
        last_dirty_ms: None,
        until_removed: false,
        origin: Origin::Client,
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        if let (
            DrainPhase::Starting | DrainPhase::AwaitingReaders | DrainPhase::Settling { .. },
            Ok(runtime),
        ) = (self.phase, Handle::try_current())
        {
            let context = self.context.clone();
            let requester = self.requester.with_reason(Some(DRAIN_INTERRUPTED_REASON.into()));
            let keys = std::mem::take(&mut self.keys);
            // The request's task is ending, so spawn a new one. The write timeouts bound its lifetime.
            runtime.spawn(async move { finish(&context, &requester, &keys).await }.boxed());
        }
    }
}

/// The delay before the next check. It grows over time, but shrinks when the last caller is due to fetch.
fn poll_interval(waited: Duration, due: Option<Instant>, now: Instant) -> Duration {
    let backoff = (waited / 8).clamp(INITIAL_POLL_INTERVAL, MAX_POLL_INTERVAL);
    let from_due = due.map(|due| match now.checked_duration_since(due) {
        Some(late) => late / 2,
        None => due - now,
    });
    from_due.map_or(backoff, |from_due| backoff.min(from_due.max(MIN_POLL_INTERVAL)))
}

/// Marks each override to be cleared by the next registration, which may come from a replacement with the
/// same ID. Returns whether all overrides were marked.
async fn finish(context: &DrainContext, requester: &Requester, keys: &[InstanceKey]) -> bool {
    let requester = &requester.without_connection();
    let mut all_marked = true;
    for keys in keys.chunks(WRITE_BATCH_SIZE) {
        let commands: Vec<Command> =
            keys.iter().map(|key| Command::FinishDrain { key: key.clone() }).collect();
        all_marked &= write_finish(context, requester, &commands).await;
    }
    all_marked
}

async fn write_finish(context: &DrainContext, requester: &Requester, commands: &[Command]) -> bool {
    for _ in 0..FINISH_ATTEMPTS {
        match context.commit(requester, commands).await {
            // On a conflict, an operator override exists and will also apply to the replacement instance.
            Ok(written) => return !written.outcomes.contains(&CommandOutcome::Conflict(None)),
            Err(error @ (ProposeError::UnsupportedFormat | ProposeError::Stopped)) => {
                tracing::debug!(
                    %error,
                    "cannot finish drain; instances stay out of service until the override is removed"
                );
                return false;
            }
            Err(_) => sleep(INITIAL_POLL_INTERVAL).await,
        }
    }
    tracing::warn!(
        instances = commands.len(),
        "failed to finish drain; instances stay out of service until their override is removed"
    );
    false
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rs_registry_core::view::View;

    use super::*;
    use crate::readers::{CacheBehavior, Interest, ReadRequester, ReaderId, ReaderTracker};

    const MS: Duration = Duration::from_millis(1);

    /// Simulates the time from a change until a drain sees that all clients have read it. Each client is
    /// `(agent, has_cookie, first fetch in ms)` and fetches every two seconds.
    fn propagation_time(clients: &[(&'static str, bool, u32)], change: Duration) -> Duration {
        let readers = ReaderTracker::new(|| Arc::new(View::default()), false);
        let start = Instant::now() + 1000 * MS;
        let fetches = |(agent, has_cookie, first): &(&'static str, bool, u32)| {
            let (agent, has_cookie, first) = (*agent, *has_cookie, *first);
            let cookie = has_cookie.then(|| ReaderId::from_u64(first.into()));
            let requester = ReadRequester { address: Ipv4Addr::LOCALHOST.into(), agent, cookie };
            // Each response adds 3 ms.
            (0..20).map(move |round| ((first + 2003 * round) * MS, requester))
        };
        let mut fetches: Vec<(Duration, ReadRequester<'_>)> = clients.iter().flat_map(fetches).collect();
        fetches.sort_by_key(|(time, _)| *time);
        let (mut fetches, mut time) = (fetches.into_iter().peekable(), change);
        loop {
            while let Some((at, requester)) = fetches.next_if(|(at, _)| *at <= time) {
                let reading =
                    readers.begin(requester, Interest::Everything, CacheBehavior::Unknown, start + at);
                reading.delivered(if at < change { 1 } else { 2 }, start + at + 3 * MS);
            }
            let now = start + time;
            let behind = readers.behind(2, now).into_iter().map(|reader| (1, reader)).collect();
            let behind = PendingCallers { readers: behind, ..PendingCallers::default() };
            if behind.is_empty() {
                return time - change;
            }
            time += poll_interval(time - change, behind.due(now), now);
        }
    }

    #[test]
    fn drain_completes_within_fetch_interval_plus_500ms() {
        let single = [("Java", true, 700)];
        let several =
            [("Java", true, 100), ("Python", false, 400), ("node", true, 900), ("node", false, 1500)];
        let identical = [("Python", false, 100), ("Python", false, 500), ("Python", false, 1700)];
        for clients in [&single[..], &several, &identical] {
            for change in (0..20).map(|step| (13_000 + 101 * step) * MS) {
                let elapsed = propagation_time(clients, change) + MIN_SETTLE;
                assert!(elapsed <= 2500 * MS, "{elapsed:?} for {clients:?} after a change at {change:?}");
            }
        }
    }

    #[test]
    fn poll_interval_shrinks_when_last_caller_is_due() {
        let now = Instant::now() + 9000 * MS;
        assert_eq!(poll_interval(Duration::ZERO, None, now), INITIAL_POLL_INTERVAL);
        assert_eq!(poll_interval(2000 * MS, None, now), 250 * MS);
        assert_eq!(poll_interval(2000 * MS, Some(now + 70 * MS), now), 70 * MS);
        assert_eq!(poll_interval(2000 * MS, Some(now + 900 * MS), now), 250 * MS);
        assert_eq!(poll_interval(2000 * MS, Some(now), now), MIN_POLL_INTERVAL);
        assert_eq!(poll_interval(2000 * MS, Some(now - 100 * MS), now), 50 * MS);
        assert_eq!(poll_interval(60_000 * MS, Some(now - 9000 * MS), now), MAX_POLL_INTERVAL);
    }
}
