//! The initial snapshot of a watch, in chunks. Watchers that start at about the same time with the same
//! filter, as after a cluster restart, share the encoded chunks.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use axum::body::Bytes;
use rs_registry_core::registry::{ExpiryPolicy, InstanceKey};
use rs_registry_core::view::AppView;
use rs_registry_support::runtime::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::frames;
use crate::changes::{FeedPosition, InstanceFilter, QualifiedPosition};
use crate::state_machine::StateMachine;

/// A chunk is closed once it reaches this size, so it can exceed it by one instance.
const CHUNK_BYTES: usize = 32 * 1024;
/// LRU eviction lets watchers at nearby offsets share chunks anywhere in the snapshot.
const MAX_CHUNKS_PER_SNAPSHOT: usize = 256;
/// How long a snapshot is reused. A watcher replays the changes since then from the history.
const MAX_SNAPSHOT_AGE: Duration = Duration::from_secs(10);
/// Maximum instances scanned per chunk, so that a selective filter cannot monopolize the thread.
const MAX_SCANNED_PER_CHUNK: usize = 5000;

/// The snapshots currently being sent, by filter.
pub struct WatchSnapshots {
    by_filter: Mutex<HashMap<InstanceFilter, Weak<WatchSnapshot>>>,
    /// One for each byte that the chunks of all snapshots may take.
    permits: Arc<Semaphore>,
    policy: ExpiryPolicy,
}

pub(crate) struct WatchSnapshot {
    filter: InstanceFilter,
    /// Sorted by name. A view would also retain its cached responses, for as long as the slowest watcher takes.
    applications: Vec<Arc<AppView>>,
    /// The position from which the watch continues after the snapshot.
    position: FeedPosition,
    /// The cluster ID prefix, or 0 if there is no ID yet.
    cluster: u32,
    created_at: Instant,
    chunks: Mutex<ChunkCache>,
    permits: Arc<Semaphore>,
    policy: ExpiryPolicy,
}

#[derive(Default)]
struct ChunkCache {
    /// Keyed by chunk index.
    chunks: HashMap<usize, CachedChunk>,
    /// Logical clock for LRU eviction.
    uses: u64,
}

struct CachedChunk {
    chunk: SnapshotChunk,
    last_use: u64,
    /// Counts the chunk against the total cache limit.
    _permit: OwnedSemaphorePermit,
}

/// An instance with its JSON encoding for watchers.
pub struct EncodedInstance {
    pub key: InstanceKey,
    pub text: Bytes,
}

/// A run of instances. `last` is the last key scanned, or `None` for the final chunk.
#[derive(Clone)]
struct SnapshotChunk {
    instances: Arc<[EncodedInstance]>,
    last: Option<InstanceKey>,
}

/// One watcher's cursor into a snapshot.
pub struct SnapshotCursor {
    snapshot: Arc<WatchSnapshot>,
    next: usize,
    after: Option<InstanceKey>,
    is_done: bool,
}

impl WatchSnapshots {
    pub fn new(policy: ExpiryPolicy, max_cached_bytes: usize) -> Self {
        Self { by_filter: Mutex::default(), permits: Arc::new(Semaphore::new(max_cached_bytes)), policy }
    }

    /// Returns a snapshot of the current state, or reuses one that is a few seconds old.
    pub fn get(&self, machine: &StateMachine, filter: &InstanceFilter) -> SnapshotCursor {
        let mut snapshots = lock(&self.by_filter);
        let oldest = machine.changes().start();
        let is_reusable = |snapshot: &Arc<WatchSnapshot>| {
            snapshot.created_at.elapsed() < MAX_SNAPSHOT_AGE && snapshot.position >= oldest
        };
        if let Some(existing) = snapshots.get(filter).and_then(Weak::upgrade).filter(is_reusable) {
            return SnapshotCursor::new(existing);
        }
        // Load the mark before the view: if another cluster's state is installed in between, the position is
        // then rejected as foreign.
        let cluster = machine.cluster_tag();
        // Also load this before the view, so that the view covers at least this index.
        let applied = machine.last_applied();
        let view = machine.view();
        let snapshot = Arc::new(WatchSnapshot {
            filter: filter.clone(),
            position: FeedPosition::end_of(applied.max(view.index())),
            cluster,
            applications: view
                .candidate_applications(filter.apps(), filter.vips())
                .into_iter()
                .map(AppView::for_slow_reader)
                .collect(),
            created_at: Instant::now(),
            chunks: Mutex::default(),
            permits: self.permits.clone(),
            policy: self.policy,
        });
        snapshots.retain(|_, snapshot| snapshot.strong_count() > 0);
        snapshots.insert(filter.clone(), Arc::downgrade(&snapshot));
        SnapshotCursor::new(snapshot)
    }
}

impl WatchSnapshot {
    /// Returns the chunk at `index`. `after` is the last key of the previous chunk.
    fn chunk(&self, index: usize, after: Option<&InstanceKey>) -> SnapshotChunk {
        let mut cached = lock(&self.chunks);
        if let Some(chunk) = cached.get(index) {
            return chunk;
        }
        // Encode while holding the lock, so that concurrent watchers wait instead of duplicating the work.
        let chunk = self.encode_chunk(after);
        cached.insert(index, chunk.clone(), &self.permits);
        chunk
    }

    fn encode_chunk(&self, after: Option<&InstanceKey>) -> SnapshotChunk {
        let (mut instances, mut bytes) = (Vec::new(), 0);
        let first = self.applications.partition_point(|app| after.is_some_and(|key| *app.name() < key.app));
        let candidates = self.applications[first..].iter().flat_map(|app| app.named_instances_after(after));
        for (scanned, (app, id, instance)) in candidates.enumerate() {
            let key = || InstanceKey::new(app.clone(), id.clone());
            if self.filter.matches(app, instance.registration()) {
                let registration = instance.registration();
                let lifetime_ms = self.policy.lifetime_ms(registration.lease_terms(), instance.has_renewed());
                let text = frames::instance(&key(), registration, lifetime_ms);
                bytes += text.len();
                instances.push(EncodedInstance { key: key(), text });
            }
            if bytes >= CHUNK_BYTES || scanned >= MAX_SCANNED_PER_CHUNK {
                return SnapshotChunk { instances: instances.into(), last: Some(key()) };
            }
        }
        SnapshotChunk { instances: instances.into(), last: None }
    }
}

impl ChunkCache {
    fn get(&mut self, index: usize) -> Option<SnapshotChunk> {
        self.uses += 1;
        let cached = self.chunks.get_mut(&index)?;
        cached.last_use = self.uses;
        Some(cached.chunk.clone())
    }

    /// Caches a chunk, unless other snapshots have taken too many of the shared `permits`.
    fn insert(&mut self, index: usize, chunk: SnapshotChunk, permits: &Arc<Semaphore>) {
        let bytes: usize = chunk.instances.iter().map(|instance| instance.text.len()).sum();
        let Ok(bytes) = u32::try_from(bytes) else { return };
        if self.chunks.len() == MAX_CHUNKS_PER_SNAPSHOT {
            self.evict_lru();
        }
        let permit = loop {
            match permits.clone().try_acquire_many_owned(bytes) {
                Ok(permit) => break permit,
                Err(_) if self.chunks.is_empty() => return,
                Err(_) => self.evict_lru(),
            }
        };
        self.chunks.insert(index, CachedChunk { chunk, last_use: self.uses, _permit: permit });
    }

    fn evict_lru(&mut self) {
        let oldest = self.chunks.iter().min_by_key(|(_, cached)| cached.last_use).map(|(index, _)| *index);
        if let Some(oldest) = oldest {
            self.chunks.remove(&oldest);
        }
    }
}

impl SnapshotCursor {
    fn new(snapshot: Arc<WatchSnapshot>) -> Self {
        Self { snapshot, next: 0, after: None, is_done: false }
    }

    /// The position from which the watch continues.
    pub fn end(&self) -> QualifiedPosition {
        QualifiedPosition { position: self.snapshot.position, cluster: self.snapshot.cluster }
    }
}

impl Iterator for SnapshotCursor {
    type Item = Arc<[EncodedInstance]>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }
        let chunk = self.snapshot.chunk(self.next, self.after.as_ref());
        self.next += 1;
        self.is_done = chunk.last.is_none();
        self.after = chunk.last;
        Some(chunk.instances)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rs_registry_core::registry::{Change, ChangeCause, Instance, Metadata, Origin, Registration};
    use rs_registry_core::view::View;
    use rs_registry_testkit::arbitrary::{key_of, plain_instance, plain_registration};

    use super::*;

    /// Builds a snapshot with one instance per chunk.
    fn snapshot(chunks: usize, permits: usize) -> Arc<WatchSnapshot> {
        let long = "x".repeat(CHUNK_BYTES);
        let put = |number: usize| {
            let key = key_of("ORDERS", &format!("{number:04}"));
            let metadata = Metadata::from_pairs([("long", long.as_str())]);
            let instance = Instance { metadata, ..plain_instance(&key) };
            let registration = Registration { instance: instance.into(), ..plain_registration(&key) };
            let cause = ChangeCause::Registered(Origin::Client);
            Change::Put { key, registration: Arc::new(registration), previous: None, cause }
        };
        let changes: Vec<Change> = (0..chunks).map(put).collect();
        Arc::new(WatchSnapshot {
            policy: ExpiryPolicy::default(),
            filter: InstanceFilter::default(),
            applications: View::default().update(&changes, 1).shared_applications().cloned().collect(),
            position: FeedPosition::end_of(1),
            cluster: 0,
            created_at: Instant::now(),
            chunks: Mutex::default(),
            permits: Arc::new(Semaphore::new(permits)),
        })
    }

    #[test]
    fn lagging_watchers_share_cached_chunks() {
        for (permits, expected_cached) in [(64 << 20, MAX_CHUNKS_PER_SNAPSHOT), (CHUNK_BYTES * 5, 2)] {
            let snapshot = snapshot(MAX_CHUNKS_PER_SNAPSHOT + 10, permits);
            let count = SnapshotCursor::new(snapshot.clone()).filter(|chunk| !chunk.is_empty()).count();
            assert_eq!(count, MAX_CHUNKS_PER_SNAPSHOT + 10);
            let (second, third) =
                (SnapshotCursor::new(snapshot.clone()), SnapshotCursor::new(snapshot.clone()));
            for (one, other) in second.zip(third).take(20) {
                assert!(Arc::ptr_eq(&one, &other), "the same chunk was encoded twice");
            }
            assert_eq!(snapshot.chunks.lock().expect("lock is not poisoned").chunks.len(), expected_cached);
        }
    }

    fn put(app: &str, id: &str, vip: &str, secure_vip: &str) -> Change {
        let key = key_of(app, id);
        let (vip_address, secure_vip_address) = (Some(vip.into()), Some(secure_vip.into()));
        let instance = Instance { vip_address, secure_vip_address, ..plain_instance(&key) };
        let registration = Registration { instance: instance.into(), ..plain_registration(&key) };
        let cause = ChangeCause::Registered(Origin::Client);
        Change::Put { key, registration: Arc::new(registration), previous: None, cause }
    }

    #[test]
    fn only_candidate_applications_are_scanned() {
        let changes = [
            put("CART", "1", "Shop, x", ""),
            put("CART", "2", "other", ""),
            put("ORDERS", "1", "orders", "shop"),
            put("ORDERS", "2", "orders", "shop"),
            put("WEB", "1", "shop_2", "web"),
        ];
        let view = View::default().update(&changes, 1);
        let found = |name: &str, value: &str, after: Option<&InstanceKey>| {
            let mut filter = InstanceFilter::default();
            filter.add(name, value).expect("valid filter");
            let applications = view.candidate_applications(filter.apps(), filter.vips()).into_iter();
            let instances = applications.flat_map(|app| app.named_instances_after(after));
            let found = instances.map(|(app, id, _)| format!("{app}/{id}"));
            found.collect::<Vec<_>>().join(" ")
        };
        let after = key_of("ORDERS", "1");
        for (name, value, all, rest) in [
            ("vip", "shop", "CART/1 CART/2 ORDERS/1 ORDERS/2", "ORDERS/2"),
            ("vip", "SHOP_2,none", "WEB/1", "WEB/1"),
            ("app", "web,orders,none", "ORDERS/1 ORDERS/2 WEB/1", "ORDERS/2 WEB/1"),
            ("zone", "a", "CART/1 CART/2 ORDERS/1 ORDERS/2 WEB/1", "ORDERS/2 WEB/1"),
        ] {
            assert_eq!(found(name, value, None), all, "{name}={value}");
            assert_eq!(found(name, value, Some(&after)), rest, "{name}={value}");
        }
    }
}
