//! The event stream of one watcher. There is no per-watcher queue: the stream reads the shared history at the
//! client's pace.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use futures_util::{StreamExt, stream};
use rs_registry_support::metrics::GaugeGuard;
use tokio::time::{Instant, sleep_until};

use super::begin::{Arrival, Request, Start, arrive_at};
use super::progress::Progress;
use super::snapshot::Pieces;
use super::{frames, marked, soon};
use crate::changes::{Listener, Outdated, Position};
use crate::http::state::AppState;
use crate::serving::Clients;

/// How often an idle watcher gets a bookmark. This also keeps proxies from timing out the connection.
const BOOKMARKS: Duration = Duration::from_secs(15);
/// The client's reconnection delay.
const USUAL_RETRY_MS: u32 = 1000;

/// The body of a watch response.
pub struct Events {
    pub body: Body,
    pub progress: Option<Progress>,
}

struct Watcher {
    state: Arc<AppState>,
    request: Request,
    listener: Listener,
    progress: Progress,
    phase: Phase,
    ready: VecDeque<Bytes>,
    bookmark_at: Instant,
    _count: GaugeGuard,
}

enum Phase {
    Begins,
    Snapshot(Pieces),
    Follows(Position),
    Over,
}

impl From<Bytes> for Events {
    fn from(only: Bytes) -> Self {
        Self { body: Body::from(only), progress: None }
    }
}

pub fn events(state: &Arc<AppState>, request: Request) -> Events {
    // Subscribe before the first read of the history, so that no change is missed.
    let (listener, progress) = request.listen(state);
    let watcher = Watcher {
        state: state.clone(),
        request,
        listener,
        progress: progress.clone(),
        phase: Phase::Begins,
        ready: VecDeque::new(),
        bookmark_at: Instant::now() + BOOKMARKS,
        _count: GaugeGuard::new(&state.metrics.watch.watchers),
    };
    let events = stream::unfold(watcher, |mut watcher| async {
        let event = watcher.next().await?;
        Some((Ok::<_, Infallible>(event), watcher))
    });
    Events { body: Body::from_stream(events.fuse()), progress: Some(progress) }
}

impl Watcher {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            let is_over = matches!(self.phase, Phase::Over);
            if !is_over && (self.state.standing.is_stopping() || !self.request.is_allowed()) {
                self.phase = Phase::Over;
                return Some(frames::retry(soon()));
            }
            match &mut self.phase {
                Phase::Over => return None,
                Phase::Begins => self.begin().await,
                Phase::Snapshot(pieces) => match pieces.next() {
                    Some(piece) if piece.is_empty() => tokio::task::yield_now().await,
                    Some(piece) => return Some(frames::snapshot(&piece)),
                    None => {
                        let end = pieces.end();
                        self.phase = Phase::Follows(end.position);
                        return Some(frames::position("end", end));
                    }
                },
                Phase::Follows(position) => {
                    let mut position = *position;
                    self.follow(&mut position).await;
                    if let Phase::Follows(known) = &mut self.phase {
                        *known = position;
                    }
                }
            }
        }
    }

    async fn begin(&mut self) {
        self.ready.push_back(frames::retry(USUAL_RETRY_MS));
        match self.request.start {
            Start::Empty => {
                self.ready.push_back(frames::nothing_yet());
                self.begin_anew();
            }
            Start::Unknown => self.reset(),
            Start::At(position) => match arrive_at(&self.state, position).await {
                Arrival::Here => self.phase = Phase::Follows(position),
                Arrival::Elsewhere => self.send_away(),
                Arrival::Nowhere => self.reset(),
            },
        }
    }

    /// Ends the stream so that the client reconnects, possibly to a more up-to-date node.
    fn send_away(&mut self) {
        self.ready.push_back(frames::retry(USUAL_RETRY_MS + soon()));
        self.phase = Phase::Over;
    }

    fn begin_anew(&mut self) {
        self.phase = Phase::Snapshot(
            self.state.following.snapshots.get(&self.state.state_machine, &self.request.filter),
        );
    }

    fn reset(&mut self) {
        self.state.metrics.watch.resets.inc();
        self.ready.push_back(frames::reset());
        self.begin_anew();
    }

    /// Queues the next events, or waits for a change or the next bookmark.
    async fn follow(&mut self, position: &mut Position) {
        let changes = self.state.state_machine.changes();
        match changes.next(position, &self.request.filter) {
            Err(Outdated) => self.reset(),
            Ok(seen) if !seen.is_empty() => {
                self.state.metrics.watch.events.inc_by(seen.len() as u64);
                self.ready.extend(seen.iter().map(|(recorded, seen)| frames::change(recorded, *seen)));
                self.bookmark_at = Instant::now() + BOOKMARKS;
            }
            // The watcher has everything that this node has. That may be the newest surviving state, so a
            // watch can always start here, but it must not stay on a node that would miss changes.
            Ok(_) if !self.state.standing.now().serves(Clients::Stay) => self.send_away(),
            Ok(_) if Instant::now() >= self.bookmark_at => {
                self.ready.push_back(frames::position("bookmark", marked(&self.state, *position)));
                self.bookmark_at = Instant::now() + BOOKMARKS;
            }
            Ok(_) => {
                self.progress.taken(position.complete_index());
                tokio::select! {
                    _ = self.listener.changed() => {}
                    () = self.state.standing.until_closed_to(Clients::Stay) => {}
                    // The loop checks for changes again before it sends the bookmark.
                    () = sleep_until(self.bookmark_at) => {}
                }
            }
        }
    }
}
