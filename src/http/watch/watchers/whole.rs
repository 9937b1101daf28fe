//! The long poll response for a client without state: every matching instance, exactly once.

use std::collections::BTreeMap;
use std::convert::Infallible;

use axum::body::Bytes;
use futures_util::{Stream, stream};
use rs_registry_core::registry::Key;
use tokio::task::yield_now;

use super::frames;
use super::poll_body::{END, head, put};
use super::progress::Progress;
use super::snapshot::Pieces;
use crate::changes::{ChangeFeed, Filter, MarkedPosition, Outdated, Position, Seen, What};

/// A snapshot, possibly a few seconds old, merged with the changes since.
pub struct Whole {
    pieces: Pieces,
    later: Later,
    progress: Progress,
    begun: Begun,
}

/// How much of the body has been emitted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Begun {
    Nothing,
    Head,
    Events,
    Everything,
}

/// The changes since a snapshot.
struct Later {
    position: Position,
    /// The current encoding of each changed instance; `None` if it was removed or no longer matches.
    instances: BTreeMap<Key, Option<Bytes>>,
}

impl Later {
    async fn after(snapshot: Position, changes: &ChangeFeed, filter: &Filter) -> Result<Self, Outdated> {
        let (mut position, mut instances) = (snapshot, BTreeMap::new());
        loop {
            let seen = changes.next(&mut position, filter)?;
            if seen.is_empty() {
                return Ok(Self { position, instances });
            }
            for (recorded, seen) in seen {
                if let What::Instance { key, .. } = &recorded.what {
                    let text = (seen == Seen::Put).then(|| frames::data(&frames::change(&recorded, seen)));
                    instances.insert(key.clone(), text);
                }
            }
            // Yield between batches so that a long history does not starve other tasks.
            yield_now().await;
        }
    }
}

impl Whole {
    pub async fn new(pieces: Pieces, changes: &ChangeFeed, filter: &Filter, progress: Progress) -> Self {
        let end = pieces.end().position;
        // If the history was just replaced, the next poll gets another full snapshot.
        let later = Later::after(end, changes, filter)
            .await
            .unwrap_or_else(|Outdated| Later { position: end, instances: BTreeMap::new() });
        Self { pieces, later, progress, begun: Begun::Nothing }
    }

    /// Streams the body as non-empty parts.
    pub fn into_parts(self) -> impl Stream<Item = Result<Bytes, Infallible>> {
        stream::unfold(self, |mut whole| async {
            let part = whole.next().await?;
            Some((Ok(part), whole))
        })
    }

    async fn next(&mut self) -> Option<Bytes> {
        match self.begun {
            Begun::Nothing => {
                self.begun = Begun::Head;
                let position = MarkedPosition { position: self.later.position, ..self.pieces.end() };
                return Some(head(position, true));
            }
            Begun::Everything => return None,
            Begun::Head | Begun::Events => {}
        }
        loop {
            // Finding the next match can require scanning many instances.
            yield_now().await;
            let Some(piece) = self.pieces.next() else { break };
            let unchanged = piece.iter().filter(|shown| !self.later.instances.contains_key(&shown.key));
            let part = events(unchanged.map(|shown| &shown.text), &mut self.begun);
            if !part.is_empty() {
                return Some(part.into());
            }
        }
        let mut part = events(self.later.instances.values().flatten(), &mut self.begun);
        part.extend_from_slice(END);
        // Only at the very end: a drain must wait until the client has the complete response.
        self.progress.taken(self.later.position.complete_index());
        self.begun = Begun::Everything;
        Some(part.into())
    }
}

fn events<'t>(instances: impl Iterator<Item = &'t Bytes>, begun: &mut Begun) -> Vec<u8> {
    let mut part = Vec::new();
    for instance in instances {
        if *begun == Begun::Events {
            part.push(b',');
        }
        part.extend_from_slice(&put(instance));
        *begun = Begun::Events;
    }
    part
}
