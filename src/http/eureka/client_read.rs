//! One Eureka read, from its arrival to its response: who the client is, which view it gets, and what it has afterward.
//!
//! A [`Fetch`](super::fetch::Fetch) creates a [`ClientRead`] and lets it select its view. Once the response is
//! delivered, its [`PendingRead`] updates the reader.

use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use rs_registry_core::view::{FetchKind, Resource, View};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::delta::{self, Delta, DeltaChoice, DeltaClient, DeltaSource};
use crate::http::error::HttpError;
use crate::http::extract::Arrival;
use crate::http::overload::{ViewSnapshot, Work};
use crate::http::request::QueryParameters;
use crate::http::response::{HttpResponse, etag_index};
use crate::http::state::AppState;
use crate::http::watch::reader_cookie::{
    self, CacheState, CookieIssuer, CookieOwner, ReaderCookie, RegistryVersion,
};
use crate::http::watch::reading::{self, needs_committed_data};
use crate::provisional::ProvisionalView;
use crate::readers::{BulkRequest, BulkResponse, InFlightRead, ReaderId};
use crate::serving::ClientKind;

pub(super) const CONSISTENCY: &str = "consistency";

pub(crate) struct ClientRead {
    /// `None` unless the client may cache what it reads.
    reading: Option<InFlightRead>,
    client: DeltaClient,
    selected: Option<SelectedView>,
    /// `None` unless this is a full or delta read.
    kind: Option<FetchKind>,
}

/// What a read is served from.
pub(crate) struct SelectedView {
    /// The view includes every entry up to this log index.
    pub index: u64,
    pub view: Arc<View>,
    /// Set if `view` is derived from this one.
    pub provisional: Option<Arc<ProvisionalView>>,
    /// `None` unless the request is for the delta.
    choice: Option<DeltaChoice>,
}

/// Response extension, in an `Arc`: the registry data that a reader has once the response is delivered.
pub(crate) struct PendingRead {
    reading: InFlightRead,
    response: BulkResponse,
    counts_for_drains: bool,
}

impl SelectedView {
    pub(crate) fn forces_full_fetch(&self) -> bool {
        self.choice.is_some_and(|choice| choice.delta == Delta::FullFetch)
    }

    /// The version of the committed registry in the view.
    pub(crate) fn committed_index(&self) -> u64 {
        self.provisional.as_ref().map_or(&self.view, |provisional| &provisional.committed).index()
    }
}

impl ClientRead {
    /// Records the start of a read.
    pub(crate) fn begin(state: &AppState, arrival: &Arrival, head: &Parts, resource: &Resource<'_>) -> Self {
        let kind = if let Resource::Bulk { kind, .. } = resource { Some(*kind) } else { None };
        let options = &arrival.path.options;
        let from = arrival.connection.client.from.ip();
        let cookie = current_cookie(state, &head.headers);
        let absence = match cookie {
            Some(cookie) if kind.is_some() => absence(state, &cookie),
            _ => None,
        };
        let ignored = &state.config.ignored_clients;
        let reader = cookie.map(|cookie| cookie.reader);
        let mut reading = reading::begin(&state.readers, ignored, resource, options, head, from, reader);
        let mut client =
            DeltaClient { cookie, absence, reads_lanes: options.lanes().is_some(), ..DeltaClient::default() };
        if let Some(kind) = kind
            && let Some(cookie) = cookie
            && let Some(reading) = &mut reading
        {
            let bulk = BulkRequest {
                path_hash: xxhash_rust::xxh3::xxh3_64(arrival.path.as_sent().as_bytes()),
                version: cookie.version.index,
                is_full_fetch: kind == FetchKind::Full,
                has_missed_poll: absence.is_some(),
                is_congested: state.load_shedder.is_congested(),
            };
            client.history = reading.begin_bulk(bulk).unwrap_or_default();
        }
        Self { reading, client, selected: None, kind }
    }

    /// Whether the read covers everything that the client caches.
    pub(crate) fn reads_all(&self) -> bool {
        self.kind.is_some()
    }

    pub(crate) fn cookie(&self) -> Option<ReaderCookie> {
        self.client.cookie
    }

    /// Whether this node has served the client recently.
    pub(crate) fn is_recent_reader(&self, state: &AppState) -> bool {
        self.client.cookie.is_some_and(|cookie| was_set_here(state, &cookie))
            || self.reading.as_ref().is_some_and(|reading| state.readers.index_of(reading.reader()).is_some())
    }

    /// Whether the current view can serve the request. If not, the handler waits or rejects it, and selects afterward.
    pub(crate) fn is_servable(state: &AppState, head: &Parts) -> bool {
        !is_linearizable(&head.uri)
            && state.serving.current().serves(ClientKind::Polling)
            && reader_cookie::unapplied_index(state, &head.headers).is_none()
    }

    /// Selects the view that the handler serves, given a committed one.
    pub(crate) fn select(&mut self, state: &AppState, head: &Parts, snapshot: ViewSnapshot) -> &View {
        &self.selected.insert(self.view_for(state, head, snapshot)).view
    }

    /// Queues, and then selects the view that this read shares with those that queued with it.
    pub(crate) async fn wait_for_turn<'s>(
        &mut self,
        state: &'s AppState,
        head: &Parts,
        work: Work,
    ) -> Result<SemaphorePermit<'s>, HttpError> {
        let has_view = self.selected.take().is_some();
        let index = current_snapshot(state).index;
        let slot = state.load_shedder.admit(work).await.ok_or(HttpError::Overloaded)?;
        // A view from the time of arrival suffices only if this node could have served the request then.
        if has_view {
            self.select(state, head, state.load_shedder.snapshot(index, || current_snapshot(state)));
        }
        Ok(slot)
    }

    /// The view that was selected, or else the current one.
    pub(crate) fn take_view(&mut self, state: &AppState, head: &Parts) -> SelectedView {
        let selected = self.selected.take();
        selected.unwrap_or_else(|| self.view_for(state, head, current_snapshot(state)))
    }

    fn view_for(&self, state: &AppState, head: &Parts, snapshot: ViewSnapshot) -> SelectedView {
        let mut provisional = state.provisional.view();
        if provisional.is_some() && (is_linearizable(&head.uri) || needs_committed_data(&head.headers)) {
            provisional = None;
        }
        let view = match &provisional {
            Some(provisional) => provisional.view.clone(),
            None => snapshot.view,
        };
        if self.kind != Some(FetchKind::Delta) {
            return SelectedView { index: snapshot.index, view, provisional, choice: None };
        }
        let choice = delta::choose(&self.client, &delta_source(state, provisional.as_deref()));
        let view = match choice.delta {
            Delta::Short { after } => view.with_delta_after(after),
            Delta::FullFetch => view.forcing_full_fetch(),
            Delta::Whole | Delta::Provisional => view,
        };
        SelectedView { index: snapshot.index, view, provisional, choice: Some(choice) }
    }

    /// Records what the response contains, and sets the cookie. Every full and delta response does, because the next
    /// node needs to know which version the client has.
    pub(crate) fn finish(
        &mut self,
        state: &AppState,
        headers: &HeaderMap,
        selected: &SelectedView,
        response: &mut HttpResponse,
    ) {
        let Some(reading) = self.reading.take() else { return };
        let index = if self.reads_all() {
            selected.committed_index()
        } else {
            // A response without an ETag has no version, so it does not constrain later reads.
            etag_index(response.headers(), &header::ETAG).unwrap_or(0)
        };
        let version = RegistryVersion { index, cluster: state.state_machine.cluster_tag() };
        let cache = match selected.choice {
            Some(DeltaChoice { is_unverified: true, .. }) => CacheState::Unverified,
            _ => CacheState::of(selected.provisional.as_deref()),
        };
        // The clients behind a proxy share one quota of offers, but each needs the cookie of a full or delta response.
        if self.reads_all() || reading.wants_cookie() {
            let reader = match reading.cookie() {
                Some(reader) => reader,
                None => CookieOwner::of(headers).claim(reading.new_cookie().unwrap_or_else(ReaderId::random)),
            };
            let issuer = CookieIssuer { node: node_tag(state), serial: reading.serial() };
            let cookie = ReaderCookie { reader, version, cache, issuer };
            if let Some(value) = cookie.header() {
                response.headers_mut().append(header::SET_COOKIE, value);
            }
        }
        let counts_as_repeat = cache == CacheState::Committed && response.status() == StatusCode::OK;
        let sent = BulkResponse { index: selected.index, version: version.index, counts_as_repeat };
        let read = PendingRead { reading, response: sent, counts_for_drains: !selected.forces_full_fetch() };
        response.extensions_mut().insert(Arc::new(read));
    }
}

impl PendingRead {
    /// Call this once the socket has accepted the last byte.
    pub(crate) fn complete(self) {
        self.reading.complete_bulk(self.response);
        if self.counts_for_drains {
            self.reading.delivered(self.response.index, Instant::now());
        }
    }
}

/// The request's cookie, unless this node has since sent its reader a newer one. That happens when a proxy gives one
/// reader's cookie to a client that looks the same, and one of the two moves on.
fn current_cookie(state: &AppState, headers: &HeaderMap) -> Option<ReaderCookie> {
    let cookie = ReaderCookie::own(headers)?;
    if was_set_here(state, &cookie) && state.readers.is_superseded(cookie.reader, cookie.issuer.serial) {
        return None;
    }
    Some(cookie)
}

/// For how long the client may have read from other nodes without recording that in this cookie.
fn absence(state: &AppState, cookie: &ReaderCookie) -> Option<Duration> {
    // A cookie from another node shows that the client has one jar for all of them.
    if !was_set_here(state, cookie) || cookie.issuer.serial == 0 {
        return None;
    }
    state.readers.absence(cookie.reader, Instant::now())
}

fn node_tag(state: &AppState) -> u8 {
    state.consensus.node_id() as u8
}

fn was_set_here(state: &AppState, cookie: &ReaderCookie) -> bool {
    cookie.issuer.node == node_tag(state)
}

/// Whether the read waits for the leader.
pub(crate) fn is_linearizable(uri: &Uri) -> bool {
    QueryParameters::new(uri.query()).first(CONSISTENCY).as_deref() == Some("linearizable")
}

pub(crate) fn current_snapshot(state: &AppState) -> ViewSnapshot {
    // Load the index before the view, so that the header is never ahead of the body.
    let applied = state.state_machine.last_applied();
    let view = state.state_machine.view();
    // A view is published before its entry counts as applied.
    ViewSnapshot { index: applied.max(view.index()), view }
}

fn delta_source(state: &AppState, provisional: Option<&ProvisionalView>) -> DeltaSource {
    DeltaSource {
        cluster: state.state_machine.cluster_tag(),
        horizon: state.state_machine.delta_horizon().index,
        provisional: provisional.map(|provisional| provisional.covered_versions.clone()),
        peers_ready_for: state.peers.all_ready_for(),
        allows_short_deltas: state.config.short_deltas,
        allows_provisional_changes: state.config.provisional_changes,
    }
}
