use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::Method;
use rs_registry_core::registry::Registry;
use tokio::sync::Notify;

use super::*;
use crate::changes::ChangeFeed;

const HOLD: Duration = Duration::from_millis(900);

#[test]
fn only_reads_of_the_delta_are_held() {
    let is_held = |method, path| {
        let target = Target::new(&method, path);
        Hold::new(&target, path, &HeaderMap::new(), &LastSent::default(), false, 0).is_some()
    };
    assert!(is_held(Method::GET, "/eureka/hold-1s/apps/delta"));
    assert!(is_held(Method::GET, "/v2/only-A/hold-1s/apps/delta"));
    for (method, path) in [
        (Method::GET, "/eureka/apps/delta"),
        (Method::GET, "/eureka/only-A/apps/delta"),
        (Method::GET, "/eureka/hold-1s/apps"),
        (Method::PUT, "/eureka/hold-1s/apps/A/i"),
        (Method::PUT, "/eureka/hold-1s/apps/delta"),
    ] {
        assert!(!is_held(method, path), "{path}");
    }
}

/// Long poll state, and the index of the latest change.
struct Held {
    requests: HeldRequests,
    changes: Arc<ChangeFeed>,
    newest: AtomicU64,
    closing: Notify,
    count: Gauge,
}

impl Held {
    fn new(most: usize) -> Self {
        Self {
            requests: HeldRequests::new(most),
            changes: Arc::new(ChangeFeed::after_entry(0, &Registry::default())),
            newest: AtomicU64::new(7),
            closing: Notify::new(),
            count: Gauge::default(),
        }
    }

    async fn hold(&self, has: u64) -> (End, Duration) {
        let begin = Instant::now();
        let is_news = || self.newest.load(Ordering::Relaxed) > has;
        let waiting =
            Waiting { held: &self.requests, listener: self.changes.listen(&[]), count: &self.count };
        (waiting.until(is_news, HOLD, Some(self.closing.notified())).await, begin.elapsed())
    }

    /// Runs `act` halfway through the hold time, then never resolves.
    async fn midway(&self, act: impl FnOnce()) -> (End, Duration) {
        tokio::time::sleep(HOLD / 2).await;
        act();
        pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_ends_with_a_change_or_with_its_time() {
    let held = Held::new(9);
    assert_eq!(held.hold(6).await, (End::AtOnce, Duration::ZERO));
    assert_eq!(held.hold(7).await, (End::TimeOut, HOLD));
    let change = || {
        held.newest.store(8, Ordering::Relaxed);
        held.changes.wake_all();
    };
    let changed = tokio::select! {
        ended = held.hold(7) => ended,
        never = held.midway(change) => never,
    };
    assert_eq!(changed, (End::Change, HOLD / 2));
    // Woken by a change that the client already has.
    let woken = tokio::select! {
        ended = held.hold(8) => ended,
        never = held.midway(|| held.changes.wake_all()) => never,
    };
    assert_eq!(woken, (End::TimeOut, HOLD));
    assert_eq!(held.count.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn requests_are_released_when_the_node_sends_its_clients_away() {
    let held = Held::new(9);
    let released = tokio::select! {
        ended = held.hold(7) => ended,
        never = held.midway(|| held.closing.notify_waiters()) => never,
    };
    assert_eq!(released, (End::Released, HOLD / 2));
    let waiting = Waiting { held: &held.requests, listener: held.changes.listen(&[]), count: &held.count };
    assert_eq!(waiting.until(|| false, HOLD, None::<std::future::Ready<()>>).await, End::AtOnce);
}

#[tokio::test(start_paused = true)]
async fn beyond_the_limit_requests_are_answered_at_once() {
    let held = Held::new(2);
    let (mut one, mut two) = (pin!(held.hold(7)), pin!(held.hold(7)));
    tokio::select! {
        biased;
        _ = &mut one => panic!("request should still be waiting"),
        _ = &mut two => panic!("request should still be waiting"),
        third = held.hold(7) => assert_eq!(third, (End::Refused, Duration::ZERO)),
    }
    assert_eq!(held.count.get(), 2);
    assert_eq!(tokio::join!(one, two), ((End::TimeOut, HOLD), (End::TimeOut, HOLD)));
    assert_eq!(held.hold(7).await, (End::TimeOut, HOLD));
}
