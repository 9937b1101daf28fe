//! Watch long polls: each returns one JSON object, after a matching change or a timeout.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use futures_util::{Stream, StreamExt, stream};
use rs_registry_core::registry::{ExpiryPolicy, InstanceKey};
use rs_registry_support::metrics::GaugeGuard;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use super::frames::{BODY_END, poll_event, poll_head, poll_put};
use super::snapshot::SnapshotCursor;
use super::{
    CATCH_UP_TIMEOUT, CatchUpOutcome, WatchProgress, WatchRequest, WatchStart, catch_up_to, frames, marked,
};
use crate::changes::{
    ChangeFeed, ChangeKind, ChangeListener, ChangeRecord, FeedPosition, InstanceFilter, PositionOutOfRange,
    QualifiedPosition, WatchAction,
};
use crate::http::error::HttpError;
use crate::http::response::{HttpResponse, LongPollDuration, streaming, text, with_header};
use crate::http::state::AppState;
use crate::serving::ClientKind;

/// How often an idle poll advances its position. Non-matching changes do not wake it, so its position would
/// otherwise fall out of the retained history.
const ADVANCE_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) async fn handle(state: &Arc<AppState>, request: WatchRequest) -> HttpResponse {
    let started_at = Instant::now();
    let (listener, progress) = request.listen(state);
    let _count = GaugeGuard::new(&state.metrics.watch.watchers);
    let mut position = match request.start {
        WatchStart::At(position) => match catch_up_to(state, position).await {
            CatchUpOutcome::Reached => position,
            CatchUpOutcome::Lagging => return lagging_response(started_at),
            CatchUpOutcome::Unreachable => {
                return snapshot_response(state, &request, progress, started_at).await;
            }
        },
        WatchStart::Empty | WatchStart::Unknown => {
            return snapshot_response(state, &request, progress, started_at).await;
        }
    };
    // End the poll when permissions change; the next request is authenticated again.
    let deadline = |max_wait| request.is_allowed().then(|| started_at + max_wait);
    let changes = state.state_machine.changes();
    let waiter = PollWaiter { listener: &listener, filter: &request.filter, progress: &progress };
    let seen = tokio::select! {
        seen = waiter.next(changes, &mut position, || deadline(request.wait)) => seen,
        () = state.serving.until_not_serving(ClientKind::Streaming) => {
            // This node may not see new changes, so shorten the wait and let the client try another node.
            let grace = if state.serving.is_stopping() { Duration::ZERO } else { CATCH_UP_TIMEOUT };
            waiter.next(changes, &mut position, || deadline(request.wait.min(grace))).await
        }
    };
    let Ok(seen) = seen else {
        return snapshot_response(state, &request, progress, started_at).await;
    };
    state.metrics.watch.events.inc_by(seen.len() as u64);
    let policy = state.config.expiry_policy();
    let events: Vec<Bytes> =
        seen.iter().map(|(recorded, seen)| poll_event(recorded, *seen, policy)).collect();
    let body = [&poll_head(marked(state, position), false)[..], &events.join(&b","[..]), BODY_END].concat();
    progress.mark_taken(position.complete_index());
    finish(text(StatusCode::OK, "application/json", body), progress, started_at)
}

/// A long poll that is waiting for changes.
struct PollWaiter<'p> {
    listener: &'p ChangeListener,
    filter: &'p InstanceFilter,
    progress: &'p WatchProgress,
}

impl PollWaiter<'_> {
    /// Waits for matching changes after `position`, advancing it past all others. Returns no changes once
    /// `deadline` has passed or returns `None`. Fails if `position` is older than the retained history.
    async fn next(
        &self,
        changes: &ChangeFeed,
        position: &mut FeedPosition,
        deadline: impl Fn() -> Option<Instant>,
    ) -> Result<Vec<(Arc<ChangeRecord>, WatchAction)>, PositionOutOfRange> {
        while let Some(deadline) = deadline() {
            // Scan once more at the deadline, to return the current position.
            let timed_out = Instant::now() >= deadline;
            let seen = changes.next(position, self.filter)?;
            if !seen.is_empty() || timed_out {
                return Ok(seen);
            }
            // Nothing up to this position matched, so the client is up to date.
            self.progress.mark_sent(position.complete_index());
            let next_scan = deadline.min(Instant::now() + ADVANCE_INTERVAL);
            drop(timeout_at(next_scan, self.listener.changed()).await);
        }
        Ok(Vec::new())
    }
}

/// Responds with all matching instances, for a client with no usable position.
async fn snapshot_response(
    state: &Arc<AppState>,
    request: &WatchRequest,
    progress: WatchProgress,
    started_at: Instant,
) -> HttpResponse {
    if request.start != WatchStart::Empty {
        state.metrics.watch.resets.inc();
    }
    let chunks = state.subscriptions.snapshots.get(&state.state_machine, &request.filter);
    let snapshot = SnapshotBody::new(
        chunks,
        state.state_machine.changes(),
        &request.filter,
        state.config.expiry_policy(),
        progress.clone(),
    )
    .await;
    let response = streaming("application/json", Body::from_stream(snapshot.into_parts().fuse()));
    finish(response, progress, started_at)
}

/// A 503 that makes the client fail over, as for other reads on a lagging node.
fn lagging_response(started_at: Instant) -> HttpResponse {
    let mut response = HttpError::BehindClient.into_response();
    response.extensions_mut().insert(LongPollDuration(started_at.elapsed()));
    response
}

fn finish(mut response: HttpResponse, progress: WatchProgress, started_at: Instant) -> HttpResponse {
    response.extensions_mut().insert(progress);
    response.extensions_mut().insert(LongPollDuration(started_at.elapsed()));
    with_header(response, header::CACHE_CONTROL, HeaderValue::from_static("no-store"))
}

/// A snapshot, possibly a few seconds old, merged with the changes since.
pub(crate) struct SnapshotBody {
    chunks: SnapshotCursor,
    recent: ChangesSinceSnapshot,
    progress: WatchProgress,
    stage: BodyStage,
}

/// How much of the body has been emitted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyStage {
    Start,
    Head,
    Events,
    Done,
}

/// The changes since a snapshot.
struct ChangesSinceSnapshot {
    position: FeedPosition,
    /// The current encoding of each changed instance; `None` if it was removed or no longer matches.
    instances: BTreeMap<InstanceKey, Option<Bytes>>,
}

impl ChangesSinceSnapshot {
    async fn after(
        snapshot: FeedPosition,
        changes: &ChangeFeed,
        filter: &InstanceFilter,
        policy: ExpiryPolicy,
    ) -> Result<Self, PositionOutOfRange> {
        let (mut position, mut instances) = (snapshot, BTreeMap::new());
        loop {
            let seen = changes.next(&mut position, filter)?;
            if seen.is_empty() {
                return Ok(Self { position, instances });
            }
            for (recorded, seen) in seen {
                if let ChangeKind::Instance { key, .. } = &recorded.kind {
                    let text = (seen == WatchAction::Put)
                        .then(|| frames::data(&frames::change(&recorded, seen, policy)));
                    instances.insert(key.clone(), text);
                }
            }
            // Yield between batches so that a long history does not starve other tasks.
            yield_now().await;
        }
    }
}

impl SnapshotBody {
    pub(crate) async fn new(
        chunks: SnapshotCursor,
        changes: &ChangeFeed,
        filter: &InstanceFilter,
        policy: ExpiryPolicy,
        progress: WatchProgress,
    ) -> Self {
        let end = chunks.end().position;
        // If the history was just replaced, the next poll gets another full snapshot.
        let recent = ChangesSinceSnapshot::after(end, changes, filter, policy).await.unwrap_or_else(
            |PositionOutOfRange| ChangesSinceSnapshot { position: end, instances: BTreeMap::new() },
        );
        Self { chunks, recent, progress, stage: BodyStage::Start }
    }

    /// Streams the body as non-empty parts.
    pub(crate) fn into_parts(self) -> impl Stream<Item = Result<Bytes, Infallible>> {
        stream::unfold(self, |mut body| async {
            let part = body.next().await?;
            Some((Ok(part), body))
        })
    }

    async fn next(&mut self) -> Option<Bytes> {
        match self.stage {
            BodyStage::Start => {
                self.stage = BodyStage::Head;
                let position = QualifiedPosition { position: self.recent.position, ..self.chunks.end() };
                return Some(poll_head(position, true));
            }
            BodyStage::Done => return None,
            BodyStage::Head | BodyStage::Events => {}
        }
        loop {
            // Finding the next match can require scanning many instances.
            yield_now().await;
            let Some(chunk) = self.chunks.next() else { break };
            let unchanged = chunk.iter().filter(|encoded| !self.recent.instances.contains_key(&encoded.key));
            let part = events(unchanged.map(|encoded| &encoded.text), &mut self.stage);
            if !part.is_empty() {
                return Some(part.into());
            }
        }
        let mut part = events(self.recent.instances.values().flatten(), &mut self.stage);
        part.extend_from_slice(BODY_END);
        // Record progress only at the end: a drain must wait until the client has the complete response.
        self.progress.mark_taken(self.recent.position.complete_index());
        self.stage = BodyStage::Done;
        Some(part.into())
    }
}

fn events<'t>(instances: impl Iterator<Item = &'t Bytes>, stage: &mut BodyStage) -> Vec<u8> {
    let mut part = Vec::new();
    for instance in instances {
        if *stage == BodyStage::Events {
            part.push(b',');
        }
        part.extend_from_slice(&poll_put(instance));
        *stage = BodyStage::Events;
    }
    part
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Origin, Registry};
    use rs_registry_testkit::arbitrary::{START_MS, key_of, plain_instance};

    use super::*;

    /// Changes an unrelated application every ten seconds.
    async fn change_others(changes: &ChangeFeed) {
        let mut registry = Registry::default();
        for index in 1..=u32::MAX {
            tokio::time::sleep(Duration::from_secs(10)).await;
            let (key, mut entry_changes) = (key_of("BILLING", &format!("i-{index}")), Vec::new());
            registry.advance_time(START_MS + 10_000 * i64::from(index), &mut entry_changes);
            registry.register(
                key.clone(),
                plain_instance(&key).into(),
                None,
                Origin::Client,
                &mut entry_changes,
            );
            changes.record(u64::from(index), &entry_changes, &registry);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_poll_outlasts_history_retention() {
        let changes = Arc::new(ChangeFeed::after_entry(0, &Registry::default()));
        let mut filter = InstanceFilter::default();
        filter.add("app", "ORDERS").expect("valid filter");
        let (listener, progress) = (changes.subscribe(filter.topics()), WatchProgress::untracked());
        let waiter = PollWaiter { listener: &listener, filter: &filter, progress: &progress };
        let (started_at, mut position) = (Instant::now(), changes.end());
        let wait = Duration::from_secs(605);
        let seen = tokio::select! {
            seen = waiter.next(&changes, &mut position, || Some(started_at + wait)) => seen,
            () = change_others(&changes) => unreachable!("change_others never returns"),
        };
        assert!(seen.expect("position should still be in the history").is_empty());
        assert_eq!((started_at.elapsed(), position), (wait, FeedPosition::end_of(60)));
        assert!(progress.sent_index() >= 58, "would block drains at index {}", progress.sent_index());
    }
}
