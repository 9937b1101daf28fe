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

use super::snapshot::SnapshotCursor;
use super::{
    CatchUpOutcome, WatchProgress, WatchRequest, WatchStart, catch_up_to, frames, marked, reconnect_jitter_ms,
};
use crate::changes::{ChangeListener, FeedPosition, PositionOutOfRange};
use crate::http::state::AppState;
use crate::serving::ClientKind;

/// How often an idle watcher gets a bookmark. This also keeps proxies from timing out the connection.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(15);
/// The client's reconnection delay.
const DEFAULT_RETRY_MS: u32 = 1000;

/// The body of a watch response.
pub(crate) struct EventStream {
    pub body: Body,
    pub progress: Option<WatchProgress>,
}

struct StreamWatcher {
    state: Arc<AppState>,
    request: WatchRequest,
    listener: ChangeListener,
    progress: WatchProgress,
    phase: StreamPhase,
    ready: VecDeque<Bytes>,
    bookmark_at: Instant,
    _count: GaugeGuard,
}

enum StreamPhase {
    Starting,
    Snapshot(SnapshotCursor),
    Streaming(FeedPosition),
    Finished,
}

impl From<Bytes> for EventStream {
    fn from(frame: Bytes) -> Self {
        Self { body: Body::from(frame), progress: None }
    }
}

pub(crate) fn events(state: &Arc<AppState>, request: WatchRequest) -> EventStream {
    // Subscribe before the first read of the history, so that no change is missed.
    let (listener, progress) = request.listen(state);
    let watcher = StreamWatcher {
        state: state.clone(),
        request,
        listener,
        progress: progress.clone(),
        phase: StreamPhase::Starting,
        ready: VecDeque::new(),
        bookmark_at: Instant::now() + BOOKMARK_INTERVAL,
        _count: GaugeGuard::new(&state.metrics.watch.watchers),
    };
    let events = stream::unfold(watcher, |mut watcher| async {
        let event = watcher.next().await?;
        Some((Ok::<_, Infallible>(event), watcher))
    });
    EventStream { body: Body::from_stream(events.fuse()), progress: Some(progress) }
}

impl StreamWatcher {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let is_allowed = self.request.is_allowed();
            if let Some(event) = self.ready.pop_front().filter(|_| is_allowed) {
                return Some(event);
            }
            let is_finished = matches!(self.phase, StreamPhase::Finished);
            if !is_finished && (self.state.serving.is_stopping() || !is_allowed) {
                self.phase = StreamPhase::Finished;
                return Some(frames::retry(reconnect_jitter_ms()));
            }
            match &mut self.phase {
                StreamPhase::Finished => return None,
                StreamPhase::Starting => self.start().await,
                StreamPhase::Snapshot(chunks) => match chunks.next() {
                    Some(chunk) if chunk.is_empty() => tokio::task::yield_now().await,
                    Some(chunk) => return Some(frames::snapshot(&chunk)),
                    None => {
                        let end = chunks.end();
                        self.phase = StreamPhase::Streaming(end.position);
                        return Some(frames::position("end", end));
                    }
                },
                StreamPhase::Streaming(position) => {
                    let mut position = *position;
                    self.poll_changes(&mut position).await;
                    if let StreamPhase::Streaming(current) = &mut self.phase {
                        *current = position;
                    }
                }
            }
        }
    }

    async fn start(&mut self) {
        self.ready.push_back(frames::retry(DEFAULT_RETRY_MS));
        match self.request.start {
            WatchStart::Empty => {
                self.ready.push_back(frames::clear_position());
                self.start_snapshot();
            }
            WatchStart::Unknown => self.reset(),
            WatchStart::At(position) => match catch_up_to(&self.state, position).await {
                CatchUpOutcome::Reached => self.phase = StreamPhase::Streaming(position),
                CatchUpOutcome::Lagging => self.disconnect(),
                CatchUpOutcome::Unreachable => self.reset(),
            },
        }
    }

    /// Ends the stream so that the client reconnects, possibly to a more up-to-date node.
    fn disconnect(&mut self) {
        self.ready.push_back(frames::retry(DEFAULT_RETRY_MS + reconnect_jitter_ms()));
        self.phase = StreamPhase::Finished;
    }

    fn start_snapshot(&mut self) {
        self.phase = StreamPhase::Snapshot(
            self.state.subscriptions.snapshots.get(&self.state.state_machine, &self.request.filter),
        );
    }

    fn reset(&mut self) {
        self.state.metrics.watch.resets.inc();
        self.ready.push_back(frames::reset());
        self.start_snapshot();
    }

    /// Queues the next events, or waits for a change or the next bookmark.
    async fn poll_changes(&mut self, position: &mut FeedPosition) {
        let changes = self.state.state_machine.changes();
        match changes.next(position, &self.request.filter) {
            Err(PositionOutOfRange) => self.reset(),
            Ok(seen) if !seen.is_empty() => {
                self.state.metrics.watch.events.inc_by(seen.len() as u64);
                let policy = self.state.config.expiry_policy();
                self.ready
                    .extend(seen.iter().map(|(recorded, seen)| frames::change(recorded, *seen, policy)));
                self.bookmark_at = Instant::now() + BOOKMARK_INTERVAL;
            }
            // The watcher is caught up. A watch can always start on this node, which may have the newest
            // surviving state, but must not stay on a node that would miss changes.
            Ok(_) if !self.state.serving.current().serves(ClientKind::Streaming) => self.disconnect(),
            Ok(_) if Instant::now() >= self.bookmark_at => {
                self.ready.push_back(frames::position("bookmark", marked(&self.state, *position)));
                self.bookmark_at = Instant::now() + BOOKMARK_INTERVAL;
            }
            Ok(_) => {
                self.progress.mark_taken(position.complete_index());
                tokio::select! {
                    _ = self.listener.changed() => {}
                    () = self.state.serving.until_not_serving(ClientKind::Streaming) => {}
                    // The loop checks for changes again before it sends the bookmark.
                    () = sleep_until(self.bookmark_at) => {}
                }
            }
        }
    }
}
