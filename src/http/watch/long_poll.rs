//! Long polling for `GET apps/delta`: with `hold-…` in the base URL, the request waits for a change.
//!
//! A hold only delays the response, which is always the regular delta: the client may have discarded an
//! earlier one, and Java clients fall back to a full fetch on any other response.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::{HeaderMap, header};
use prometheus_client::metrics::gauge::Gauge;
use rs_registry_core::eureka::{WireFormat, accepts_gzip};
use rs_registry_core::registry::AppName;
use rs_registry_core::view::{FetchKind, Resource};
use rs_registry_support::metrics::GaugeGuard;
use rs_registry_support::runtime::{blocking, lock};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::changes::{ChangeListener, ChangeTopic};
use crate::http::base_options::BaseOptions;
use crate::http::request::{self, joined_header};
use crate::http::response::etag_index;
use crate::http::state::AppState;
use crate::http::watch::reader_cookie::{CacheState, ReaderCookie};
use crate::serving::ClientKind;

/// Why a long poll ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LongPollOutcome {
    /// There was nothing to wait for.
    Immediate,
    Change,
    TimedOut,
    /// The node stopped serving long polls.
    Released,
    /// The long poll limit was reached.
    Rejected,
}

/// A long poll for the delta.
pub(crate) struct LongPoll {
    max_wait: Duration,
    /// The applications that the client reads; `None` for all.
    names: Option<Vec<AppName>>,
    reads_lanes: bool,
    client: ClientPosition,
    cookie: Option<ReaderCookie>,
    encoding: DeltaEncoding,
}

impl LongPoll {
    /// Returns `None` if the client accepts no supported format.
    pub(crate) fn new(
        max_wait: Duration,
        options: &BaseOptions,
        headers: &HeaderMap,
        client: ClientPosition,
        cookie: Option<ReaderCookie>,
    ) -> Option<Self> {
        let gzip = accepts_gzip(joined_header(headers, &header::ACCEPT_ENCODING).as_deref());
        let encoding = DeltaEncoding { format: request::format(headers).ok()?, gzip };
        let names = options.registered_names();
        let reads_lanes = options.lanes().is_some();
        Some(Self { max_wait, names, reads_lanes, client, cookie, encoding })
    }

    /// The maximum time from request to response.
    pub(crate) fn max_wait(&self) -> Duration {
        self.max_wait
    }

    /// Waits for a change that the client has not seen, or for the timeout, of which `waited` has already
    /// elapsed.
    pub(crate) async fn wait(self, state: &AppState, waited: Duration) {
        let Self { max_wait, names, reads_lanes, client, cookie, encoding } = self;
        let (long_polls, holds, machine) =
            (&state.subscriptions.long_polls, &state.metrics.long_polls, &state.state_machine);
        let changes = machine.changes();
        // Subscribe before the first check, so that no change is missed.
        let topics: Vec<ChangeTopic> = names.iter().flatten().cloned().map(ChangeTopic::App).collect();
        let listener = changes.subscribe(&topics);
        let provisional_change = state.provisional.changed();
        let current_cache = CacheState::of(state.provisional.view().as_deref());
        // A client that ignores the hash code stays unverified, and must still be held.
        let lacks_provisional_change =
            cookie.is_some_and(|cookie| ![current_cache, CacheState::Unverified].contains(&cookie.cache));
        let reads_baseline = names.is_none() && !reads_lanes;
        let newest = || {
            let view = machine.view();
            if reads_baseline {
                view.latest_non_lane_delta_index()
            } else {
                view.latest_delta_index(names.as_deref())
            }
        };
        let outcome = match client.wait_condition(newest(), changes.time_since_last_change(), max_wait) {
            WaitCondition::Nothing => LongPollOutcome::Immediate,
            WaitCondition::ChangeAfter(_) if lacks_provisional_change => LongPollOutcome::Immediate,
            WaitCondition::ChangeAfter(index) => {
                // Filtered pages are built per client, so only the baseline delta is pre-encoded.
                if reads_baseline {
                    long_polls.prepare(encoding);
                }
                let waiter = LongPollWaiter { long_polls, listener, count: &holds.held };
                let closed = (state.serving.current().serves(ClientKind::Streaming))
                    .then(|| state.serving.until_not_serving(ClientKind::Streaming));
                tokio::select! {
                    outcome = waiter.until(|| newest() > index, max_wait.saturating_sub(waited), closed) => outcome,
                    () = provisional_change => LongPollOutcome::Change,
                }
            }
        };
        let count = match outcome {
            LongPollOutcome::Immediate => &holds.completed.immediate,
            LongPollOutcome::Change => &holds.completed.change,
            LongPollOutcome::TimedOut => &holds.completed.timeout,
            LongPollOutcome::Released => &holds.completed.released,
            LongPollOutcome::Rejected => &holds.completed.rejected,
        };
        count.inc();
    }
}

/// A long poll that is waiting for a change.
struct LongPollWaiter<'h> {
    long_polls: &'h LongPolls,
    listener: ChangeListener,
    /// Incremented while waiting.
    count: &'h Gauge,
}

impl LongPollWaiter<'_> {
    /// Waits until `has_change` is true, `max_wait` elapses or `closed` resolves. Pass `None` for `closed` if
    /// the node has already stopped serving long polls.
    async fn until(
        &self,
        has_change: impl Fn() -> bool,
        max_wait: Duration,
        closed: Option<impl Future<Output = ()>>,
    ) -> LongPollOutcome {
        let deadline = Instant::now() + max_wait;
        let Some(closed) = closed.filter(|_| !has_change()) else {
            return LongPollOutcome::Immediate;
        };
        let Ok(_permit) = self.long_polls.permits.try_acquire() else {
            return LongPollOutcome::Rejected;
        };
        let _count = GaugeGuard::new(self.count);
        tokio::pin!(closed);
        loop {
            tokio::select! {
                _ = self.listener.changed() => if has_change() { return LongPollOutcome::Change },
                () = &mut closed => return LongPollOutcome::Released,
                () = sleep_until(deadline) => return LongPollOutcome::TimedOut,
            }
        }
    }
}

/// Wakes long polls, watchers and xDS streams after each change. Runs until dropped.
pub(crate) async fn wake_subscribers(state: Arc<AppState>) {
    let machine = &state.state_machine;
    machine.changes().wake_listeners(machine.applied_index(), || encode_awaited_delta(state.clone())).await;
}

/// Encodes the delta once, before all waiting long polls request it concurrently.
async fn encode_awaited_delta(state: Arc<AppState>) {
    let awaited = state.subscriptions.long_polls.take_awaited();
    if !awaited.is_empty() {
        let view = state.state_machine.view();
        let task = blocking(move || {
            awaited
                .iter()
                .for_each(|encoding| drop(view.bulk(FetchKind::Delta, encoding.format, encoding.gzip)));
        });
        // On failure, the first reader encodes it instead.
        drop(task.await);
    }
}

/// The log index of the last response on a connection, or 0 if there was none.
#[derive(Debug, Default)]
pub(crate) struct LastSentIndex(AtomicU64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientPosition {
    /// The client has received everything up to this log index.
    At(u64),
    /// The client has read from this node before, but its index is unknown.
    Returning,
    Unknown,
}

/// What a long poll waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitCondition {
    /// A change after this log index.
    ChangeAfter(u64),
    /// Respond immediately.
    Nothing,
}

impl ClientPosition {
    /// `is_recent_reader` is whether this node recently served a reader with the same cookie or, without a
    /// cookie, the same address. Cookies from another cluster are ignored.
    pub(crate) fn new(
        headers: &HeaderMap,
        cookie: Option<ReaderCookie>,
        connection: &LastSentIndex,
        is_recent_reader: bool,
        cluster: u32,
    ) -> Self {
        if let Some(index) = etag_index(headers, &header::IF_NONE_MATCH) {
            return Self::At(index);
        }
        if let Some(ReaderCookie { version, .. }) = cookie {
            // A client that failed over from another node may be close to its request timeout.
            let can_hold = is_recent_reader && version.may_belong_to(cluster);
            return if can_hold { Self::At(version.index) } else { Self::Unknown };
        }
        // A proxy may share one connection among several clients.
        let is_proxied = request::is_proxied(headers);
        match connection.index() {
            Some(index) if !is_proxied => Self::At(index),
            Some(_) => Self::Returning,
            None if is_recent_reader => Self::Returning,
            None => Self::Unknown,
        }
    }

    /// `quiet` is the time since the `newest` change. Clients sleep between fetches for about as long as
    /// their hold time, so a recent change may have been missed and must be returned immediately.
    pub(crate) fn wait_condition(self, newest: u64, quiet: Duration, max_wait: Duration) -> WaitCondition {
        match self {
            Self::At(index) => WaitCondition::ChangeAfter(index),
            Self::Returning if quiet > max_wait * 3 / 2 => WaitCondition::ChangeAfter(newest),
            Self::Returning => WaitCondition::Nothing,
            Self::Unknown => WaitCondition::Nothing,
        }
    }
}

impl LastSentIndex {
    pub(crate) fn index(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|index| *index > 0)
    }

    /// Records the response's index if it covers everything that the client reads.
    pub(crate) fn record(&self, resource: &Resource<'_>, response_headers: &HeaderMap) {
        if let Resource::Bulk { .. } = resource
            && let Some(index) = etag_index(response_headers, &header::ETAG)
        {
            self.0.store(index, Ordering::Relaxed);
        }
    }
}

/// Limits concurrent long polls and lets them share one encoding of the delta.
pub struct LongPolls {
    pub permits: Semaphore,
    /// The encodings that waiting requests need.
    awaited: Mutex<Vec<DeltaEncoding>>,
}

/// The wire format and compression of a delta response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeltaEncoding {
    pub format: WireFormat,
    pub gzip: bool,
}

impl LongPolls {
    pub fn new(limit: usize) -> Self {
        Self { permits: Semaphore::new(limit), awaited: Mutex::default() }
    }

    /// Requests that the delta be pre-encoded with `encoding` before long polls are woken.
    pub fn prepare(&self, encoding: DeltaEncoding) {
        let mut awaited = lock(&self.awaited);
        if !awaited.contains(&encoding) {
            awaited.push(encoding);
        }
    }

    /// Returns and clears the encodings requested since the last call.
    pub fn take_awaited(&self) -> Vec<DeltaEncoding> {
        std::mem::take(&mut *lock(&self.awaited))
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod client_tests {
    use axum::http::{HeaderName, HeaderValue};

    use super::*;

    const HOLD: Duration = Duration::from_millis(900);
    const CLUSTER: u32 = 0x9f;

    fn headers(sent: &[(&'static str, &'static str)]) -> HeaderMap {
        let headers = sent.iter();
        headers
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .collect()
    }

    #[test]
    fn position_comes_from_etag_then_cookie_then_connection() {
        let (new, used) = (LastSentIndex::default(), LastSentIndex::default());
        used.record(
            &Resource::Bulk { kind: FetchKind::Full, only: None },
            &headers(&[("etag", "W/\"7-json-gzip\"")]),
        );
        let (tag, cookie) = (("if-none-match", "W/\"5-json\""), ("cookie", "rs-registry=abc.6.9f"));
        let proxied = ("x-forwarded-for", "10.0.0.7");
        for (sent, connection, is_recent_reader, client) in [
            (&[][..], &new, false, ClientPosition::Unknown),
            (&[], &new, true, ClientPosition::Returning),
            (&[], &used, false, ClientPosition::At(7)),
            (&[tag, cookie], &used, true, ClientPosition::At(5)),
            (&[cookie], &used, true, ClientPosition::At(6)),
            (&[cookie], &used, false, ClientPosition::Unknown),
            (&[("if-none-match", "W/\"5-json\", W/\"9-xml-gzip\"")], &new, false, ClientPosition::At(9)),
            // The cookie is from a previous cluster at this address.
            (&[("cookie", "rs-registry=abc.6.a0")], &used, true, ClientPosition::Unknown),
            (&[("if-none-match", "*")], &new, false, ClientPosition::Unknown),
            (&[("if-none-match", "\"5-json\"")], &new, false, ClientPosition::Unknown),
            (&[("if-none-match", "W/\"5\"")], &used, false, ClientPosition::At(7)),
            // A proxy may reuse the connection for another client.
            (&[("via", "1.1 proxy")], &used, false, ClientPosition::Returning),
            (&[proxied], &used, false, ClientPosition::Returning),
            (&[proxied], &new, false, ClientPosition::Unknown),
            (&[proxied, cookie], &used, true, ClientPosition::At(6)),
        ] {
            assert_eq!(
                ClientPosition::new(
                    &headers(sent),
                    ReaderCookie::from_headers(&headers(sent)),
                    connection,
                    is_recent_reader,
                    CLUSTER
                ),
                client,
                "{sent:?} {is_recent_reader}"
            );
        }
    }

    #[test]
    fn only_full_and_delta_reads_update_last_sent_index() {
        let connection = LastSentIndex::default();
        let tag = headers(&[("etag", "W/\"7-json\"")]);
        for resource in [Resource::Application { app: "A".into() }, Resource::Vip { name: "v".into() }] {
            connection.record(&resource, &tag);
            assert_eq!(connection.index(), None);
        }
        connection.record(&Resource::Bulk { kind: FetchKind::Delta, only: None }, &tag);
        assert_eq!(connection.index(), Some(7));
        connection.record(&Resource::Bulk { kind: FetchKind::Delta, only: None }, &headers(&[]));
        assert_eq!(connection.index(), Some(7), "error responses have no ETag");
    }

    #[test]
    fn only_returning_clients_wait_for_a_change() {
        let (short, long) = (HOLD, HOLD * 2);
        for (client, quiet, expected) in [
            (ClientPosition::At(5), short, WaitCondition::ChangeAfter(5)),
            (ClientPosition::Returning, long, WaitCondition::ChangeAfter(7)),
            // The change may have happened between two fetches.
            (ClientPosition::Returning, short, WaitCondition::Nothing),
            (ClientPosition::Unknown, long, WaitCondition::Nothing),
        ] {
            assert_eq!(
                client.wait_condition(7, quiet, HOLD),
                expected,
                "{client:?} {quiet:?} after the last change"
            );
        }
    }
}
