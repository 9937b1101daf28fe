//! Subscribers: watchers and xDS clients, which receive each change as it happens. Unlike a polling reader, a
//! subscriber is exactly one process and is tracked for as long as it is connected.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use foldhash::fast::RandomState;
use tokio::time::Instant;

use super::address_index::InstancesByAddress;
use super::identity::{ReadRequester, ReaderId};
use super::info::{Interest, ReaderInfo};
use super::lock;

/// A disconnected subscriber is expected to reconnect to some node within this time. Until then, it may
/// still call the instances that it has cached.
pub(crate) const RECONNECT_GRACE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Subscribers(Mutex<SubscribersInner>);

#[derive(Default)]
struct SubscribersInner {
    connected: HashMap<ReaderId, Arc<Subscriber>, RandomState>,
    /// Recently disconnected subscribers, keyed by their address-based ID.
    disconnected: HashMap<ReaderId, Vec<(Instant, Arc<Subscriber>)>, RandomState>,
    last_pruned: Option<Instant>,
}

struct Subscriber {
    /// Shared by all clients with the same address and `User-Agent`.
    address_id: ReaderId,
    address: IpAddr,
    agent: Box<str>,
    interest: Mutex<Interest<'static>>,
    /// Returns the log index up to which all changes were delivered.
    index: Box<dyn Fn() -> u64 + Send + Sync>,
    /// Applications whose endpoints the client rejected (xDS NACK), and the last log index it accepted.
    rejected: Mutex<Option<(Interest<'static>, u64)>>,
}

/// Guard for a connected subscriber. Dropping it starts the reconnect grace period.
pub struct SubscriberGuard {
    subscribers: Arc<Subscribers>,
    id: ReaderId,
}

impl Subscribers {
    /// Registers a subscriber. It replaces a recently disconnected one with the same identity and interest.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        requester: &ReadRequester<'_>,
        interest: Interest<'_>,
        index: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> SubscriberGuard {
        let id = ReaderId::random();
        let subscriber = Subscriber {
            address_id: requester.id_by_address(),
            address: requester.address.to_canonical(),
            agent: requester.agent.chars().take(64).collect(),
            interest: Mutex::new(interest.bounded().into_owned()),
            index: Box::new(index),
            rejected: Mutex::default(),
        };
        let mut inner = lock(&self.0);
        inner.mark_reconnected(subscriber.address_id, &subscriber.interest());
        inner.connected.insert(id, Arc::new(subscriber));
        SubscriberGuard { subscribers: self.clone(), id }
    }

    /// Whether there are no subscribers, either connected or within their reconnect grace period.
    pub(crate) fn is_empty(&self, now: Instant) -> bool {
        let mut inner = lock(&self.0);
        inner.prune(now);
        inner.connected.is_empty() && inner.disconnected.is_empty()
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.0).connected.len()
    }

    /// Returns the subscribers that have not received `index`, including recently disconnected ones.
    pub(crate) fn behind(
        &self,
        index: u64,
        instances_by_address: &InstancesByAddress,
        now: Instant,
    ) -> Vec<ReaderInfo> {
        // Outside the lock, because computing an index can scan the change history.
        let subscribers = self.snapshot(now).into_iter();
        let behind = subscribers.filter_map(|(id, disconnected_at, subscriber)| {
            let (interest, index) = subscriber.lag(index)?;
            Some(ReaderInfo {
                reader: id,
                address: subscriber.address,
                agent: subscriber.agent.to_string(),
                has_cookie: false,
                is_connected: disconnected_at.is_none(),
                instances: instances_by_address.get(&subscriber.address).cloned().unwrap_or_default(),
                interests: vec![interest],
                interval: Some(RECONNECT_GRACE),
                last_read: disconnected_at.unwrap_or(now),
                index,
            })
        });
        behind.collect()
    }

    /// Returns all subscribers with their IDs and, if disconnected, the disconnect time.
    fn snapshot(&self, now: Instant) -> Vec<(ReaderId, Option<Instant>, Arc<Subscriber>)> {
        let mut inner = lock(&self.0);
        inner.prune(now);
        let connected = inner.connected.iter().map(|(id, subscriber)| (*id, None, subscriber.clone()));
        let disconnected = inner.disconnected.iter().flat_map(|(id, disconnected)| {
            disconnected
                .iter()
                .map(|(disconnected_at, subscriber)| (*id, Some(*disconnected_at), subscriber.clone()))
        });
        connected.chain(disconnected).collect()
    }
}

impl SubscribersInner {
    /// Removes one disconnected subscriber with this identity and interest, because it has reconnected.
    fn mark_reconnected(&mut self, address_id: ReaderId, interest: &Interest<'_>) {
        if let Some(disconnected) = self.disconnected.get_mut(&address_id)
            && let Some(same) = disconnected.iter().rposition(|(_, other)| other.interest() == *interest)
        {
            disconnected.swap_remove(same);
        }
    }

    fn prune(&mut self, now: Instant) {
        self.last_pruned = Some(now);
        self.disconnected.retain(|_, disconnected| {
            disconnected
                .retain(|(disconnected_at, _)| now.duration_since(*disconnected_at) < RECONNECT_GRACE);
            !disconnected.is_empty()
        });
    }
}

impl Subscriber {
    fn interest(&self) -> Interest<'static> {
        lock(&self.interest).clone()
    }

    /// If the subscriber is behind `index`, returns the affected interest and the index that it has. A
    /// rejection affects only the rejected applications.
    fn lag(&self, index: u64) -> Option<(Interest<'static>, u64)> {
        let everything = (self.interest(), (self.index)());
        let rejected = lock(&self.rejected).clone();
        [Some(everything), rejected].into_iter().flatten().find(|(_, delivered)| *delivered < index)
    }
}

impl SubscriberGuard {
    /// Replaces the subscriber's interest.
    pub fn set_interest(&self, interest: Interest<'static>) {
        let mut inner = lock(&self.subscribers.0);
        let Some(subscriber) = inner.connected.get(&self.id).cloned() else { return };
        let interest = interest.bounded();
        inner.mark_reconnected(subscriber.address_id, &interest);
        *lock(&subscriber.interest) = interest;
    }

    /// Records the applications whose endpoints the client rejected, and the last log index that it accepted.
    pub fn set_rejected(&self, rejected: Option<(Interest<'static>, u64)>) {
        if let Some(subscriber) = lock(&self.subscribers.0).connected.get(&self.id) {
            *lock(&subscriber.rejected) = rejected.map(|(interest, index)| (interest.bounded(), index));
        }
    }
}

impl Drop for SubscriberGuard {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut inner = lock(&self.subscribers.0);
        if inner.last_pruned.is_none_or(|last_pruned| now.duration_since(last_pruned) > RECONNECT_GRACE) {
            inner.prune(now);
        }
        if let Some(subscriber) = inner.connected.remove(&self.id) {
            inner.disconnected.entry(subscriber.address_id).or_default().push((now, subscriber));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    fn requester(agent: &str) -> ReadRequester<'_> {
        ReadRequester { address: Ipv4Addr::LOCALHOST.into(), agent, cookie: None }
    }

    #[tokio::test(start_paused = true)]
    async fn disconnected_subscriber_counts_until_reconnect_or_timeout() {
        let subscribers = Arc::new(Subscribers::default());
        let sent = Arc::new(AtomicU64::new(3));
        let index = sent.clone();
        let subscribe =
            |agent, index: u64| subscribers.subscribe(&requester(agent), Interest::Everything, move || index);
        let one = subscribers
            .subscribe(&requester("curl"), Interest::Everything, move || index.load(Ordering::Relaxed));
        let two = subscribe("curl", 9);
        let indexes = || {
            let mut indexes: Vec<u64> = subscribers
                .behind(u64::MAX, &InstancesByAddress::default(), Instant::now())
                .iter()
                .map(|it| it.index)
                .collect();
            indexes.sort_unstable();
            indexes
        };
        assert_eq!(indexes(), [3, 9]);
        sent.store(5, Ordering::Relaxed);
        drop(one);
        assert_eq!((indexes(), subscribers.count()), (vec![5, 9], 1));
        let reconnected = subscribe("curl", 6);
        assert_eq!(indexes(), [6, 9], "a reconnect replaces the disconnected subscriber");
        let other = subscribe("python", 7);
        drop((reconnected, two));
        assert_eq!(indexes(), [6, 7, 9]);
        // A subscriber that declares its interest only after connecting.
        other.set_interest(Interest::Vip("orders".into()));
        drop(other);
        let other = subscribe("python", 8);
        assert_eq!(indexes(), [6, 7, 8, 9]);
        other.set_interest(Interest::Vip("orders".into()));
        assert_eq!(indexes(), [6, 8, 9]);
        tokio::time::advance(RECONNECT_GRACE).await;
        assert_eq!(indexes(), [8]);
        drop(other);
    }

    #[tokio::test(start_paused = true)]
    async fn rejection_only_affects_rejected_applications() {
        let subscribers = Arc::new(Subscribers::default());
        let guard = subscribers.subscribe(&requester("envoy"), Interest::Everything, || 9);
        let behind = |index| {
            let found = subscribers.behind(index, &InstancesByAddress::default(), Instant::now());
            found.into_iter().map(|it| (it.interests, it.index)).collect::<Vec<_>>()
        };
        let orders = || Interest::Applications("ORDERS".into());
        guard.set_rejected(Some((orders(), 5)));
        assert_eq!(behind(5), []);
        assert_eq!(behind(9), [(vec![orders()], 5)]);
        assert_eq!(behind(10), [(vec![Interest::Everything], 9)]);
        guard.set_rejected(None);
        assert_eq!(behind(9), []);
    }
}
