//! Reconciles the sources' instances with this cluster and decides what to write. It has no I/O and no clock:
//! the caller supplies the listings, the write results and the time.

mod answers;
mod entry;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rs_registry_core::eureka::StatusCounts;
use rs_registry_core::registry::{Key, Status};

pub use self::answers::Outcome;
use self::entry::{Claim, Entry, LocalState};
use super::listed::Listed;
use super::renewals::Renewals;
use super::source::Reading;
use super::task::Task;

/// How long an instance is still renewed after a source stops listing it without reporting a deregistration.
/// The source may have restarted, and Eureka servers start empty.
pub const DOUBT: Duration = Duration::from_secs(5 * 60);

/// A source that suddenly drops over half of its instances, and at least this many, has probably restarted.
const MASS: usize = 5;

/// Every instance that any source lists, and its state in this cluster.
#[derive(Debug)]
pub struct Merged {
    entries: BTreeMap<Key, Entry>,
    sources: Vec<SourceCounts>,
    /// Instances whose state in this cluster differs from the sources.
    open: BTreeSet<Key>,
    renewals: Renewals,
}

/// Instance counts by status for one source.
#[derive(Debug, Default)]
struct SourceCounts {
    /// The instances that it lists, excluding stale claims.
    counts: StatusCounts,
    /// The source's reported counts minus ours, due to unreadable instances. `None` if it reports no counts.
    surplus: Option<[i64; Status::ALL.len()]>,
}

impl Merged {
    pub fn new(sources: usize) -> Self {
        let sources = (0..sources).map(|_| SourceCounts::default()).collect();
        Self { entries: BTreeMap::new(), sources, open: BTreeSet::new(), renewals: Renewals::default() }
    }

    pub fn instance_count(&self) -> usize {
        self.entries.len()
    }

    pub fn application_count(&self) -> usize {
        self.entries.keys().map(|key| &key.app).collect::<HashSet<_>>().len()
    }

    /// Every instance, with the entry that would be imported.
    pub fn newest_entries(&self) -> impl Iterator<Item = (&Key, &Listed)> {
        self.entries.iter().filter_map(|(key, entry)| Some((key, &**entry.newest()?)))
    }

    /// The entry of each source that lists this instance.
    pub fn all_entries(&self, key: &Key) -> impl Iterator<Item = &Listed> {
        self.entries.get(key).into_iter().flat_map(|entry| &entry.claims).map(|claim| &*claim.listed)
    }

    pub fn renewed_count(&self) -> usize {
        self.renewals.len()
    }

    /// Applies a source's full registry. If `authoritative`, as for a source without a delta, missing
    /// instances are deleted. Otherwise they are marked stale: the delta would have reported a deletion.
    pub fn take_all(&mut self, source: usize, reading: Reading, certain: bool, now: Instant) {
        let before = self.sources[source].counts.total();
        let listed: HashSet<Key> = reading.listed.iter().map(|(key, _)| key.clone()).collect();
        for (key, listed) in reading.listed {
            self.claim(source, key, listed);
        }
        let claimed = |entry: &Entry| entry.claims.iter().any(|claim| claim.source == source);
        let missing = self.entries.iter().filter(|(key, entry)| claimed(entry) && !listed.contains(*key));
        let missing: Vec<Key> = missing.map(|(key, _)| key.clone()).collect();
        let en_masse = missing.len() >= MASS && missing.len() as u64 * 2 > before;
        for key in missing {
            if certain && !en_masse && !self.is_doubted(source, &key) {
                self.delete(source, &key);
            } else {
                self.doubt(source, &key, now);
            }
        }
        let seen = &mut self.sources[source];
        seen.surplus = reading.counts.map(|counts| difference(&counts, &seen.counts));
    }

    /// Applies a source's delta. Returns `false` if the counts do not match, so changes were missed.
    pub fn take_delta(&mut self, source: usize, reading: Reading) -> bool {
        for (key, listed) in reading.listed {
            self.claim(source, key, listed);
        }
        for key in reading.deleted {
            self.delete(source, &key);
        }
        let seen = &self.sources[source];
        match (reading.counts, seen.surplus) {
            (Some(counts), Some(surplus)) => difference(&counts, &seen.counts) == surplus,
            _ => true,
        }
    }

    /// Marks all claims of an unresponsive source as stale.
    pub fn take_silence(&mut self, source: usize, now: Instant) {
        let keys: Vec<Key> = self.entries.keys().cloned().collect();
        keys.iter().for_each(|key| self.doubt(source, key, now));
    }

    /// Stops renewing instances whose grace period has ended, so their leases expire. Returns their number.
    pub fn give_up(&mut self, now: Instant) -> usize {
        let before = self.entries.len();
        let (open, renewals) = (&mut self.open, &mut self.renewals);
        self.entries.retain(|key, entry| {
            let claims = entry.claims.len();
            entry.claims.retain(|claim| claim.doubted_until.is_none_or(|until| until > now));
            let given_up = claims > 0 && entry.claims.is_empty();
            if given_up {
                open.remove(key);
                renewals.remove(key);
            }
            !given_up
        });
        before - self.entries.len()
    }

    /// Records how an instance was registered in this cluster before the import. Instances that no source
    /// lists are ignored.
    pub fn find(&mut self, key: &Key, listed: Arc<Listed>) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.local = LocalState::Found(listed);
        }
    }

    /// The number of instances that already matched the sources and have not been written since.
    pub fn found_count(&self) -> usize {
        let found = |entry: &&Entry| match (&entry.local, entry.newest()) {
            (LocalState::Found(found), Some(listed)) => found.shows_the_same(listed),
            _ => false,
        };
        self.entries.values().filter(found).count()
    }

    /// Returns at most `max` tasks that are due. Up to half of the batch is reserved for renewals.
    pub fn tasks(&self, now: Instant, max: usize) -> Vec<Task> {
        let renewals = || self.renewals.due(now).filter(|key| !self.open.contains(*key));
        let renewals: Vec<Task> = renewals().take(max).filter_map(|key| self.renewal(key)).collect();
        let open = self.open.len().min(max.saturating_sub(renewals.len().min(max / 2)));
        let open = self.open.iter().take(open).filter_map(|key| self.change(key));
        let mut tasks: Vec<Task> = open.collect();
        let left = max - tasks.len();
        tasks.extend(renewals.into_iter().take(left));
        tasks
    }

    /// The number of instances that differ from the sources.
    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    fn renewal(&self, key: &Key) -> Option<Task> {
        match &self.entries.get(key)?.local {
            LocalState::Registered(listed) => Some(Task::renew(key.clone(), listed)),
            _ => None,
        }
    }

    fn change(&self, key: &Key) -> Option<Task> {
        let entry = self.entries.get(key)?;
        let Some(listed) = entry.newest() else { return Some(Task::cancel(key.clone())) };
        Some(match &entry.local {
            LocalState::Found(found) if found.shows_the_same(listed) => Task::renew(key.clone(), listed),
            here => {
                let overridden = here.listed().and_then(|here| here.overridden());
                Task::register(key.clone(), listed, overridden)
            }
        })
    }

    fn claim(&mut self, source: usize, key: Key, listed: Arc<Listed>) {
        let entry = self.entries.entry(key.clone()).or_default();
        let counts = &mut self.sources[source].counts;
        counts.add(listed.status());
        let claim = Claim { source, listed, doubted_until: None };
        match entry.claims.iter_mut().find(|claim| claim.source == source) {
            Some(former) => {
                let former = std::mem::replace(former, claim);
                former.uncount(counts);
            }
            None => entry.claims.push(claim),
        }
        self.refresh(&key);
    }

    /// Drops a source's claim on a deregistered instance, along with any stale claims of other sources.
    fn delete(&mut self, source: usize, key: &Key) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let counts = &mut self.sources[source].counts;
        entry.claims.retain(|claim| {
            let goes = claim.source == source || claim.doubted_until.is_some();
            if goes {
                claim.uncount(counts);
            }
            !goes
        });
        self.refresh(key);
    }

    fn doubt(&mut self, source: usize, key: &Key, now: Instant) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let claim = entry.claims.iter_mut().find(|claim| claim.source == source);
        if let Some(claim) = claim.filter(|claim| claim.doubted_until.is_none()) {
            claim.uncount(&mut self.sources[source].counts);
            claim.doubted_until = Some(now + DOUBT);
        }
        self.refresh(key);
    }

    fn is_doubted(&self, source: usize, key: &Key) -> bool {
        let claims = self.entries.get(key).map_or(&[][..], |entry| &entry.claims);
        claims.iter().any(|claim| claim.source == source && claim.doubted_until.is_some())
    }

    /// Recomputes whether an instance needs a write after a change.
    fn refresh(&mut self, key: &Key) {
        let Some(entry) = self.entries.get(key) else { return };
        let open = match (entry.newest(), &entry.local) {
            (None, LocalState::Unknown | LocalState::LeftAlone(_)) => {
                self.entries.remove(key);
                false
            }
            (None, LocalState::Found(_) | LocalState::Registered(_)) => true,
            (Some(_), LocalState::Unknown | LocalState::Found(_)) => true,
            (Some(listed), LocalState::Registered(here) | LocalState::LeftAlone(here)) => {
                !listed.shows_the_same(here)
            }
        };
        if open {
            self.open.insert(key.clone());
        } else {
            self.open.remove(key);
        }
    }
}

fn difference(these: &StatusCounts, those: &StatusCounts) -> [i64; Status::ALL.len()] {
    let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    Status::ALL.map(|status| signed(these.count(status)).saturating_sub(signed(those.count(status))))
}

#[cfg(test)]
mod tests;
