//! Subscribers: watchers and xDS clients, which receive each change as it happens. Unlike a polling reader, a
//! subscriber is exactly one process and is tracked for as long as it is connected.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use foldhash::fast::RandomState;
use tokio::time::Instant;

use super::identity::{ReaderId, Requester};
use super::info::{Interest, ReaderInfo};
use super::lock;
use super::residents::ByAddress;

/// A disconnected subscriber is expected to reconnect to some node within this time. Until then, it may
/// still call the instances that it has cached.
pub const ABSENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Followers(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    connected: HashMap<ReaderId, Arc<Follower>, RandomState>,
    /// Recently disconnected subscribers, keyed by their address-based ID.
    absent: HashMap<ReaderId, Vec<(Instant, Arc<Follower>)>, RandomState>,
    tidied: Option<Instant>,
}

struct Follower {
    /// Shared by all clients with the same address and `User-Agent`.
    known_by: ReaderId,
    address: IpAddr,
    agent: Box<str>,
    interest: Mutex<Interest<'static>>,
    /// Returns the log index up to which all changes were delivered.
    index: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The applications whose endpoints it rejected (xDS NACK), and the last log index that it accepted.
    refused: Mutex<Option<(Interest<'static>, u64)>>,
}

/// Guard for a connected subscriber. Dropping it starts the reconnect grace period.
pub struct Following {
    followers: Arc<Followers>,
    id: ReaderId,
}

impl Followers {
    /// Registers a subscriber. It replaces a recently disconnected one with the same identity and interest.
    pub fn begin(
        self: &Arc<Self>,
        who: &Requester<'_>,
        interest: Interest<'_>,
        index: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Following {
        let id = ReaderId::random();
        let follower = Follower {
            known_by: who.id_by_address(),
            address: who.address.to_canonical(),
            agent: who.agent.chars().take(64).collect(),
            interest: Mutex::new(interest.bounded().into_owned()),
            index: Box::new(index),
            refused: Mutex::default(),
        };
        let mut inner = lock(&self.0);
        inner.is_back(follower.known_by, &follower.interest());
        inner.connected.insert(id, Arc::new(follower));
        Following { followers: self.clone(), id }
    }

    /// Whether no subscriber is connected or within its reconnect grace period.
    pub fn is_empty(&self, now: Instant) -> bool {
        let mut inner = lock(&self.0);
        inner.tidy(now);
        inner.connected.is_empty() && inner.absent.is_empty()
    }

    pub fn count(&self) -> usize {
        lock(&self.0).connected.len()
    }

    /// Returns the subscribers that have not received `index`, including recently disconnected ones.
    pub fn behind(&self, index: u64, residents: &ByAddress, now: Instant) -> Vec<ReaderInfo> {
        // Outside the lock, because computing an index can scan the change history.
        let followers = self.known(now).into_iter();
        let behind = followers.filter_map(|(id, left, follower)| {
            let (interest, index) = follower.lacks(index)?;
            Some(ReaderInfo {
                reader: id,
                address: follower.address,
                agent: follower.agent.to_string(),
                has_cookie: false,
                is_connected: left.is_none(),
                instances: residents.get(&follower.address).cloned().unwrap_or_default(),
                interests: vec![interest],
                interval: Some(ABSENCE),
                last: left.unwrap_or(now),
                index,
            })
        });
        behind.collect()
    }

    /// Returns all subscribers with their IDs and, if disconnected, the disconnect time.
    fn known(&self, now: Instant) -> Vec<(ReaderId, Option<Instant>, Arc<Follower>)> {
        let mut inner = lock(&self.0);
        inner.tidy(now);
        let connected = inner.connected.iter().map(|(id, follower)| (*id, None, follower.clone()));
        let absent = inner.absent.iter().flat_map(|(id, absent)| {
            absent.iter().map(|(left, follower)| (*id, Some(*left), follower.clone()))
        });
        connected.chain(absent).collect()
    }
}

impl Inner {
    /// Removes one disconnected subscriber with this identity and interest, because it has reconnected.
    fn is_back(&mut self, known_by: ReaderId, interest: &Interest<'_>) {
        if let Some(absent) = self.absent.get_mut(&known_by)
            && let Some(same) = absent.iter().rposition(|(_, other)| other.interest() == *interest)
        {
            absent.swap_remove(same);
        }
    }

    fn tidy(&mut self, now: Instant) {
        self.tidied = Some(now);
        self.absent.retain(|_, absent| {
            absent.retain(|(left, _)| now.duration_since(*left) < ABSENCE);
            !absent.is_empty()
        });
    }
}

impl Follower {
    fn interest(&self) -> Interest<'static> {
        lock(&self.interest).clone()
    }

    /// If the subscriber is behind `index`, returns the affected interest and the index that it has. A
    /// rejection affects only the rejected applications.
    fn lacks(&self, index: u64) -> Option<(Interest<'static>, u64)> {
        let everything = (self.interest(), (self.index)());
        let refused = lock(&self.refused).clone();
        [Some(everything), refused].into_iter().flatten().find(|(_, of)| *of < index)
    }
}

impl Following {
    /// Replaces the subscriber's interest.
    pub fn set_interest(&self, interest: Interest<'static>) {
        let mut inner = lock(&self.followers.0);
        let Some(follower) = inner.connected.get(&self.id).cloned() else { return };
        let interest = interest.bounded();
        inner.is_back(follower.known_by, &interest);
        *lock(&follower.interest) = interest;
    }

    /// Records the applications whose endpoints the client rejected, and the last log index that it accepted.
    pub fn set_refused(&self, refused: Option<(Interest<'static>, u64)>) {
        if let Some(follower) = lock(&self.followers.0).connected.get(&self.id) {
            *lock(&follower.refused) = refused.map(|(interest, index)| (interest.bounded(), index));
        }
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut inner = lock(&self.followers.0);
        if inner.tidied.is_none_or(|tidied| now.duration_since(tidied) > ABSENCE) {
            inner.tidy(now);
        }
        if let Some(follower) = inner.connected.remove(&self.id) {
            inner.absent.entry(follower.known_by).or_default().push((now, follower));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    fn who(agent: &str) -> Requester<'_> {
        Requester { address: Ipv4Addr::LOCALHOST.into(), agent, cookie: None }
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_left_counts_until_it_is_back_or_stays_away() {
        let followers = Arc::new(Followers::default());
        let sent = Arc::new(AtomicU64::new(3));
        let index = sent.clone();
        let begin = |agent, index: u64| followers.begin(&who(agent), Interest::Everything, move || index);
        let one = followers.begin(&who("curl"), Interest::Everything, move || index.load(Ordering::Relaxed));
        let two = begin("curl", 9);
        let indexes = || {
            let mut indexes: Vec<u64> = followers
                .behind(u64::MAX, &ByAddress::default(), Instant::now())
                .iter()
                .map(|it| it.index)
                .collect();
            indexes.sort_unstable();
            indexes
        };
        assert_eq!(indexes(), [3, 9]);
        sent.store(5, Ordering::Relaxed);
        drop(one);
        assert_eq!((indexes(), followers.count()), (vec![5, 9], 1));
        let back = begin("curl", 6);
        assert_eq!(indexes(), [6, 9], "a reconnect replaces the disconnected subscriber");
        let other = begin("python", 7);
        drop((back, two));
        assert_eq!(indexes(), [6, 7, 9]);
        // A subscriber that declares its interest only after connecting.
        other.set_interest(Interest::Vip("orders".into()));
        drop(other);
        let other = begin("python", 8);
        assert_eq!(indexes(), [6, 7, 8, 9]);
        other.set_interest(Interest::Vip("orders".into()));
        assert_eq!(indexes(), [6, 8, 9]);
        tokio::time::advance(ABSENCE).await;
        assert_eq!(indexes(), [8]);
        drop(other);
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_refuses_something_is_behind_with_that_alone() {
        let followers = Arc::new(Followers::default());
        let following = followers.begin(&who("envoy"), Interest::Everything, || 9);
        let behind = |index| {
            let found = followers.behind(index, &ByAddress::default(), Instant::now());
            found.into_iter().map(|it| (it.interests, it.index)).collect::<Vec<_>>()
        };
        let orders = || Interest::Applications("ORDERS".into());
        following.set_refused(Some((orders(), 5)));
        assert_eq!(behind(5), []);
        assert_eq!(behind(9), [(vec![orders()], 5)]);
        assert_eq!(behind(10), [(vec![Interest::Everything], 9)]);
        following.set_refused(None);
        assert_eq!(behind(9), []);
    }
}
