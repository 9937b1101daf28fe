//! Watch long polls: each returns one JSON object, after a matching change or a timeout.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, StatusCode, header};
use futures_util::StreamExt;
use rs_registry_support::metrics::GaugeGuard;
use tokio::time::{Instant, timeout_at};

use super::begin::{ARRIVAL, Arrival, Request, Start, arrive_at};
use super::marked;
use super::poll_body::{END, event, head};
use super::progress::Progress;
use super::whole::Whole;
use crate::changes::{ChangeFeed, Filter, Listener, Outdated, Position, Recorded, Seen};
use crate::http::answer::{Answer, HeldFor, text, with};
use crate::http::error::HttpError;
use crate::http::state::AppState;
use crate::serving::Clients;

/// How often an idle poll advances its position. Non-matching changes do not wake it, so its position would
/// otherwise fall out of the retained history.
const LOOK: Duration = Duration::from_secs(15);

pub async fn answer(state: &Arc<AppState>, request: Request) -> Answer {
    let begin = Instant::now();
    let (listener, progress) = request.listen(state);
    let _count = GaugeGuard::new(&state.metrics.watch.watchers);
    let mut position = match request.start {
        Start::At(position) => match arrive_at(state, position).await {
            Arrival::Here => position,
            Arrival::Elsewhere => return elsewhere(begin),
            Arrival::Nowhere => return whole(state, &request, progress, begin).await,
        },
        Start::Empty | Start::Unknown => return whole(state, &request, progress, begin).await,
    };
    // End the poll when permissions change; the next request is authenticated again.
    let deadline = |longest| request.is_allowed().then(|| begin + longest);
    let changes = state.state_machine.changes();
    let waiting = Waiting { listener: &listener, filter: &request.filter, progress: &progress };
    let seen = tokio::select! {
        seen = waiting.next(changes, &mut position, || deadline(request.wait)) => seen,
        () = state.standing.until_closed_to(Clients::Stay) => {
            // This node may not see new changes, so shorten the wait and let the client try another node.
            let patience = if state.standing.is_stopping() { Duration::ZERO } else { ARRIVAL };
            waiting.next(changes, &mut position, || deadline(request.wait.min(patience))).await
        }
    };
    let Ok(seen) = seen else {
        return whole(state, &request, progress, begin).await;
    };
    state.metrics.watch.events.inc_by(seen.len() as u64);
    let events: Vec<Bytes> = seen.iter().map(|(recorded, seen)| event(recorded, *seen)).collect();
    let body = [&head(marked(state, position), false)[..], &events.join(&b","[..]), END].concat();
    progress.taken(position.complete_index());
    finish(text(StatusCode::OK, "application/json", body), progress, begin)
}

/// A long poll that is waiting for changes.
struct Waiting<'p> {
    listener: &'p Listener,
    filter: &'p Filter,
    progress: &'p Progress,
}

impl Waiting<'_> {
    /// Waits for matching changes after `position`, advancing it past all others. Returns no changes once
    /// `deadline` has passed or returns `None`. Fails if `position` is older than the retained history.
    async fn next(
        &self,
        changes: &ChangeFeed,
        position: &mut Position,
        deadline: impl Fn() -> Option<Instant>,
    ) -> Result<Vec<(Arc<Recorded>, Seen)>, Outdated> {
        while let Some(deadline) = deadline() {
            // Scan once more at the deadline, to return the current position.
            let is_over = Instant::now() >= deadline;
            let seen = changes.next(position, self.filter)?;
            if !seen.is_empty() || is_over {
                return Ok(seen);
            }
            // Nothing up to this position matched, so the client is up to date.
            self.progress.sent(position.complete_index());
            let next_look = deadline.min(Instant::now() + LOOK);
            drop(timeout_at(next_look, self.listener.changed()).await);
        }
        Ok(Vec::new())
    }
}

/// Responds with all matching instances, for a client with no usable position.
async fn whole(state: &Arc<AppState>, request: &Request, progress: Progress, begin: Instant) -> Answer {
    if request.start != Start::Empty {
        state.metrics.watch.resets.inc();
    }
    let pieces = state.following.snapshots.get(&state.state_machine, &request.filter);
    let whole = Whole::new(pieces, state.state_machine.changes(), &request.filter, progress.clone()).await;
    let mut answer = text(StatusCode::OK, "application/json", "");
    *answer.body_mut() = Body::from_stream(whole.into_parts().fuse());
    finish(answer, progress, begin)
}

/// A 503 that makes the client fail over, as for other reads on a lagging node.
fn elsewhere(begin: Instant) -> Answer {
    let mut answer = Answer::from(HttpError::Behind);
    answer.extensions_mut().insert(HeldFor(begin.elapsed()));
    answer
}

fn finish(mut answer: Answer, progress: Progress, begin: Instant) -> Answer {
    answer.extensions_mut().insert(progress);
    answer.extensions_mut().insert(HeldFor(begin.elapsed()));
    with(answer, header::CACHE_CONTROL, HeaderValue::from_static("no-store"))
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::{START_MS, key_of, plain_instance};
    use rs_registry_core::registry::{Origin, Registry};

    use super::*;
    use crate::changes::Authors;

    /// Changes an unrelated application every ten seconds.
    async fn change_others(changes: &ChangeFeed) {
        let mut registry = Registry::default();
        for index in 1_u32.. {
            tokio::time::sleep(Duration::from_secs(10)).await;
            let (key, mut of_entry) = (key_of("BILLING", &format!("i-{index}")), Vec::new());
            registry.advance(START_MS + 10_000 * i64::from(index), &mut of_entry);
            registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, &mut of_entry);
            changes.record(u64::from(index), &of_entry, &Authors::default(), &registry);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_application_can_be_polled_for_longer_than_the_history_reaches_back() {
        let changes = Arc::new(ChangeFeed::after_entry(0, &Registry::default()));
        let mut filter = Filter::default();
        filter.add("app", "ORDERS").expect("valid filter");
        let (listener, progress) = (changes.listen(filter.topics()), Progress::unfollowed());
        let waiting = Waiting { listener: &listener, filter: &filter, progress: &progress };
        let (begin, mut position) = (Instant::now(), changes.end());
        let wait = Duration::from_secs(605);
        let seen = tokio::select! {
            seen = waiting.next(&changes, &mut position, || Some(begin + wait)) => seen,
            () = change_others(&changes) => unreachable!("change_others never returns"),
        };
        assert!(seen.expect("position should still be in the history").is_empty());
        assert_eq!((begin.elapsed(), position), (wait, Position::end_of(60)));
        assert!(progress.sent_index() >= 58, "would block drains at index {}", progress.sent_index());
    }
}
