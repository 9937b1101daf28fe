//! Runs a drain: takes instances out of service, waits for callers to see that, then waits for their caches
//! to expire.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{Key, LaneApp, Origin, Outcome, Registry, Status};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};

use super::callers::{Behind, Callers};
use super::peer_wait::PeerWait;
use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::state::AppState;
use crate::raft::propose::ProposeError;
use crate::readers::ReaderQuery;

/// Callers need time to process a change after it is delivered.
const SHORTEST_SETTLE: Duration = Duration::from_millis(300);
/// The interval between checks of the callers grows from the initial to the maximum value.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_secs(1);
/// Poll interval when the last caller is about to fetch.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
/// How often a settling drain checks whether it was interrupted.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of instances per log entry.
const WRITTEN_AT_ONCE: usize = 500;
/// `FinishDrain` is retried in case the leader has just failed.
const FINISH_ATTEMPTS: usize = 3;

/// How long a drain waits in each phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// Maximum wait for callers to fetch the change.
    pub timeout: Duration,
    /// Additional wait for client-side caches to expire.
    pub settle: Duration,
    /// Wait for clients of Eureka peers and other sites. `None` assumes their worst case.
    pub peer_wait: Option<Duration>,
}

/// The current phase or the outcome of a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    Waiting(Behind),
    Settling { left: Duration },
    Ended(End),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// All callers have seen the change, and their caches have expired.
    Drained,
    TimedOut(Behind),
    /// This instance was returned to service during the drain.
    BackInService(Key),
    /// The node is shutting down; the client must retry on another node.
    NodeStops,
}

/// A drain in progress. Dropping it early, as on a client disconnect, still finishes it: the instances stay
/// out of service until they re-register.
pub struct Drain {
    state: Arc<AppState>,
    requester: Requester,
    keys: Vec<Key>,
    /// Requested instances that are not registered.
    pub missing: Vec<Key>,
    patience: Patience,
    callers: Callers,
    /// `None` if none of the instances is replicated to a peer.
    pub peer_wait: Option<PeerWait>,
    /// The log index that must be delivered to every caller.
    pub index: u64,
    pub begin: Instant,
    phase: Phase,
    /// When the last caller is expected to fetch again, if known.
    due: Option<Instant>,
    /// Whether re-registering clears the override of every instance. Set when the drain ends.
    pub ends_with_registration: Option<bool>,
    _place: OwnedSemaphorePermit,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Begins,
    Readers,
    Settles { until: Instant },
    Over,
}

impl Drain {
    /// Takes the instances out of service.
    ///
    /// # Errors
    /// Fails if the requester lacks permission for any instance, if too many drains are in progress, or if
    /// the write is not confirmed.
    pub async fn begin(
        state: &Arc<AppState>,
        requester: &Requester,
        keys: Vec<Key>,
        patience: Patience,
    ) -> Result<Self, HttpError> {
        state.check_change(requester, keys.iter().map(|key| &key.app))?;
        let place =
            state.following.drains.clone().try_acquire_owned().map_err(|_| ProposeError::Overloaded)?;
        let mut drain = Self {
            state: state.clone(),
            requester: requester.clone(),
            callers: Callers::new(keys.iter().cloned()),
            keys,
            missing: Vec::new(),
            patience: Patience { settle: patience.settle.max(SHORTEST_SETTLE), ..patience },
            peer_wait: None,
            index: 0,
            begin: Instant::now(),
            phase: Phase::Begins,
            due: None,
            ends_with_registration: None,
            _place: place,
        };
        drain.take_out_of_service().await?;
        drain.peer_wait = PeerWait::new(&state.config.eureka_peer, patience.peer_wait, patience.timeout)
            .filter(|_| drain.has_replicated_instance());
        Ok(drain)
    }

    /// Instances in lanes are not sent to peers.
    fn has_replicated_instance(&self) -> bool {
        self.keys.iter().any(|key| {
            let lane = |registry: &Registry| LaneApp::of(&key.app, &registry.get(key)?.instance);
            self.state.state_machine.with_registry(lane).is_none()
        })
    }

    async fn take_out_of_service(&mut self) -> Result<(), ProposeError> {
        let set = |key: &Key| Command::SetStatus {
            key: key.clone(),
            status: Status::OutOfService,
            last_dirty_ms: None,
            until_removed: false,
            origin: Origin::Client,
        };
        let mut there = Vec::with_capacity(self.keys.len());
        for keys in self.keys.chunks(WRITTEN_AT_ONCE) {
            let commands: Vec<Command> = keys.iter().map(set).collect();
            let written = self.state.write_together(&self.requester, &commands).await?;
            self.index = written.log_index;
            for (key, outcome) in keys.iter().zip(written.outcomes) {
                let found = if outcome == Outcome::Done { &mut there } else { &mut self.missing };
                found.push(key.clone());
            }
        }
        self.keys = there;
        // If the instances were already out of service, this entry changes nothing that readers see.
        self.index = self.index.min(self.state.state_machine.view().index());
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Waits for one poll interval and returns the progress, or `None` once the drain has ended.
    pub async fn next(&mut self) -> Option<Progress> {
        let progress = match self.phase {
            Phase::Over => return None,
            Phase::Begins => {
                self.phase = Phase::Readers;
                self.look().await
            }
            Phase::Readers => {
                sleep(pause(self.begin.elapsed(), self.due, Instant::now())).await;
                self.look().await
            }
            Phase::Settles { until } => {
                sleep_until(until.min(Instant::now() + CHECK_INTERVAL)).await;
                match self.interruption() {
                    Some(end) => Progress::Ended(end),
                    None if Instant::now() >= until => Progress::Ended(End::Drained),
                    None => Progress::Settling { left: until.saturating_duration_since(Instant::now()) },
                }
            }
        };
        if let Progress::Ended(_) = progress {
            // Commit this before responding: a replacement with the same ID may register right afterward.
            self.ends_with_registration = Some(finish(&self.state, &self.requester, &self.keys).await);
            self.phase = Phase::Over;
        }
        Some(progress)
    }

    async fn look(&mut self) -> Progress {
        if let Some(end) = self.interruption() {
            return Progress::Ended(end);
        }
        let mut applications: Vec<String> = self.keys.iter().map(|key| key.app.to_string()).collect();
        applications.dedup();
        let query = ReaderQuery { behind: Some(self.index), applications, ..ReaderQuery::default() };
        let (peers, readers) = (&self.state.cluster.peers, &self.state.readers);
        let everybody = ReaderQuery { behind: None, ..query.clone() };
        let behind = peers.readers_behind(readers, query);
        let found = if self.callers.know_themselves() {
            behind.await
        } else {
            let (everybody, found) = tokio::join!(peers.readers(readers, everybody), behind);
            self.callers.find_themselves(&everybody.behind);
            found
        };
        let now = Instant::now();
        let behind = self.callers.look(found, now);
        self.due = behind.due(now);
        if behind.is_empty() {
            let peers_done = self.begin + self.peer_wait.map_or(Duration::ZERO, |wait| wait.duration);
            let until = now.max(peers_done) + self.patience.settle;
            self.phase = Phase::Settles { until };
            Progress::Settling { left: until - now }
        } else if now >= self.begin + self.patience.timeout {
            Progress::Ended(End::TimedOut(behind))
        } else {
            Progress::Waiting(behind)
        }
    }

    fn interruption(&self) -> Option<End> {
        if self.state.standing.is_stopping() {
            return Some(End::NodeStops);
        }
        let is_up = |key: &&Key| {
            let status = |registry: &Registry| registry.get(key).map(|found| found.status);
            self.state.state_machine.with_registry(status) == Some(Status::Up)
        };
        self.keys.iter().find(is_up).cloned().map(End::BackInService)
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        if let (Phase::Begins | Phase::Readers | Phase::Settles { .. }, Ok(runtime)) =
            (self.phase, Handle::try_current())
        {
            let (state, requester, keys) =
                (self.state.clone(), std::mem::take(&mut self.requester), std::mem::take(&mut self.keys));
            // The request's task is ending, so spawn a new one. The write timeouts bound its lifetime.
            runtime.spawn(async move { finish(&state, &requester, &keys).await });
        }
    }
}

/// The delay before the next check. It grows over time, but shrinks when the last caller is due to fetch.
fn pause(waited: Duration, due: Option<Instant>, now: Instant) -> Duration {
    let growing = (waited / 8).clamp(FIRST_PAUSE, LAST_PAUSE);
    let from_due = due.map(|due| match now.checked_duration_since(due) {
        Some(late) => late / 2,
        None => due - now,
    });
    from_due.map_or(growing, |from_due| growing.min(from_due.max(SHORTEST_PAUSE)))
}

/// Marks each override to be cleared by the next registration, which may come from a replacement with the
/// same ID. Returns whether all overrides were marked.
async fn finish(state: &AppState, requester: &Requester, keys: &[Key]) -> bool {
    let requester = &requester.without_connection();
    let mut all = true;
    for keys in keys.chunks(WRITTEN_AT_ONCE) {
        let commands: Vec<Command> =
            keys.iter().map(|key| Command::FinishDrain { key: key.clone() }).collect();
        all &= write_finish(state, requester, &commands).await;
    }
    all
}

async fn write_finish(state: &AppState, requester: &Requester, commands: &[Command]) -> bool {
    for _ in 0..FINISH_ATTEMPTS {
        match state.write_together(requester, commands).await {
            // A conflict means that an operator override keeps the replacement out of service too.
            Ok(written) => return !written.outcomes.contains(&Outcome::Conflict(None)),
            Err(error @ (ProposeError::TooNew | ProposeError::Stopped)) => {
                tracing::debug!(target: "rs_registry::http::following::drain::run", %error, "cannot finish drain; instances stay out of service until the override is removed");
                return false;
            }
            Err(_) => sleep(FIRST_PAUSE).await,
        }
    }
    tracing::warn!(
        target: "rs_registry::http::following::drain::run", instances = commands.len(),
        "failed to finish drain; instances stay out of service until their override is removed"
    );
    false
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rs_registry_core::view::View;

    use super::*;
    use crate::readers::{Interest, Keeps, ReaderId, Readers, Requester};

    const MS: Duration = Duration::from_millis(1);

    /// Simulates the time from a change until a drain sees that all clients have read it. Each client is
    /// `(agent, has_cookie, first fetch in ms)` and fetches every two seconds.
    fn time_to_learn(clients: &[(&'static str, bool, u32)], change: Duration) -> Duration {
        let readers = Readers::new(|| Arc::new(View::default()), false);
        let start = Instant::now() + 1000 * MS;
        let fetches = |(agent, has_cookie, first): &(&'static str, bool, u32)| {
            let (agent, has_cookie, first) = (*agent, *has_cookie, *first);
            let cookie = has_cookie.then(|| ReaderId::from_u64(first.into()));
            let who = Requester { address: Ipv4Addr::LOCALHOST.into(), agent, cookie };
            // Each response adds 3 ms.
            (0..20).map(move |round| ((first + 2003 * round) * MS, who))
        };
        let mut fetches: Vec<(Duration, Requester<'_>)> = clients.iter().flat_map(fetches).collect();
        fetches.sort_by_key(|(time, _)| *time);
        let (mut fetches, mut time) = (fetches.into_iter().peekable(), change);
        loop {
            while let Some((at, who)) = fetches.next_if(|(at, _)| *at <= time) {
                let reading = readers.begin(who, Interest::Everything, Keeps::Unknown, start + at);
                reading.delivered(if at < change { 1 } else { 2 }, start + at + 3 * MS);
            }
            let now = start + time;
            let behind = readers.behind(2, now).into_iter().map(|reader| (1, reader)).collect();
            let behind = Behind { readers: behind, ..Behind::default() };
            if behind.is_empty() {
                return time - change;
            }
            time += pause(time - change, behind.due(now), now);
        }
    }

    #[test]
    fn a_drain_takes_one_interval_of_its_callers_and_half_a_second() {
        let alone = [("Java", true, 700)];
        let several =
            [("Java", true, 100), ("Python", false, 400), ("node", true, 900), ("node", false, 1500)];
        let alike = [("Python", false, 100), ("Python", false, 500), ("Python", false, 1700)];
        for clients in [&alone[..], &several, &alike] {
            for change in (0..20).map(|step| (13_000 + 101 * step) * MS) {
                let took = time_to_learn(clients, change) + SHORTEST_SETTLE;
                assert!(took <= 2500 * MS, "{took:?} for {clients:?} after a change at {change:?}");
            }
        }
    }

    #[test]
    fn a_drain_looks_when_the_last_caller_has_read() {
        let now = Instant::now() + 9000 * MS;
        assert_eq!(pause(Duration::ZERO, None, now), FIRST_PAUSE);
        assert_eq!(pause(2000 * MS, None, now), 250 * MS);
        assert_eq!(pause(2000 * MS, Some(now + 70 * MS), now), 70 * MS);
        assert_eq!(pause(2000 * MS, Some(now + 900 * MS), now), 250 * MS);
        assert_eq!(pause(2000 * MS, Some(now), now), SHORTEST_PAUSE);
        assert_eq!(pause(2000 * MS, Some(now - 100 * MS), now), 50 * MS);
        assert_eq!(pause(60_000 * MS, Some(now - 9000 * MS), now), LAST_PAUSE);
    }
}
