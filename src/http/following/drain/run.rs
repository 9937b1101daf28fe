//! A drain under way: instances go out of service, their callers learn of it, and the caches inside the callers run out.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};

use super::callers::{Behind, Callers};
use super::peer_wait::PeerWait;
use crate::audit::Requester;
use crate::command::Command;
use crate::http::error::HttpError;
use crate::http::state::AppState;
use crate::propose::ProposeError;
use crate::readers::ReaderQuery;
use crate::registry::{Key, LaneApp, Origin, Outcome, Registry, Status};

/// Callers that were sent the change still have to read it.
const SHORTEST_SETTLE: Duration = Duration::from_millis(300);
/// The pause between two looks at the callers grows from the first to the second of these.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_secs(1);
/// The pause when the last caller is about to read.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
/// How often a settling drain checks whether it is still wanted.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// So many instances share a log entry.
const WRITTEN_AT_ONCE: usize = 500;
/// The end of a drain is written again if the leader was just lost.
const FINISH_ATTEMPTS: usize = 3;

/// How long a drain waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// For the callers to read the change.
    pub timeout: Duration,
    /// After that, for caches inside the callers.
    pub settle: Duration,
    /// For the clients of Eureka peers and other sites. `None` means their worst case.
    pub peer_wait: Option<Duration>,
}

/// The step that a drain is at, or how it ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    Waiting(Behind),
    Settling { left: Duration },
    Ended(End),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// All callers know, and the caches inside them have run out.
    Drained,
    TimedOut(Behind),
    /// Somebody has put this instance back into service.
    BackInService(Key),
    /// The node stops, so that another one has to go on.
    NodeStops,
}

/// If it is dropped before its end, because the client has gone, it ends too: the instances stay out of service until their
/// clients register again.
pub struct Drain {
    state: Arc<AppState>,
    requester: Requester,
    keys: Vec<Key>,
    /// The instances that were to be drained and are not registered.
    pub missing: Vec<Key>,
    patience: Patience,
    callers: Callers,
    /// `None` if none of the instances is replicated to a peer.
    pub peer_wait: Option<PeerWait>,
    /// The log index that the callers have to be sent.
    pub index: u64,
    pub begin: Instant,
    phase: Phase,
    /// When the last caller is due to read again, as far as that is known.
    due: Option<Instant>,
    /// Whether the next registration of each instance ends its override, known once the drain is over.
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
    /// [`HttpError`] if the requester may not change all of them, if too many drains are under way, or if the change is not known to
    /// be written.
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
        // If they were out of service before, readers have nothing to learn from this entry.
        self.index = self.index.min(self.state.state_machine.view().index());
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Waits a moment, and returns what the drain waits for then. `None` after its end.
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
            // Not before this is written: the next process with the same id may register right after the answer.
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
            // A task of its own, because the request's has ended. The timeouts of writes end it.
            runtime.spawn(async move { finish(&state, &requester, &keys).await });
        }
    }
}

/// The pause before the next look at the callers. It grows, but is short once the last of them is due to read.
fn pause(waited: Duration, due: Option<Instant>, now: Instant) -> Duration {
    let growing = (waited / 8).clamp(FIRST_PAUSE, LAST_PAUSE);
    let from_due = due.map(|due| match now.checked_duration_since(due) {
        Some(late) => late / 2,
        None => due - now,
    });
    from_due.map_or(growing, |from_due| growing.min(from_due.max(SHORTEST_PAUSE)))
}

/// Has the next registration of each instance end its override: it may be that of the next process with the same id. Returns
/// whether it will.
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
            // An operator may keep the next process out of service too.
            Ok(written) => return !written.outcomes.contains(&Outcome::Conflict(None)),
            Err(error @ (ProposeError::TooNew | ProposeError::Stopped)) => {
                tracing::debug!(%error, "a drained instance stays out of service until its override is removed");
                return false;
            }
            Err(_) => sleep(FIRST_PAUSE).await,
        }
    }
    tracing::warn!(
        instances = commands.len(),
        "the end of a drain could not be written: these instances stay out of service until their override is removed"
    );
    false
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::readers::{Interest, Keeps, ReaderId, Readers, Requester};
    use crate::view::View;

    const MS: Duration = Duration::from_millis(1);

    /// The time from a change until a drain has seen that all clients have read it. Each fetches every two seconds, for the first
    /// time after so many milliseconds.
    fn time_to_learn(clients: &[(&'static str, bool, u32)], change: Duration) -> Duration {
        let readers = Readers::new(|| Arc::new(View::default()), false);
        let start = Instant::now() + 1000 * MS;
        let fetches = |(agent, has_cookie, first): &(&'static str, bool, u32)| {
            let (agent, has_cookie, first) = (*agent, *has_cookie, *first);
            let cookie = has_cookie.then(|| ReaderId::from_u64(first.into()));
            let who = Requester { address: Ipv4Addr::LOCALHOST.into(), agent, cookie };
            // An answer takes a moment.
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
