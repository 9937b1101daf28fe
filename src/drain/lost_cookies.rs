//! Recognizes callers that have lost their cookie, so that a drain does not wait for their old readers to expire.
//!
//! Spring Cloud 2025.0 drops its cookie with each session, and Steeltoe every two minutes. The next delta request then
//! has no cookie. It comes from a process that already has a cache, and so from one of the readers with that address
//! and agent that have not fetched since. Nothing shows which one. So such fetches count only if there are exactly as
//! many as those readers, each from a different process: then every one of the readers has fetched.
//!
//! In any other case, a drain waits until the old readers expire.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::readers::{
    ClusterReaders, Fetch, Interest, ReaderFetches, ReaderId, ReaderInfo, ReadersAtAddresses,
};

/// The time between two fetches of a process may differ from its interval by this fraction.
const JITTER_DIVISOR: u32 = 8;

/// What one drain has learned. The evidence disappears once the callers return their new cookies.
#[derive(Debug, Default)]
pub(super) struct LostCookies {
    successors: BTreeMap<ReaderId, Successor>,
}

/// The fetches without a cookie that have followed a reader's last one.
#[derive(Debug, Clone, Copy)]
struct Successor {
    last_read: Instant,
    /// The log index that the reader's process is known to have, or 0 if they may all be from other processes.
    index: u64,
}

/// The readers with a cookie that have missed a fetch.
pub(super) fn late_readers(reported: &ClusterReaders, now: Instant) -> Vec<&ReaderInfo> {
    let is_late = |reader: &&ReaderInfo| {
        let idle_time = now.saturating_duration_since(reader.last_read);
        reader.has_cookie
            && reader.interval.is_some_and(|interval| idle_time > interval + interval / JITTER_DIVISOR)
    };
    reported.behind.iter().map(|(_, reader)| reader).filter(is_late).collect()
}

impl LostCookies {
    pub(super) fn recognize(&mut self, clients: &ReadersAtAddresses, now: Instant) {
        let mut groups: BTreeMap<ReaderId, ClientGroup<'_>> = BTreeMap::new();
        for part in &clients.without_cookie {
            groups.entry(part.reader).or_default().parts.push(part);
        }
        for reader in clients.readers.iter().filter(|reader| reader.has_cookie) {
            if let Some(group) = groups.get_mut(&reader.id_by_address()) {
                group.add_reader(reader);
            }
        }
        for group in groups.values() {
            self.recognize_in(group, now);
        }
    }

    fn recognize_in(&mut self, group: &ClientGroup<'_>, now: Instant) {
        let newest_delta = group.fetches().filter(|fetch| fetch.has_cache).map(|fetch| fetch.age).min();
        let Some(last_read) = newest_delta.and_then(|age| now.checked_sub(age)) else { return };
        let senders: Vec<&ReaderInfo> =
            group.readers.values().copied().filter(|reader| reader.last_read < last_read).collect();
        let index = group.index_of_all(&senders).unwrap_or(0);
        for reader in senders {
            let successor = self.successors.entry(reader.reader).or_insert(Successor { last_read, index });
            successor.last_read = last_read;
            successor.index = successor.index.max(index);
        }
    }

    /// Removes the readers whose processes have received `index` without their cookie.
    pub(super) fn apply(&self, reported: &mut ClusterReaders, index: u64) {
        let listed = reported.behind.len();
        reported.behind.retain_mut(|(_, reader)| {
            let Some(successor) = self.successors.get(&reader.reader) else { return true };
            if successor.last_read > reader.last_read {
                // It may be healthy, so the advice must not call it overdue.
                reader.last_read = successor.last_read;
                reader.has_cookie = false;
            }
            successor.index < index
        });
        reported.total = reported.total.saturating_sub(listed - reported.behind.len());
    }
}

/// The clients that share an address and an agent.
#[derive(Default)]
struct ClientGroup<'a> {
    /// Those with a cookie, each as listed by the node that it has read from last.
    readers: BTreeMap<ReaderId, &'a ReaderInfo>,
    parts: Vec<&'a ReaderFetches>,
}

impl<'a> ClientGroup<'a> {
    fn add_reader(&mut self, reader: &'a ReaderInfo) {
        let latest = self.readers.entry(reader.reader).or_insert(reader);
        if reader.last_read > latest.last_read {
            *latest = reader;
        }
    }

    fn fetches(&self) -> impl Iterator<Item = &Fetch> {
        self.parts.iter().flat_map(|part| &part.fetches)
    }

    /// The log index that each of the possible senders has received, if each must have sent one of the fetches.
    fn index_of_all(&self, senders: &[&ReaderInfo]) -> Option<u64> {
        // A full fetch can be the first of a new process.
        let is_single_delta = |fetch: &Fetch| fetch.has_cache && !fetch.is_merged;
        if self.fetches().count() != senders.len() || !self.fetches().all(is_single_delta) {
            return None;
        }
        let oldest = self.fetches().map(|fetch| fetch.age).max()?;
        for sender in senders {
            // Within less than an interval, no process has fetched twice, and the old reader of none has expired.
            let interval = sender.interval?;
            if oldest >= interval - interval / JITTER_DIVISOR || !self.reads_only(&sender.interests) {
                return None;
            }
        }
        self.fetches().map(|fetch| fetch.index).min()
    }

    /// Whether every fetch covers all of these interests.
    fn reads_only(&self, interests: &[Interest<'static>]) -> bool {
        self.parts.iter().all(|part| interests == std::slice::from_ref(&part.interest))
    }
}
