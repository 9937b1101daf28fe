use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use rs_registry_core::registry::Registry;
use tokio::sync::Notify;

use super::*;
use crate::changes::ChangeFeed;

const HOLD: Duration = Duration::from_millis(900);

/// Long poll state, and the index of the latest change.
struct LongPollFixture {
    requests: LongPolls,
    changes: Arc<ChangeFeed>,
    newest: AtomicU64,
    closing: Notify,
    count: Gauge,
}

impl LongPollFixture {
    fn new(limit: usize) -> Self {
        Self {
            requests: LongPolls::new(limit),
            changes: Arc::new(ChangeFeed::after_entry(0, &Registry::default())),
            newest: AtomicU64::new(7),
            closing: Notify::new(),
            count: Gauge::default(),
        }
    }

    async fn hold(&self, client_index: u64) -> (LongPollOutcome, Duration) {
        let start = Instant::now();
        let has_change = || self.newest.load(Ordering::Relaxed) > client_index;
        let waiting = LongPollWaiter {
            long_polls: &self.requests,
            listener: self.changes.subscribe(&[]),
            count: &self.count,
        };
        (waiting.until(has_change, HOLD, Some(self.closing.notified())).await, start.elapsed())
    }

    /// Runs `act` halfway through the hold time, then never resolves.
    async fn run_halfway(&self, act: impl FnOnce()) -> (LongPollOutcome, Duration) {
        tokio::time::sleep(HOLD / 2).await;
        act();
        pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn long_poll_ends_on_change_or_timeout() {
    let fixture = LongPollFixture::new(9);
    assert_eq!(fixture.hold(6).await, (LongPollOutcome::Immediate, Duration::ZERO));
    assert_eq!(fixture.hold(7).await, (LongPollOutcome::TimedOut, HOLD));
    let change = || {
        fixture.newest.store(8, Ordering::Relaxed);
        fixture.changes.wake_all();
    };
    let changed = tokio::select! {
        outcome = fixture.hold(7) => outcome,
        never = fixture.run_halfway(change) => never,
    };
    assert_eq!(changed, (LongPollOutcome::Change, HOLD / 2));
    // Woken by a change that the client already has.
    let woken = tokio::select! {
        outcome = fixture.hold(8) => outcome,
        never = fixture.run_halfway(|| fixture.changes.wake_all()) => never,
    };
    assert_eq!(woken, (LongPollOutcome::TimedOut, HOLD));
    assert_eq!(fixture.count.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn long_polls_are_released_when_node_stops_serving() {
    let fixture = LongPollFixture::new(9);
    let released = tokio::select! {
        outcome = fixture.hold(7) => outcome,
        never = fixture.run_halfway(|| fixture.closing.notify_waiters()) => never,
    };
    assert_eq!(released, (LongPollOutcome::Released, HOLD / 2));
    let waiting = LongPollWaiter {
        long_polls: &fixture.requests,
        listener: fixture.changes.subscribe(&[]),
        count: &fixture.count,
    };
    assert_eq!(
        waiting.until(|| false, HOLD, None::<std::future::Ready<()>>).await,
        LongPollOutcome::Immediate
    );
}

#[tokio::test(start_paused = true)]
async fn long_polls_over_the_limit_return_immediately() {
    let fixture = LongPollFixture::new(2);
    let (mut one, mut two) = (pin!(fixture.hold(7)), pin!(fixture.hold(7)));
    tokio::select! {
        biased;
        _ = &mut one => panic!("request should still be waiting"),
        _ = &mut two => panic!("request should still be waiting"),
        third = fixture.hold(7) => assert_eq!(third, (LongPollOutcome::Rejected, Duration::ZERO)),
    }
    assert_eq!(fixture.count.get(), 2);
    assert_eq!(
        tokio::join!(one, two),
        ((LongPollOutcome::TimedOut, HOLD), (LongPollOutcome::TimedOut, HOLD))
    );
    assert_eq!(fixture.hold(7).await, (LongPollOutcome::TimedOut, HOLD));
}
