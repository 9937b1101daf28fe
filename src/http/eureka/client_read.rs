//! One Eureka read, from its arrival to its response: who the client is, which view it gets, and what it has afterward.
//!
//! The pipeline creates a [`ClientRead`], lets it select its view, and hands it to the handler. Once the response is
//! delivered, its [`PendingRead`] updates the reader.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, Method, Request, StatusCode, Uri, header};
use rs_registry_core::view::View;
use tokio::time::Instant;

use super::delta::{self, Delta, DeltaChoice, DeltaClient, DeltaSource};
use crate::http::overload::ViewSnapshot;
use crate::http::request::QueryParameters;
use crate::http::response::{HttpResponse, etag_index};
use crate::http::route_table::EurekaAction;
use crate::http::routing::{Destination, RouteMatch};
use crate::http::state::AppState;
use crate::http::watch::reader_cookie::{
    self, CacheState, CookieIssuer, CookieOwner, ReaderCookie, RegistryVersion,
};
use crate::http::watch::reading::{self, needs_committed_data};
use crate::provisional::ProvisionalView;
use crate::readers::{BulkRequest, BulkResponse, InFlightRead, ReaderId};
use crate::serving::ClientKind;

pub(super) const CONSISTENCY: &str = "consistency";

#[derive(Default)]
pub(crate) struct ClientRead {
    /// `None` unless the client may cache what it reads.
    reading: Option<InFlightRead>,
    client: DeltaClient,
    selected: Option<SelectedView>,
    /// Set once a response has registry data.
    sent: Option<SentData>,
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

struct SentData {
    response: BulkResponse,
    counts_for_drains: bool,
}

/// A response that is not delivered yet.
pub(crate) struct PendingRead {
    reading: InFlightRead,
    sent: SentData,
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
    /// Records the start of a read. Any other request gets the default value.
    pub(crate) fn begin<B>(
        state: &AppState,
        target: &RouteMatch,
        request: &Request<B>,
        from: IpAddr,
    ) -> Self {
        if !is_eureka_read(target, request.method()) {
            return Self::default();
        }
        let path = request.uri().path();
        let mut cookie = ReaderCookie::own(request.headers());
        // A proxy has given this reader's cookie to a client that looks the same, and one of the two has moved on.
        cookie.take_if(|cookie| {
            was_set_here(state, cookie) && state.readers.is_superseded(cookie.reader, cookie.issuer.serial)
        });
        // A cookie from another node shows that the client has one jar for all of them.
        let absence = cookie
            .filter(|cookie| was_set_here(state, cookie) && cookie.issuer.serial > 0 && target.reads_all());
        let absence = absence.and_then(|cookie| state.readers.absence(cookie.reader, Instant::now()));
        let mut reading =
            reading::begin(&state.readers, target, request, from, cookie.map(|cookie| cookie.reader));
        let mut client = DeltaClient {
            cookie,
            absence,
            reads_lanes: target.options.lanes(path).is_some(),
            ..DeltaClient::default()
        };
        if let Some((reading, cookie)) = reading.as_mut().zip(cookie)
            && target.reads_all()
        {
            let bulk = BulkRequest {
                path_hash: xxhash_rust::xxh3::xxh3_64(path.as_bytes()),
                version: cookie.version.index,
                is_full_fetch: !is_delta(target),
                has_missed_poll: absence.is_some(),
                is_congested: state.load_shedder.is_congested(),
            };
            client.history = reading.begin_bulk(bulk).unwrap_or_default();
        }
        Self { reading, client, ..Self::default() }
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
    pub(crate) fn is_servable(state: &AppState, uri: &Uri, headers: &HeaderMap) -> bool {
        !is_linearizable(uri)
            && state.serving.current().serves(ClientKind::Polling)
            && reader_cookie::unapplied_index(state, headers).is_none()
    }

    /// Selects the view that the handler serves, given a committed one.
    pub(crate) fn select(
        &mut self,
        state: &AppState,
        target: &RouteMatch,
        uri: &Uri,
        headers: &HeaderMap,
        snapshot: ViewSnapshot,
    ) -> &View {
        &self.selected.insert(self.view_for(state, target, uri, headers, snapshot)).view
    }

    /// Returns whether a view was selected.
    pub(crate) fn discard_view(&mut self) -> bool {
        self.selected.take().is_some()
    }

    /// The view that was selected, or else the current one.
    pub(crate) fn take_view(
        &mut self,
        state: &AppState,
        target: &RouteMatch,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> SelectedView {
        let selected = self.selected.take();
        selected.unwrap_or_else(|| self.view_for(state, target, uri, headers, current_snapshot(state)))
    }

    fn view_for(
        &self,
        state: &AppState,
        target: &RouteMatch,
        uri: &Uri,
        headers: &HeaderMap,
        snapshot: ViewSnapshot,
    ) -> SelectedView {
        let mut provisional = state.provisional.view();
        provisional.take_if(|_| is_linearizable(uri) || needs_committed_data(headers));
        let view = provisional.as_ref().map_or(snapshot.view, |provisional| provisional.view.clone());
        let choice = is_delta(target)
            .then(|| delta::choose(&self.client, &delta_source(state, provisional.as_deref())));
        let view = match choice.map(|choice| choice.delta) {
            Some(Delta::Short { after }) => view.with_delta_after(after),
            Some(Delta::FullFetch) => view.forcing_full_fetch(),
            Some(Delta::Whole | Delta::Provisional) | None => view,
        };
        SelectedView { index: snapshot.index, view, provisional, choice }
    }

    /// Records what the response contains, and sets the cookie. Every full and delta response does, because the next
    /// node needs to know which version the client has.
    pub(crate) fn finish(
        &mut self,
        state: &AppState,
        target: &RouteMatch,
        headers: &HeaderMap,
        selected: &SelectedView,
        response: &mut HttpResponse,
    ) {
        let Some(reading) = &self.reading else { return };
        let index = if target.reads_all() {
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
        if target.reads_all() || reading.new_cookie().is_some() {
            let new_reader =
                || CookieOwner::of(headers).claim(reading.new_cookie().unwrap_or_else(ReaderId::random));
            let issuer = CookieIssuer { node: node_tag(state), serial: reading.serial() };
            let cookie =
                ReaderCookie { reader: reading.cookie().unwrap_or_else(new_reader), version, cache, issuer };
            response.headers_mut().extend(cookie.header().map(|value| (header::SET_COOKIE, value)));
        }
        let counts_as_repeat = cache == CacheState::Committed && response.status() == StatusCode::OK;
        let response = BulkResponse { index: selected.index, version: version.index, counts_as_repeat };
        self.sent = Some(SentData { response, counts_for_drains: !selected.forces_full_fetch() });
    }

    /// `None` unless a reader was sent registry data.
    pub(crate) fn into_pending(self) -> Option<PendingRead> {
        Some(PendingRead { reading: self.reading?, sent: self.sent? })
    }
}

impl PendingRead {
    /// Call this once the socket has accepted the last byte.
    pub(crate) fn complete(self) {
        self.reading.complete_bulk(self.sent.response);
        if self.sent.counts_for_drains {
            self.reading.delivered(self.sent.response.index, Instant::now());
        }
    }
}

pub(crate) fn is_eureka_read(target: &RouteMatch, method: &Method) -> bool {
    matches!(target.destination, Destination::Eureka(_)) && matches!(*method, Method::GET | Method::HEAD)
}

fn node_tag(state: &AppState) -> u8 {
    state.consensus.node_id() as u8
}

fn was_set_here(state: &AppState, cookie: &ReaderCookie) -> bool {
    cookie.issuer.node == node_tag(state)
}

pub(crate) fn is_delta(target: &RouteMatch) -> bool {
    target.destination == Destination::Eureka(EurekaAction::Delta)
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
        peers_ready_for: state.cluster.peers.all_ready_for(),
        allows_short_deltas: state.config.short_deltas,
        allows_provisional_changes: state.config.provisional_changes,
    }
}
