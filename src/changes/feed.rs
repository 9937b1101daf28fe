//! The change feed: a thread-safe history, and the subscribers waiting for changes to their topics.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use foldhash::fast::RandomState;
use rs_registry_core::registry::{AppName, Change, Registry};
use rs_registry_support::runtime::lock;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::InstanceCounts;
use super::filter::{ChangeTopic, InstanceFilter, WatchAction};
use super::history::{ChangeHistory, ChangeRecord, HistoryBatch, PositionOutOfRange};
use super::position::FeedPosition;

/// Minimum interval between wakeup rounds. Changes within it are batched into one write per connection.
const WAKE_INTERVAL: Duration = Duration::from_millis(20);
/// Number of subscribers to wake before yielding to other tasks.
const WAKE_BATCH_SIZE: usize = 64;
/// Maximum number of changes read per acquisition of the history lock.
const MAX_BATCH_CHANGES: usize = 256;

/// A shared [`ChangeHistory`] with change notifications.
#[derive(Debug)]
pub struct ChangeFeed {
    history: Mutex<ChangeHistory>,
    /// Notified after each entry that has changes.
    recorded: Notify,
    change_times: Mutex<ChangeTimes>,
    listeners: Mutex<ListenersByTopic>,
}

/// When this node recorded recent changes.
#[derive(Debug)]
struct ChangeTimes {
    last: Instant,
    /// The oldest change that subscribers have not been woken for.
    oldest_unnotified: Option<Instant>,
}

impl ChangeTimes {
    fn now() -> Self {
        Self { last: Instant::now(), oldest_unnotified: None }
    }
}

/// Subscribers by topic. The `None` key holds those subscribed to all changes.
type ListenersByTopic =
    HashMap<Option<ChangeTopic>, HashMap<u64, Arc<ListenerSignal>, RandomState>, RandomState>;

/// Wakes one subscriber.
#[derive(Debug, Default)]
struct ListenerSignal {
    notify: Notify,
    /// When this node recorded the oldest change that the subscriber has not picked up.
    since: Mutex<Option<Instant>>,
}

impl ListenerSignal {
    fn wake(&self, since: Option<Instant>) {
        let mut oldest = lock(&self.since);
        *oldest = oldest.or(since);
        drop(oldest);
        self.notify.notify_one();
    }
}

/// A subscription to the feed. [`ChangeListener::changed`] can return spuriously.
#[derive(Debug)]
pub struct ChangeListener {
    changes: Arc<ChangeFeed>,
    id: u64,
    topics: Vec<Option<ChangeTopic>>,
    signal: Arc<ListenerSignal>,
}

impl ChangeFeed {
    /// Creates an empty feed for a registry that has applied all entries up to `index`.
    pub fn after_entry(index: u64, registry: &Registry) -> Self {
        Self {
            history: Mutex::new(ChangeHistory::after_entry(index, registry)),
            recorded: Notify::new(),
            change_times: Mutex::new(ChangeTimes::now()),
            listeners: Mutex::default(),
        }
    }

    /// Takes effect with the next entry.
    pub fn set_max_bytes(&self, max_bytes: usize) {
        self.history().max_bytes = max_bytes;
    }

    fn history(&self) -> MutexGuard<'_, ChangeHistory> {
        lock(&self.history)
    }

    fn listeners(&self) -> MutexGuard<'_, ListenersByTopic> {
        lock(&self.listeners)
    }

    /// Records the changes of the next log entry. `registry` is the state after the entry.
    pub fn record(&self, index: u64, changes: &[Change], registry: &Registry) {
        self.record_and_publish(index, changes, registry, || {});
    }

    /// Like [`Self::record`], for an entry with a new view. Subscribers start from a view and continue with the feed,
    /// or fetch after an event, so neither may lag the other. `publish_view` therefore runs with the feed locked, and
    /// must only store a pointer.
    pub fn record_and_publish(
        &self,
        index: u64,
        changes: &[Change],
        registry: &Registry,
        publish_view: impl FnOnce(),
    ) {
        let mut history = self.history();
        let has_changes = history.record(index, changes, registry);
        publish_view();
        drop(history);
        if has_changes {
            self.notify_changed();
        }
    }

    /// As of the last recorded entry.
    pub(crate) fn instance_counts(&self, app: &AppName) -> InstanceCounts {
        self.history().instance_counts(app)
    }

    fn notify_changed(&self) {
        let (mut times, now) = (lock(&self.change_times), Instant::now());
        times.last = now;
        times.oldest_unnotified.get_or_insert(now);
        drop(times);
        self.recorded.notify_one();
    }

    pub fn time_since_last_change(&self) -> Duration {
        lock(&self.change_times).last.elapsed()
    }

    /// Clears the history after a snapshot has replaced the state. All subscribers must resync. See
    /// [`Self::record_and_publish`] for `publish_view`.
    pub fn reset(&self, index: u64, registry: &Registry, publish_view: impl FnOnce()) {
        let mut empty = ChangeHistory::after_entry(index, registry);
        let mut history = self.history();
        empty.max_bytes = history.max_bytes;
        *history = empty;
        publish_view();
        drop(history);
        self.notify_changed();
    }

    /// See [`ChangeHistory::start`].
    pub fn start(&self) -> FeedPosition {
        self.history().start()
    }

    /// The position after the last applied entry.
    pub fn end(&self) -> FeedPosition {
        self.history().end()
    }

    /// See [`ChangeHistory::position_at`].
    pub fn position_at(&self, at_ms: i64) -> FeedPosition {
        self.history().position_at(at_ms)
    }

    /// See [`ChangeHistory::since_ms`].
    pub fn since_ms(&self) -> i64 {
        self.history().since_ms()
    }

    /// See [`ChangeHistory::covers`].
    pub fn covers(&self, at_ms: i64) -> bool {
        self.history().covers(at_ms)
    }

    /// The next batch of changes after `position`. See [`ChangeHistory::after`].
    pub fn after(
        &self,
        position: FeedPosition,
        topics: &[ChangeTopic],
    ) -> Result<HistoryBatch, PositionOutOfRange> {
        self.history().after(position, topics, MAX_BATCH_CHANGES)
    }

    /// Returns the next changes that match `filter`, at most `MAX_BATCH_CHANGES`, and advances `position`
    /// past them and any skipped ones. An empty result means that the subscriber is caught up.
    pub fn next(
        &self,
        position: &mut FeedPosition,
        filter: &InstanceFilter,
    ) -> Result<Vec<(Arc<ChangeRecord>, WatchAction)>, PositionOutOfRange> {
        loop {
            let batch = self.after(*position, filter.topics())?;
            *position = batch.position;
            // The filter decodes documents, so it must run outside the lock.
            let classify =
                |recorded: Arc<ChangeRecord>| filter.classify(&recorded).map(|matched| (recorded, matched));
            let matched: Vec<_> = batch.changes.into_iter().filter_map(classify).collect();
            if !matched.is_empty() || batch.is_last {
                return Ok(matched);
            }
        }
    }

    /// The highest log index through which a subscriber is up to date, given that it has received everything
    /// up to `index`.
    pub fn up_to_date_index(&self, index: u64, filter: &InstanceFilter) -> u64 {
        let mut position = FeedPosition::end_of(index);
        match self.next(&mut position, filter) {
            Ok(matched) if matched.is_empty() => position.complete_index(),
            _ => index,
        }
    }

    /// Subscribes to future changes on `topics`, or to all changes if `topics` is empty.
    pub fn subscribe(self: &Arc<Self>, topics: &[ChangeTopic]) -> ChangeListener {
        let topics: Vec<Option<ChangeTopic>> = match topics {
            [] => vec![None],
            topics => topics.iter().cloned().map(Some).collect(),
        };
        let (id, signal) = (rand::random(), Arc::new(ListenerSignal::default()));
        let mut listeners = self.listeners();
        for topic in &topics {
            listeners.entry(topic.clone()).or_default().insert(id, signal.clone());
        }
        ChangeListener { changes: self.clone(), id, topics, signal }
    }

    /// Wakes all subscribers, regardless of topic.
    pub fn wake_all(&self) {
        self.wake_all_since(None);
    }

    fn wake_all_since(&self, start: Option<Instant>) {
        self.listeners().values().flat_map(HashMap::values).for_each(|listener| listener.wake(start));
    }

    /// Wakes the subscribers of changed topics. Each round first waits for `applied`, so that the view
    /// includes the changes, and runs `prepare` to warm the caches that subscribers will read. Runs until
    /// dropped; subscribers receive no change notifications unless it is running.
    pub async fn wake_listeners<P>(&self, mut applied: watch::Receiver<u64>, prepare: impl Fn() -> P)
    where
        P: Future<Output = ()>,
    {
        let mut position = self.end();
        // Subscribers may be waiting for changes recorded before this task started.
        self.wake_all();
        loop {
            self.recorded.notified().await;
            let start = lock(&self.change_times).oldest_unnotified.take();
            let (mut topics, mut lagged) = (BTreeSet::new(), false);
            loop {
                match self.after(position, &[]) {
                    Ok(batch) => {
                        position = batch.position;
                        topics.extend(batch.changes.iter().flat_map(|recorded| recorded.topics()).cloned());
                        if batch.is_last {
                            break;
                        }
                    }
                    Err(PositionOutOfRange) => {
                        position = self.end();
                        lagged = true;
                    }
                }
            }
            // An error means that the node is shutting down.
            drop(applied.wait_for(|applied| *applied >= position.index()).await);
            prepare().await;
            if lagged {
                self.wake_all_since(start);
            }
            for topic in std::iter::once(None).chain(topics.into_iter().map(Some)) {
                let listeners: Vec<Arc<ListenerSignal>> = self
                    .listeners()
                    .get(&topic)
                    .map(|by_id| by_id.values().cloned().collect())
                    .unwrap_or_default();
                for chunk in listeners.chunks(WAKE_BATCH_SIZE) {
                    chunk.iter().for_each(|listener| listener.wake(start));
                    tokio::task::yield_now().await;
                }
            }
            sleep(WAKE_INTERVAL).await;
        }
    }
}

impl ChangeListener {
    /// Waits for the next change, or returns immediately if one occurred since the last call. Returns when
    /// this node recorded the oldest such change.
    pub async fn changed(&self) -> Option<Instant> {
        self.signal.notify.notified().await;
        lock(&self.signal.since).take()
    }
}

impl Drop for ChangeListener {
    fn drop(&mut self) {
        let mut listeners = self.changes.listeners();
        for topic in &self.topics {
            if let Some(topic_listeners) = listeners.get_mut(topic) {
                topic_listeners.remove(&self.id);
                if topic_listeners.is_empty() {
                    listeners.remove(topic);
                }
            }
        }
    }
}
