//! The task that assembles batches and sends them.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;

use super::batch_queue::BatchQueue;
use super::flush_schedule::FlushSchedule;
use super::route::BatchRouter;

/// Number of yields before a batch is sent. Clients served by the previous batch send again at about the same
/// time, and yielding lets their requests be read. A yield is nearly free if there are none.
const YIELDS_BEFORE_SEND: usize = 10;

/// Batches and submits the proposals of a [`Proposer`](super::Proposer).
pub struct Batcher {
    pub(super) queue: BatchQueue,
    pub(super) flush_schedule: FlushSchedule,
    pub(super) route: BatchRouter,
    pub(super) stalled_since: watch::Sender<Option<Instant>>,
}

impl Batcher {
    /// Runs until every [`Proposer`](super::Proposer) is dropped and all in-flight batches have completed.
    pub async fn run(self) {
        let Batcher { mut queue, flush_schedule, route, stalled_since } = self;
        let until_flush = || flush_schedule.until_next_flush(route.is_leader());
        let mut in_flight = FuturesUnordered::new();
        let mut closed = false;
        while !closed || !in_flight.is_empty() {
            tokio::select! {
                biased;
                Some(decided) = in_flight.next() => {
                    if decided || (in_flight.is_empty() && queue.is_empty()) {
                        stalled_since.send_replace((!in_flight.is_empty()).then(Instant::now));
                    }
                }
                is_due = queue.batch_due(until_flush, route.is_leader()), if !closed && in_flight.len() < route.max_in_flight() => {
                    if !is_due {
                        closed = true;
                        continue;
                    }
                    stalled_since.send_if_modified(|since| {
                        let was_none = since.is_none();
                        since.get_or_insert_with(Instant::now);
                        was_none
                    });
                    yield_to_pending_requests().await;
                    in_flight.push(route.submit(queue.take_batch()));
                }
            }
        }
    }
}

async fn yield_to_pending_requests() {
    for _ in 0..YIELDS_BEFORE_SEND {
        tokio::task::yield_now().await;
    }
}
