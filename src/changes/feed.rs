//! The change feed: a thread-safe history, and the subscribers waiting for changes to their topics.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use foldhash::fast::RandomState;
use rs_registry_core::registry::{Change, Registry};
use rs_registry_support::runtime::lock;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::authors::Authors;
use super::filter::{Filter, Seen};
use super::history::{History, Outdated, Part, Recorded};
use super::position::Position;
use super::topic::Topic;

/// Minimum interval between wakeup rounds. Changes within it are batched into one write per connection.
const PAUSE: Duration = Duration::from_millis(20);
/// Number of subscribers to wake before yielding to other tasks.
const WOKEN_AT_ONCE: usize = 64;
/// Maximum number of changes read per acquisition of the history lock.
const MOST_AT_ONCE: usize = 256;

/// A shared [`ChangeHistory`] with change notifications.
#[derive(Debug)]
pub struct ChangeFeed {
    history: Mutex<History>,
    /// Notified after each entry that has changes.
    recorded: Notify,
    changed: Mutex<Changed>,
    listeners: Mutex<Listeners>,
}

/// When this node recorded recent changes.
#[derive(Debug)]
struct Changed {
    last: Instant,
    /// The oldest change that subscribers have not been woken for.
    oldest_unheard: Option<Instant>,
}

impl Changed {
    fn now() -> Self {
        Self { last: Instant::now(), oldest_unheard: None }
    }
}

/// Subscribers by topic. The `None` key holds those subscribed to all changes.
type Listeners = HashMap<Option<Topic>, HashMap<u64, Arc<Alarm>, RandomState>, RandomState>;

/// Wakes one subscriber.
#[derive(Debug, Default)]
struct Alarm {
    notify: Notify,
    /// When this node recorded the oldest change that the subscriber has not picked up.
    since: Mutex<Option<Instant>>,
}

impl Alarm {
    fn ring(&self, since: Option<Instant>) {
        let mut oldest = lock(&self.since);
        *oldest = oldest.or(since);
        drop(oldest);
        self.notify.notify_one();
    }
}

/// A subscription to the feed. [`ChangeListener::changed`] can return spuriously.
#[derive(Debug)]
pub struct Listener {
    changes: Arc<ChangeFeed>,
    id: u64,
    topics: Vec<Option<Topic>>,
    alarm: Arc<Alarm>,
}

impl ChangeFeed {
    /// Creates an empty feed for a registry that has applied all entries up to `index`.
    pub fn after_entry(index: u64, registry: &Registry) -> Self {
        Self {
            history: Mutex::new(History::after_entry(index, registry)),
            recorded: Notify::new(),
            changed: Mutex::new(Changed::now()),
            listeners: Mutex::default(),
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    fn listeners(&self) -> MutexGuard<'_, Listeners> {
        lock(&self.listeners)
    }

    /// Records the changes of the next log entry. `registry` is the state after the entry.
    pub fn record(&self, index: u64, changes: &[Change], authors: &Authors, registry: &Registry) {
        if self.history().record(index, changes, authors, registry) {
            self.has_changed();
        }
    }

    fn has_changed(&self) {
        let (mut changed, now) = (lock(&self.changed), Instant::now());
        changed.last = now;
        changed.oldest_unheard.get_or_insert(now);
        drop(changed);
        self.recorded.notify_one();
    }

    pub fn quiet(&self) -> Duration {
        lock(&self.changed).last.elapsed()
    }

    /// Clears the history after a snapshot has replaced the state. All subscribers must resync.
    pub fn begin_after(&self, index: u64, registry: &Registry) {
        *self.history() = History::after_entry(index, registry);
        self.has_changed();
    }

    /// See [`ChangeHistory::start`].
    pub fn since(&self) -> Position {
        self.history().since()
    }

    /// The position after the last applied entry.
    pub fn end(&self) -> Position {
        self.history().end()
    }

    /// See [`ChangeHistory::position_at`].
    pub fn position_at(&self, at_ms: i64) -> Position {
        self.history().position_at(at_ms)
    }

    /// See [`ChangeHistory::since_ms`].
    pub fn since_ms(&self) -> i64 {
        self.history().since_ms()
    }

    /// See [`ChangeHistory::covers`].
    pub fn reaches_back_to(&self, at_ms: i64) -> bool {
        self.history().reaches_back_to(at_ms)
    }

    /// The next batch of changes after `position`. See [`ChangeHistory::after`].
    pub fn after(&self, position: Position, topics: &[Topic]) -> Result<Part, Outdated> {
        self.history().after(position, topics, MOST_AT_ONCE)
    }

    /// Returns the next changes that match `filter`, at most `MAX_BATCH_CHANGES`, and advances `position`
    /// past them and any skipped ones. An empty result means that the subscriber is caught up.
    pub fn next(
        &self,
        position: &mut Position,
        filter: &Filter,
    ) -> Result<Vec<(Arc<Recorded>, Seen)>, Outdated> {
        loop {
            let part = self.after(*position, filter.topics())?;
            *position = part.position;
            // The filter decodes documents, so it must run outside the lock.
            let see = |recorded: Arc<Recorded>| filter.see(&recorded).map(|seen| (recorded, seen));
            let seen: Vec<_> = part.changes.into_iter().filter_map(see).collect();
            if !seen.is_empty() || part.is_last {
                return Ok(seen);
            }
        }
    }

    /// The highest log index through which a subscriber is up to date, given that it has received everything
    /// up to `index`.
    pub fn complete_for(&self, index: u64, filter: &Filter) -> u64 {
        let mut position = Position::end_of(index);
        match self.next(&mut position, filter) {
            Ok(seen) if seen.is_empty() => position.complete_index(),
            _ => index,
        }
    }

    /// Subscribes to future changes on `topics`, or to all changes if `topics` is empty.
    pub fn listen(self: &Arc<Self>, topics: &[Topic]) -> Listener {
        let topics: Vec<Option<Topic>> = match topics {
            [] => vec![None],
            topics => topics.iter().cloned().map(Some).collect(),
        };
        let (id, alarm) = (rand::random(), Arc::new(Alarm::default()));
        let mut listeners = self.listeners();
        for topic in &topics {
            listeners.entry(topic.clone()).or_default().insert(id, alarm.clone());
        }
        Listener { changes: self.clone(), id, topics, alarm }
    }

    /// Wakes all subscribers, regardless of topic.
    pub fn wake_all(&self) {
        self.ring_all(None);
    }

    fn ring_all(&self, since: Option<Instant>) {
        self.listeners().values().flat_map(HashMap::values).for_each(|listener| listener.ring(since));
    }

    /// Wakes the subscribers of changed topics. Each round first waits for `applied`, so that the view
    /// includes the changes, and runs `prepare` to warm what they will all request. Runs until dropped;
    /// subscribers are not notified of changes without it.
    pub async fn wake_listeners<P>(&self, mut applied: watch::Receiver<u64>, prepare: impl Fn() -> P)
    where
        P: Future<Output = ()>,
    {
        let mut position = self.end();
        // Subscribers may be waiting for changes recorded before this task started.
        self.wake_all();
        loop {
            self.recorded.notified().await;
            let since = lock(&self.changed).oldest_unheard.take();
            let (mut topics, mut is_outdated) = (BTreeSet::new(), false);
            loop {
                match self.after(position, &[]) {
                    Ok(part) => {
                        position = part.position;
                        topics.extend(part.changes.iter().flat_map(|recorded| recorded.topics()).cloned());
                        if part.is_last {
                            break;
                        }
                    }
                    Err(Outdated) => {
                        position = self.end();
                        is_outdated = true;
                    }
                }
            }
            // An error means that the node is shutting down.
            drop(applied.wait_for(|applied| *applied >= position.index()).await);
            prepare().await;
            if is_outdated {
                self.ring_all(since);
            }
            for topic in std::iter::once(None).chain(topics.into_iter().map(Some)) {
                let listeners: Vec<Arc<Alarm>> =
                    self.listeners().get(&topic).map(|of| of.values().cloned().collect()).unwrap_or_default();
                for some in listeners.chunks(WOKEN_AT_ONCE) {
                    some.iter().for_each(|listener| listener.ring(since));
                    tokio::task::yield_now().await;
                }
            }
            sleep(PAUSE).await;
        }
    }
}

impl Listener {
    /// Waits for the next change, or returns immediately if one occurred since the last call. Returns when
    /// this node recorded the oldest such change.
    pub async fn changed(&self) -> Option<Instant> {
        self.alarm.notify.notified().await;
        lock(&self.alarm.since).take()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut listeners = self.changes.listeners();
        for topic in &self.topics {
            if let Some(of_topic) = listeners.get_mut(topic) {
                of_topic.remove(&self.id);
                if of_topic.is_empty() {
                    listeners.remove(topic);
                }
            }
        }
    }
}
