//! The initial snapshot of a watch, in chunks. Watchers that start at about the same time with the same
//! filter, as after a cluster restart, share the encoded chunks.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use axum::body::Bytes;
use rs_registry_core::registry::Key;
use rs_registry_core::view::View;
use rs_registry_support::runtime::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::candidates::candidates;
use super::frames;
use crate::changes::{Filter, MarkedPosition, Position};
use crate::state_machine::StateMachine;

/// A chunk is closed once it reaches this size, so it can exceed it by one instance.
const PIECE_BYTES: usize = 32 * 1024;
/// Chunk cache limits, per snapshot and in total. LRU eviction lets watchers at nearby offsets share chunks
/// anywhere in the snapshot.
const KEPT_PIECES: usize = 256;
const MOST_KEPT_PIECES: usize = 2048;
/// How long a snapshot is reused. A watcher replays the changes since then from the history.
const SHARED_FOR: Duration = Duration::from_secs(10);
/// Maximum instances scanned per chunk, so that a selective filter cannot monopolize the thread.
const LOOKED_AT: usize = 5000;

/// The snapshots currently being sent, by filter.
pub struct Snapshots {
    by_filter: Mutex<HashMap<Filter, Weak<Snapshot>>>,
    places: Arc<Semaphore>,
}

pub struct Snapshot {
    filter: Filter,
    view: Arc<View>,
    /// The position from which the watch continues after the snapshot.
    position: Position,
    /// The cluster mark.
    cluster: u32,
    made: Instant,
    pieces: Mutex<KeptPieces>,
    places: Arc<Semaphore>,
}

#[derive(Default)]
struct KeptPieces {
    /// Keyed by chunk index.
    pieces: HashMap<usize, Kept>,
    /// Logical clock for LRU eviction.
    uses: u64,
}

struct Kept {
    piece: Piece,
    last_use: u64,
    /// Counts the chunk against the total cache limit.
    permit: OwnedSemaphorePermit,
}

/// An instance with its JSON encoding for watchers.
pub struct Shown {
    pub key: Key,
    pub text: Bytes,
}

/// A run of instances. `last` is the last key scanned, or `None` for the final chunk.
#[derive(Clone)]
struct Piece {
    instances: Arc<[Shown]>,
    last: Option<Key>,
}

/// One watcher's cursor into a snapshot.
pub struct Pieces {
    snapshot: Arc<Snapshot>,
    next: usize,
    after: Option<Key>,
    is_over: bool,
}

impl Default for Snapshots {
    fn default() -> Self {
        Self { by_filter: Mutex::default(), places: Arc::new(Semaphore::new(MOST_KEPT_PIECES)) }
    }
}

impl Snapshots {
    /// Returns a snapshot of the current state, or reuses one that is a few seconds old.
    pub fn get(&self, machine: &StateMachine, filter: &Filter) -> Pieces {
        let mut snapshots = lock(&self.by_filter);
        let oldest = machine.changes().since();
        let is_useful = |of: &Arc<Snapshot>| of.made.elapsed() < SHARED_FOR && of.position >= oldest;
        if let Some(known) = snapshots.get(filter).and_then(Weak::upgrade).filter(is_useful) {
            return Pieces::of(known);
        }
        // Load the mark before the view: if another cluster's state is installed in between, the position is
        // then rejected as foreign.
        let cluster = machine.cluster_mark();
        // Also before the view, so that the view covers at least this index.
        let applied = machine.last_applied();
        let view = machine.view();
        let snapshot = Arc::new(Snapshot {
            filter: filter.clone(),
            position: Position::end_of(applied.max(view.index())),
            cluster,
            view,
            made: Instant::now(),
            pieces: Mutex::default(),
            places: self.places.clone(),
        });
        snapshots.retain(|_, snapshot| snapshot.strong_count() > 0);
        snapshots.insert(filter.clone(), Arc::downgrade(&snapshot));
        Pieces::of(snapshot)
    }
}

impl Snapshot {
    /// Returns the chunk at `index`. `after` is the last key of the previous chunk.
    fn piece(&self, place: usize, after: Option<&Key>) -> Piece {
        let mut kept = lock(&self.pieces);
        if let Some(piece) = kept.get(place) {
            return piece;
        }
        // Encode while holding the lock, so that concurrent watchers wait instead of duplicating the work.
        let piece = self.make(after);
        kept.keep(place, piece.clone(), &self.places);
        piece
    }

    fn make(&self, after: Option<&Key>) -> Piece {
        let (mut instances, mut bytes) = (Vec::new(), 0);
        for (looked_at, (app, id, instance)) in candidates(&self.view, &self.filter, after).enumerate() {
            let key = || Key::new(app.clone(), id.clone());
            if self.filter.matches(app, instance.registration()) {
                let text = frames::instance(&key(), instance.registration());
                bytes += text.len();
                instances.push(Shown { key: key(), text });
            }
            if bytes >= PIECE_BYTES || looked_at >= LOOKED_AT {
                return Piece { instances: instances.into(), last: Some(key()) };
            }
        }
        Piece { instances: instances.into(), last: None }
    }
}

impl KeptPieces {
    fn get(&mut self, place: usize) -> Option<Piece> {
        self.uses += 1;
        let kept = self.pieces.get_mut(&place)?;
        kept.last_use = self.uses;
        Some(kept.piece.clone())
    }

    /// Caches a chunk, unless other snapshots hold all `permits` and this one has no chunk to evict.
    fn keep(&mut self, place: usize, piece: Piece, places: &Arc<Semaphore>) {
        let free =
            if self.pieces.len() < KEPT_PIECES { places.clone().try_acquire_owned().ok() } else { None };
        if let Some(permit) = free.or_else(|| self.give_up_oldest()) {
            self.pieces.insert(place, Kept { piece, last_use: self.uses, permit });
        }
    }

    fn give_up_oldest(&mut self) -> Option<OwnedSemaphorePermit> {
        let oldest = self.pieces.iter().min_by_key(|(_, kept)| kept.last_use).map(|(place, _)| *place)?;
        self.pieces.remove(&oldest).map(|kept| kept.permit)
    }
}

impl Pieces {
    fn of(snapshot: Arc<Snapshot>) -> Self {
        Self { snapshot, next: 0, after: None, is_over: false }
    }

    /// The position from which the watch continues.
    pub fn end(&self) -> MarkedPosition {
        MarkedPosition { position: self.snapshot.position, cluster: self.snapshot.cluster }
    }
}

impl Iterator for Pieces {
    type Item = Arc<[Shown]>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_over {
            return None;
        }
        let piece = self.snapshot.piece(self.next, self.after.as_ref());
        self.next += 1;
        self.is_over = piece.last.is_none();
        self.after = piece.last;
        Some(piece.instances)
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::{key_of, plain_instance, plain_registration};
    use rs_registry_core::registry::{Cause, Change, Instance, Metadata, Origin, Registration};

    use super::*;

    /// Builds a snapshot with one instance per chunk.
    fn snapshot(pieces: usize, places: usize) -> Arc<Snapshot> {
        let long = "x".repeat(PIECE_BYTES);
        let put = |number: usize| {
            let key = key_of("ORDERS", &format!("{number:04}"));
            let metadata = Metadata::from_pairs([("long", long.as_str())]);
            let instance = Instance { metadata, ..plain_instance(&key) };
            let registration = Registration { instance: instance.into(), ..plain_registration(&key) };
            let cause = Cause::Registered(Origin::Client);
            Change::Put { key, registration: Arc::new(registration), former: None, cause }
        };
        let changes: Vec<Change> = (0..pieces).map(put).collect();
        Arc::new(Snapshot {
            filter: Filter::default(),
            view: Arc::new(View::default().update(&changes, 1)),
            position: Position::end_of(1),
            cluster: 0,
            made: Instant::now(),
            pieces: Mutex::default(),
            places: Arc::new(Semaphore::new(places)),
        })
    }

    #[test]
    fn watchers_side_by_side_share_pieces_also_far_behind_the_first_one() {
        for (places, most_kept) in [(MOST_KEPT_PIECES, KEPT_PIECES), (2, 2)] {
            let snapshot = snapshot(KEPT_PIECES + 10, places);
            let count = Pieces::of(snapshot.clone()).filter(|piece| !piece.is_empty()).count();
            assert_eq!(count, KEPT_PIECES + 10);
            let (second, third) = (Pieces::of(snapshot.clone()), Pieces::of(snapshot.clone()));
            for (one, other) in second.zip(third).take(20) {
                assert!(Arc::ptr_eq(&one, &other), "the same chunk was encoded twice");
            }
            assert_eq!(snapshot.pieces.lock().expect("lock is not poisoned").pieces.len(), most_kept);
        }
    }
}
