//! `GET /api/watch`: instance changes as server-sent events or as a long poll.
//!
//! A watcher that cannot resume from its position gets a `reset` and a full snapshot instead of an error, so
//! there is no error path for clients to forget.

mod frames;
mod poll;
pub(crate) mod snapshot;
mod stream;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderName, header};
use rs_registry_support::input::parse_duration;
use tokio::time::timeout;

use crate::auth::AuthVersion;
use crate::changes::{ChangeListener, FeedPosition, InstanceFilter, QualifiedPosition};
use crate::http::error::ApiError;
use crate::http::extract::Arrival;
use crate::http::rejection::with_reason;
use crate::http::request::{QueryParameters, joined_header};
use crate::http::response::{HttpResponse, streaming};
use crate::http::state::AppState;
use crate::http::watch::reading::ReaderIdentity;
use crate::readers::{Interest, SubscriberGuard};
use crate::serving::{ClientKind, ServingState};

pub(crate) async fn watch(
    State(state): State<Arc<AppState>>,
    State(arrival): State<Arc<Arrival>>,
    request: Request,
) -> Result<HttpResponse, ApiError> {
    let (head, _) = request.into_parts();
    let mut request =
        WatchRequest::parse(&head, state.state_machine.cluster_tag()).map_err(ApiError::InvalidFilter)?;
    request.identity = ReaderIdentity::of(&head.headers, arrival.connection.client.from.ip());
    let accept = joined_header(&head.headers, &header::ACCEPT).unwrap_or_default().to_ascii_lowercase();
    let is_stream = accept.contains("text/event-stream");
    let is_single_request = arrival.connection.is_single_request();
    let rejection = if state.serving.is_stopping() {
        Some("this node is shutting down")
    } else if let Some(reason) = state.serving.current().rejection(ClientKind::Polling) {
        Some(reason)
    } else {
        is_single_request.then_some("max_connections is almost reached")
    };
    match (is_stream, rejection) {
        (true, None) => Ok(events(stream::events(&state, request))),
        // EventSource gives up after an error status, but reconnects when a stream ends.
        (true, Some(reason)) => {
            let retry = frames::retry(if is_single_request { 5000 } else { reconnect_jitter_ms() });
            Ok(with_reason(events(retry.into()), reason))
        }
        (false, None) => Ok(poll::handle(&state, request).await),
        (false, Some(reason)) => Err(ApiError::Busy(reason)),
    }
}

/// Qualifies a position with the cluster mark, for sending to clients.
fn marked(state: &AppState, position: FeedPosition) -> QualifiedPosition {
    QualifiedPosition { position, cluster: state.state_machine.cluster_tag() }
}

/// Random reconnection delay, so that a node's watchers do not all hit the next node simultaneously.
fn reconnect_jitter_ms() -> u32 {
    rand::random_range(0..1000)
}

fn events(events: stream::EventStream) -> HttpResponse {
    let mut response = streaming("text/event-stream", events.body);
    if let Some(progress) = events.progress {
        response.extensions_mut().insert(progress);
    }
    response
}

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// How long a lagging node may take to reach a watcher's position.
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const DEFAULT_WAIT: Duration = Duration::from_secs(50);
const MAX_WAIT: Duration = Duration::from_secs(600);

pub(crate) struct WatchRequest {
    pub filter: InstanceFilter,
    pub start: WatchStart,
    /// Long poll timeout.
    pub wait: Duration,
    /// `None` if authentication is disabled.
    pub permissions: Option<AuthVersion>,
    /// `None` for the rs-registry CLI, which never calls instances.
    identity: Option<ReaderIdentity>,
}

/// Where a watch starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchStart {
    /// The watcher has no state and needs a snapshot.
    Empty,
    At(FeedPosition),
    /// The watcher has state, but its position is not valid on this node, so it needs a reset.
    Unknown,
}

/// Whether this node has reached a watcher's position, which may come from another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CatchUpOutcome {
    Reached,
    /// This node is lagging; another node can serve the position.
    Lagging,
    /// The cluster never reached the position, or this node may hold the newest surviving state.
    Unreachable,
}

impl WatchStart {
    /// Resolves a client-supplied position against this cluster's mark.
    fn after(marked: QualifiedPosition, cluster: u32) -> Self {
        // Position 0 is sent to clients whose snapshot is incomplete.
        let can_resume = marked.matches_cluster(cluster) && marked.position.index() > 0;
        if can_resume { Self::At(marked.position) } else { Self::Unknown }
    }
}

impl WatchRequest {
    /// `cluster` is this cluster's mark. The error is a user-facing message.
    pub(crate) fn parse(head: &Parts, cluster: u32) -> Result<Self, String> {
        let (mut filter, mut start, mut wait) = (InstanceFilter::default(), WatchStart::Empty, DEFAULT_WAIT);
        for (name, value) in QueryParameters::new(head.uri.query()).pairs() {
            match name.as_str() {
                "position" if value.trim().is_empty() => {}
                "position" => {
                    let position = value.parse().map_err(|error| format!("position {value:?} {error}"))?;
                    start = WatchStart::after(position, cluster);
                }
                "wait" => {
                    wait = parse_duration(value.trim()).map_err(|error| format!("wait {value:?} {error}"))?;
                    if wait > MAX_WAIT {
                        return Err(format!("wait {value:?} is too long; use at most 10m"));
                    }
                }
                name => filter.add(name, &value).map_err(|error| error.to_string())?,
            }
        }
        // The header takes precedence: a reconnecting browser reuses the URL with its original position.
        if let Some(id) = head.headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty()) {
            let position = id.to_str().ok().and_then(|id| id.parse().ok());
            start = position.map_or(WatchStart::Unknown, |position| WatchStart::after(position, cluster));
        }
        let permissions = head.extensions.get::<AuthVersion>().cloned();
        Ok(Self { filter, start, wait, permissions, identity: None })
    }

    /// Whether the watcher's permissions are still valid.
    pub(crate) fn is_allowed(&self) -> bool {
        self.permissions.as_ref().is_none_or(AuthVersion::is_current)
    }

    /// Subscribes to changes and registers the watcher as a reader.
    pub(crate) fn listen(&self, state: &Arc<AppState>) -> (ChangeListener, WatchProgress) {
        let changes = state.state_machine.changes();
        let sent = match self.start {
            // A later position may be from another cluster, so ignore it until this node reaches it.
            WatchStart::At(position) if position.index() <= state.state_machine.last_applied() => {
                position.complete_index()
            }
            WatchStart::At(_) | WatchStart::Empty | WatchStart::Unknown => 0,
        };
        let progress = WatchProgress::begin(state, self.identity.as_ref(), &self.filter, sent);
        (changes.subscribe(self.filter.topics()), progress)
    }
}

/// Waits briefly for this node to reach a position that the watcher got from another node.
pub(crate) async fn catch_up_to(state: &AppState, position: FeedPosition) -> CatchUpOutcome {
    let mut applied = state.state_machine.applied_index();
    let reached = applied.wait_for(|applied| *applied >= position.index());
    if matches!(timeout(CATCH_UP_TIMEOUT, reached).await, Ok(Ok(_))) {
        return CatchUpOutcome::Reached;
    }
    let consensus = &state.consensus;
    let is_behind = if consensus.knows_leader() {
        consensus.is_lagging()
    } else {
        state.serving.current() != ServingState::Isolated
    };
    if is_behind { CatchUpOutcome::Lagging } else { CatchUpOutcome::Unreachable }
}

/// A shared handle. The watcher counts as disconnected once all clones are dropped.
#[derive(Clone)]
pub(crate) struct WatchProgress(Arc<WatchProgressInner>);

struct WatchProgressInner {
    /// hyper has taken all events up to this log index, but may still be buffering them.
    taken: AtomicU64,
    /// The socket has accepted all events up to this log index.
    sent: Arc<AtomicU64>,
    _subscription: Option<SubscriberGuard>,
}

impl WatchProgress {
    pub(crate) fn begin(
        state: &AppState,
        identity: Option<&ReaderIdentity>,
        filter: &InstanceFilter,
        index: u64,
    ) -> Self {
        let sent = Arc::new(AtomicU64::new(index));
        let subscription = identity.map(|identity| {
            let (sent, changes, filter) =
                (sent.clone(), state.state_machine.changes().clone(), filter.clone());
            let interest = interest(&filter);
            // Changes that do not match the filter count as delivered.
            state.readers.subscribe(&identity.requester(), interest, move || {
                let complete = changes.up_to_date_index(sent.load(Ordering::Relaxed), &filter);
                sent.fetch_max(complete, Ordering::Relaxed).max(complete)
            })
        });
        Self(Arc::new(WatchProgressInner { taken: AtomicU64::new(index), sent, _subscription: subscription }))
    }

    /// Records that hyper has consumed all events up to this log index. They may not be flushed yet.
    pub(crate) fn mark_taken(&self, index: u64) {
        self.0.taken.store(index, Ordering::Relaxed);
    }

    /// The log index up to which hyper has consumed all events.
    pub(crate) fn pending(&self) -> u64 {
        self.0.taken.load(Ordering::Relaxed)
    }

    /// Records that the socket has accepted all events up to this log index.
    pub(crate) fn mark_sent(&self, index: u64) {
        self.0.sent.fetch_max(index, Ordering::Relaxed);
    }
}

#[cfg(test)]
impl WatchProgress {
    /// Progress that is not registered as a reader, so no drain waits for it.
    pub(crate) fn untracked() -> Self {
        Self(Arc::new(WatchProgressInner {
            taken: AtomicU64::new(0),
            sent: Arc::default(),
            _subscription: None,
        }))
    }

    pub(crate) fn sent_index(&self) -> u64 {
        self.0.sent.load(Ordering::Relaxed)
    }
}

fn interest(filter: &InstanceFilter) -> Interest<'static> {
    let names: Vec<&str> = filter.apps().iter().map(|app| app.as_str()).collect();
    match (&names[..], filter.vips()) {
        ([], [vip]) => Interest::Vip(vip.clone().into()),
        ([], _) => Interest::Everything,
        (names, _) => Interest::Applications(names.join("+").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str, last_event_id: Option<&str>) -> Result<WatchRequest, String> {
        let mut request = axum::http::Request::get(format!("/api/watch?{query}"));
        if let Some(id) = last_event_id {
            request = request.header(LAST_EVENT_ID, id);
        }
        WatchRequest::parse(&request.body(()).expect("valid request").into_parts().0, 0xab)
    }

    #[test]
    fn last_event_id_takes_precedence_over_query() {
        let at = |text: &str| WatchStart::At(text.parse().expect("valid position"));
        for (query, id, start) in [
            ("app=A", None, WatchStart::Empty),
            ("position=", Some(""), WatchStart::Empty),
            ("position=7", None, at("7")),
            ("position=7", Some("9-2"), at("9-2")),
            ("position=7.ab", Some("9-2.ab"), at("9-2")),
            ("position=7", Some("from another server"), WatchStart::Unknown),
            ("position=7", Some("9-2.cd"), WatchStart::Unknown),
            ("position=7.cd", None, WatchStart::Unknown),
            ("position=7", Some("0"), WatchStart::Unknown),
        ] {
            assert_eq!(parse(query, id).expect(query).start, start, "{query} {id:?}");
        }
    }

    #[test]
    fn invalid_parameters_produce_helpful_errors() {
        for (query, part) in [
            ("position=x", "expected an event ID"),
            ("wait=5", "use a number and a lowercase unit"),
            ("wait=11m", "at most 10m"),
            ("application=A", "expected app, vip"),
            ("status=OK", "OUT_OF_SERVICE"),
        ] {
            let message = parse(query, None).err().expect(query);
            assert!(message.contains(part), "{query}: {message}");
        }
    }
}
