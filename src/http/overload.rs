//! Paces expensive client work, and sheds what has queued for too long.
//!
//! The async runtime runs ready tasks in arrival order, so a burst of TLS handshakes and large responses would
//! delay Raft messages and renewals until they time out. Expensive work therefore takes turns: before each turn,
//! the runtime polls its sockets and runs the tasks that are ready. Everything else never queues here.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_core::view::View;
use rs_registry_support::metrics::{Metrics, RENEWALS_AT_RISK, WarningKind};
use rs_registry_support::runtime::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

use crate::leases::NodeLoad;

/// A response with up to this many instances is cheap, and is never shed.
pub(crate) const MAX_CHEAP_INSTANCES: usize = 100;
/// Work that has queued for longer is shed. A client may wait for both, and must not time out, or the work is wasted.
const MAX_HANDSHAKE_DELAY: Duration = Duration::from_millis(500);
const MAX_FETCH_DELAY: Duration = Duration::from_secs(1);
/// One turn adds at most this much to the queueing delay. A single slow turn, such as the first encoding of a
/// large registry, or a pause of the process, is not overload.
const MAX_DELAY_PER_TURN: Duration = Duration::from_millis(100);
/// Above this queueing delay, the node sends shorter deltas, so that it need not shed anything.
const CONGESTION_DELAY: Duration = Duration::from_millis(150);
/// Turns for fetches per turn for a handshake. Most clients reconnect after a failed fetch, so favoring handshakes
/// would create more of them.
const FETCHES_PER_HANDSHAKE: usize = 8;
/// How long a node counts as overloaded after it has shed work. Must exceed the interval at which the leader polls
/// its peers.
const OVERLOAD_HOLD: Duration = Duration::from_secs(10);
/// The subject of the warning about shed fetches.
const FETCHES: &str = "fetches";
const ELECTION_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Work that waits for a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Handshake,
    /// A response that is built from many instances.
    Fetch,
    /// A large response to a long poll. One change releases all long polls together, so they are never shed.
    LongPoll,
}

/// A request's share of `max_requests_in_flight`.
#[derive(Default)]
pub(crate) enum InFlightPermit {
    #[default]
    Exempt,
    Held(OwnedSemaphorePermit),
    Released(Arc<Semaphore>),
}

impl InFlightPermit {
    pub(crate) fn release(&mut self) {
        if let Self::Held(permit) = self {
            *self = Self::Released(permit.semaphore().clone());
        }
    }

    /// Waits instead of failing if the limit is reached.
    pub(crate) async fn reacquire(&mut self) {
        if let Self::Released(limit) = self {
            *self = limit.clone().acquire_owned().await.map_or(Self::Exempt, Self::Held);
        }
    }
}

/// A view, and the log index up to which it includes every entry.
#[derive(Clone)]
pub(crate) struct ViewSnapshot {
    pub index: u64,
    pub view: Arc<View>,
}

/// Shared by all connections.
pub struct LoadShedder {
    turns: Semaphore,
    handshakes: Queue,
    fetches: Queue,
    long_polls: Queue,
    last_snapshot: Mutex<Option<ViewSnapshot>>,
    congested_at: Mutex<Option<Instant>>,
    shed_fetches: Episode,
    shed_renewals: Episode,
    is_electing: Box<dyn Fn() -> bool + Send + Sync>,
    load: Arc<NodeLoad>,
    metrics: Arc<Metrics>,
}

/// A FIFO queue. Its slots limit concurrency, and determine its share of the turns.
struct Queue {
    slots: Semaphore,
    /// When work last left the queue, and the reading of the queue's clock at that time.
    clock: Mutex<(Instant, Duration)>,
}

/// A period during which one kind of work is shed.
struct Episode {
    subject: &'static str,
    publish: fn(&LoadShedder, bool),
    last_shed: Mutex<Option<Instant>>,
}

impl LoadShedder {
    /// `threads` is the number of the runtime's worker threads. An overloaded node grants no turn while
    /// `is_electing`, because votes have short timeouts.
    pub(crate) fn new(
        threads: usize,
        is_electing: impl Fn() -> bool + Send + Sync + 'static,
        load: Arc<NodeLoad>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let episode = |subject, publish| Episode { subject, publish, last_shed: Mutex::default() };
        Self {
            turns: Semaphore::new(threads),
            handshakes: Queue::new(threads),
            fetches: Queue::new(threads * FETCHES_PER_HANDSHAKE),
            long_polls: Queue::new(threads * FETCHES_PER_HANDSHAKE),
            last_snapshot: Mutex::default(),
            congested_at: Mutex::default(),
            shed_fetches: episode(FETCHES, Self::set_sheds_fetches),
            shed_renewals: episode(RENEWALS_AT_RISK, |shedder, is_active| {
                shedder.load.set_sheds_renewals(is_active)
            }),
            is_electing: Box::new(is_electing),
            load,
            metrics,
        }
    }

    fn set_sheds_fetches(&self, sheds_fetches: bool) {
        let text = sheds_fetches.then(|| "overloaded: rejecting large fetches with 503".to_owned());
        self.metrics.warnings.set(WarningKind::Overload, FETCHES, text);
    }

    /// Waits for a turn, or returns `None` if the work is shed. The caller must start the work without yielding,
    /// and must not hold the permit while it waits for the client.
    pub(crate) async fn admit(&self, work: Work) -> Option<SemaphorePermit<'_>> {
        let metrics = &self.metrics.overload;
        let (queue, shed) = match work {
            Work::Handshake => {
                (&self.handshakes, Some((MAX_HANDSHAKE_DELAY, &self.shed_renewals, &metrics.shed.handshake)))
            }
            Work::Fetch => (&self.fetches, Some((MAX_FETCH_DELAY, &self.shed_fetches, &metrics.shed.fetch))),
            Work::LongPoll => (&self.long_polls, None),
        };
        let _queued = self.load.enqueue();
        let (slot, delay) = queue.wait().await?;
        if work != Work::LongPoll && delay > CONGESTION_DELAY {
            *lock(&self.congested_at) = Some(Instant::now());
        }
        if let Some((_, episode, counter)) = shed.filter(|(max_delay, ..)| delay > *max_delay) {
            counter.inc();
            episode.extend(self);
            return None;
        }
        let _turn = self.turns.acquire().await.ok()?;
        while (self.shed_fetches.is_active() || self.shed_renewals.is_active()) && (self.is_electing)() {
            sleep(ELECTION_CHECK_INTERVAL).await;
        }
        tokio::task::yield_now().await;
        Some(slot)
    }

    pub(crate) fn is_congested(&self) -> bool {
        lock(&self.congested_at).is_some_and(|at| at.elapsed() < OVERLOAD_HOLD)
    }

    /// Records that a fetch was rejected for lack of memory.
    pub(crate) fn record_shed_fetch(&self) {
        self.metrics.overload.shed.fetch.inc();
        self.shed_fetches.extend(self);
    }

    /// Records that a renewal was rejected for lack of capacity.
    pub(crate) fn record_shed_renewal(&self) {
        self.metrics.overload.shed.renewal.inc();
        self.shed_renewals.extend(self);
    }

    /// Records that the kernel drops connection attempts. Their number is unknown, so this counts one.
    pub(crate) fn record_accept_overflow(&self) {
        *lock(&self.congested_at) = Some(Instant::now());
        self.metrics.overload.shed.handshake.inc();
        self.shed_renewals.extend(self);
    }

    /// Returns a snapshot that includes log index `min_index`, and calls `load` only if the last one does not.
    /// Fetches that queued together thus share one encoding, however fast the registry changes.
    pub(crate) fn snapshot(&self, min_index: u64, load: impl FnOnce() -> ViewSnapshot) -> ViewSnapshot {
        let mut last = lock(&self.last_snapshot);
        let snapshot = last.take().filter(|snapshot| snapshot.index >= min_index).unwrap_or_else(load);
        last.insert(snapshot).clone()
    }

    /// Ends the episodes that are over, and releases the last snapshot. Must be called periodically.
    pub fn tick(&self) {
        self.shed_fetches.end_if_over(self);
        self.shed_renewals.end_if_over(self);
        lock(&self.last_snapshot).take();
    }
}

impl Queue {
    fn new(slots: usize) -> Self {
        Self { slots: Semaphore::new(slots), clock: Mutex::new((Instant::now(), Duration::ZERO)) }
    }

    /// Returns a slot and the queueing delay. Never returns `None`, because the semaphore is never closed.
    async fn wait(&self) -> Option<(SemaphorePermit<'_>, Duration)> {
        let read = |(at, reading): (Instant, Duration)| reading + at.elapsed().min(MAX_DELAY_PER_TURN);
        let entered = read(*lock(&self.clock));
        let slot = self.slots.acquire().await.ok()?;
        let mut clock = lock(&self.clock);
        *clock = (Instant::now(), read(*clock));
        Some((slot, clock.1.saturating_sub(entered)))
    }
}

impl Episode {
    fn is_active(&self) -> bool {
        lock(&self.last_shed).is_some()
    }

    fn extend(&self, shedder: &LoadShedder) {
        let mut last_shed = lock(&self.last_shed);
        if last_shed.replace(Instant::now()).is_none() {
            (self.publish)(shedder, true);
            tracing::warn!(affects = self.subject, "node is overloaded and sheds load; add CPU or nodes");
        }
    }

    fn end_if_over(&self, shedder: &LoadShedder) {
        let mut last_shed = lock(&self.last_shed);
        if last_shed.take_if(|at| at.elapsed() >= OVERLOAD_HOLD).is_some() {
            (self.publish)(shedder, false);
            tracing::warn!(affects = self.subject, "node has stopped shedding load");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::advance;

    use super::*;

    fn shedder() -> Arc<LoadShedder> {
        Arc::new(shedder_with(|| false))
    }

    fn shedder_with(is_electing: impl Fn() -> bool + Send + Sync + 'static) -> LoadShedder {
        let metrics: Arc<Metrics> = Arc::default();
        LoadShedder::new(1, is_electing, Arc::new(NodeLoad::new(metrics.clone())), metrics)
    }

    fn warnings(shedder: &LoadShedder) -> Vec<String> {
        shedder.metrics.warnings.all().into_iter().map(|it| it.subject).collect()
    }

    /// Submits one piece of work per duration concurrently, and returns which of them were admitted.
    async fn burst(shedder: &LoadShedder, work: Work, durations_ms: &[u64]) -> Vec<bool> {
        let run = async |ms: &u64| {
            let Some(_slot) = shedder.admit(work).await else { return false };
            sleep(Duration::from_millis(*ms)).await;
            true
        };
        join_all(durations_ms.iter().map(run)).await
    }

    #[tokio::test(start_paused = true)]
    async fn backlog_is_shed_in_arrival_order() {
        let shedder = shedder();
        let admitted = burst(&shedder, Work::Handshake, &[50; 30]).await;
        assert_eq!(admitted, [&[true; 11][..], &[false; 19]].concat());
        assert_eq!(shedder.metrics.overload.shed.handshake.get(), 19);
        assert_eq!(shedder.metrics.overload.queued.get(), 0);
        assert!(!shedder.load.has_queued_work());
        assert_eq!(burst(&shedder, Work::Handshake, &[50]).await, [true]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_turn_and_long_polls_shed_nothing() {
        let shedder = shedder();
        let behind_slow_encoding = [&[5000; FETCHES_PER_HANDSHAKE][..], &[1; 100]].concat();
        assert!(!burst(&shedder, Work::Fetch, &behind_slow_encoding).await.contains(&false));
        assert!(!burst(&shedder, Work::LongPoll, &[50; 400]).await.contains(&false));
        assert!(warnings(&shedder).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn only_shed_connections_and_renewals_put_leases_at_risk() {
        let shedder = shedder();
        burst(&shedder, Work::Fetch, &[50; 400]).await;
        assert_eq!(warnings(&shedder), ["fetches"]);
        assert!(!shedder.load.sheds_renewals());
        advance(OVERLOAD_HOLD).await;
        burst(&shedder, Work::Handshake, &[50; 30]).await;
        shedder.tick();
        assert_eq!(warnings(&shedder), [RENEWALS_AT_RISK]);
        assert!(shedder.load.sheds_renewals());
        advance(OVERLOAD_HOLD).await;
        shedder.tick();
        assert!(!shedder.load.sheds_renewals());
        assert!(warnings(&shedder).is_empty());
    }

    #[tokio::test]
    async fn other_tasks_run_between_turns_and_no_queue_starves() {
        let (shedder, order) = (shedder(), Arc::new(Mutex::new(String::new())));
        let mut tasks = Vec::new();
        for (work, letter) in [[(Work::Fetch, 'f'); 40], [(Work::Handshake, 'h'); 40]].concat() {
            let (shedder, order) = (shedder.clone(), order.clone());
            tasks.push(tokio::spawn(async move {
                let _slot = shedder.admit(work).await.unwrap();
                lock(&order).push(letter);
                tokio::spawn(async move { lock(&order).push('.') });
            }));
        }
        join_all(tasks).await;
        let order = lock(&order).clone();
        assert!(order.split('.').all(|turns| turns.len() <= 1), "{order}");
        assert!(order.replace('.', "").contains(&"ffffffffh".repeat(3)), "{order}");
    }

    #[tokio::test(start_paused = true)]
    async fn election_suspends_turns_only_under_overload() {
        let start = Instant::now();
        let shedder = shedder_with(move || start.elapsed() < Duration::from_secs(1));
        assert!(shedder.admit(Work::Fetch).await.is_some() && start.elapsed().is_zero());
        shedder.record_shed_renewal();
        assert!(shedder.admit(Work::Fetch).await.is_some() && start.elapsed() >= Duration::from_secs(1));
    }

    #[test]
    fn snapshot_is_shared_only_if_it_is_recent_enough() {
        let shedder = shedder();
        let index = |min_index, index| {
            shedder.snapshot(min_index, || ViewSnapshot { index, view: Arc::default() }).index
        };
        assert_eq!([index(3, 5), index(4, 6), index(5, 7), index(6, 8)], [5, 5, 5, 8]);
    }
}
