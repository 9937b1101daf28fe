//! Serves the dashboard's static assets, with headers that block third-party content and scripts.
//!
//! `GET /api/dashboard/sign-out?from=NAME`: ends the session, or makes the browser forget the password. Browsers discard
//! Basic credentials only after a 401, and then prompt for new ones.
//!
//! `GET /api/dashboard/events`: streams the node state once per second as server-sent events.
//!
//! Each event is serialized once for all viewers. A slow viewer skips events; there is no backpressure or
//! buffering. Only `permissions` is per viewer: users limited to some applications get it on every change.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::IntoResponse;
use futures_util::{Stream, StreamExt, stream};
use rs_registry_api::applications::Overview;
use rs_registry_api::dashboard::{DashboardLink, Hello, NodeState, Permissions, Rates, Tick, Viewer};
use rs_registry_core::eureka::accepts_gzip;
use rs_registry_core::registry::{AppName, Registry, Status};
use rs_registry_core::view::{AppView, View};
use rs_registry_support::runtime::{self, blocking, lock};
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use crate::auth::audit::Requester;
use crate::auth::{AuthVersion, IdentitySource, Principal, Role};
use crate::dashboard::{
    ASSETS, CounterTotals, HealthyTrend, RateHistory, RateWindow, cluster_summary, inline_script_hash,
};
use crate::http::admin::alerts::DEFAULT_LIMIT;
use crate::http::admin::{cluster, health_checks, sign_in};
use crate::http::rejection::with_reason;
use crate::http::request::{QueryParameters, joined_header};
use crate::http::response::{
    HttpResponse, empty, matches_if_none_match, not_modified, redirect, streaming, text, unauthorized,
    with_header,
};
use crate::http::session::has_only_session;
use crate::http::state::AppState;

/// Also enforces Trusted Types, so that scripts cannot inject strings as HTML.
static CONTENT_SECURITY_POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let policy = format!(
        "default-src 'none'; script-src 'self' '{}'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        inline_script_hash()
    );
    HeaderValue::from_str(&policy).expect("the policy is a valid header value")
});

pub(crate) async fn dashboard(uri: Uri, headers: HeaderMap) -> HttpResponse {
    let Some(asset) = ASSETS.iter().find(|asset| asset.path == uri.path()) else {
        return empty(StatusCode::NOT_FOUND);
    };
    let use_gzip = accepts_gzip(joined_header(&headers, &header::ACCEPT_ENCODING).as_deref());
    let suffix = if use_gzip { "-gzip" } else { "" };
    let tag = HeaderValue::try_from(format!("\"{}{suffix}\"", asset.tag())).ok();
    let response = match &tag {
        Some(tag) if matches_if_none_match(&headers, tag) => not_modified(),
        _ if use_gzip => {
            let compressed = text(StatusCode::OK, asset.media_type, asset.packed());
            with_header(compressed, header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))
        }
        _ => text(StatusCode::OK, asset.media_type, asset.text()),
    };
    let security_headers = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY.clone()),
        (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (header::VARY, HeaderValue::from_static("Accept-Encoding")),
        (HeaderName::from_static("cross-origin-opener-policy"), HeaderValue::from_static("same-origin")),
    ];
    let etag_header = tag.into_iter().map(|tag| (header::ETAG, tag));
    security_headers
        .into_iter()
        .chain(etag_header)
        .fold(with_nosniff(response), |response, (name, value)| with_header(response, name, value))
}

/// Stops browsers from sniffing a response as HTML.
pub(crate) fn with_nosniff(response: HttpResponse) -> HttpResponse {
    with_header(response, header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"))
}

/// Shown when the user cancels the login prompt.
const SIGNED_OUT_PAGE: &str = "<!doctype html><html lang=\"en\"><title>rs-registry</title><h1>You are signed out.</h1>\
    <p><a href=\"../../\">Sign in again</a></p>";

/// Returns 401 for the user who is signing out, and redirects any other user to the dashboard.
pub(crate) async fn sign_out(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    head: Parts,
) -> HttpResponse {
    let from = QueryParameters::new(head.uri.query()).first("from");
    let principal = requester.principal;
    let source = principal.as_ref().map(|principal| principal.source);
    let is_named = principal.is_some_and(|principal| from.as_deref() == Some(&*principal.name));
    let ends_session = match source {
        Some(IdentitySource::Session) => is_named,
        // The cookie of an expired session would renew it.
        _ => has_only_session(&head.headers),
    };
    match sign_in::accounts(&head) {
        Some(accounts) if ends_session => sign_in::sign_out(&state, accounts),
        _ if is_named => forget_password(&head),
        _ => redirect("../../"),
    }
}

/// The 401 also makes the browser prompt for a password. A cookie tells that retry from a new click, whose `nonce` differs.
fn forget_password(head: &Parts) -> HttpResponse {
    let response = unauthorized(&head.headers, SIGNED_OUT_PAGE);
    let nonce =
        QueryParameters::new(head.uri.query()).first("nonce").and_then(|nonce| nonce.parse::<u64>().ok());
    let Some(nonce) = nonce else { return response };
    let cookie = format!("rs-registry-signed-out={nonce}");
    let headers = head.headers.get_all(header::COOKIE).into_iter().filter_map(|value| value.to_str().ok());
    if headers.flat_map(|cookies| cookies.split(';')).any(|sent| sent.trim() == cookie) {
        return redirect("../../");
    }
    ([(header::SET_COOKIE, format!("{cookie}; HttpOnly; SameSite=Strict"))], response).into_response()
}

/// Short enough that proxies do not treat the connection as idle.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum stream lifetime. Forces viewers to reconnect and reauthenticate.
const MAX_STREAM_DURATION: Duration = Duration::from_secs(300);

/// Sends an event each second while there are viewers.
pub async fn send_dashboard_events(state: Arc<AppState>) {
    let mut ticks = runtime::interval(TICK_INTERVAL);
    let metrics = state.metrics.clone();
    let start = ticks.tick().await;
    let mut window = RateWindow::default();
    window.advance(CounterTotals::from_metrics(&metrics), start);
    let mut next_trend_sample = start + HealthyTrend::SAMPLE_INTERVAL;
    loop {
        let now = ticks.tick().await;
        let rates = window.advance(CounterTotals::from_metrics(&metrics), now);
        state.operators.dashboard_feed.add(rates);
        if now >= next_trend_sample {
            next_trend_sample += HealthyTrend::SAMPLE_INTERVAL;
            sample_healthy_instances(&state).await;
        }
        if state.operators.dashboard_feed.latest.receiver_count() > 0 {
            let node_state = current_state(&state).await;
            state.operators.dashboard_feed.send(event("tick", &Tick { rates, state: node_state }));
        }
    }
}

async fn sample_healthy_instances(state: &Arc<AppState>) {
    let mut healthy = None;
    if health_checks::not_ready_reason(state).is_none() {
        let shared = state.clone();
        healthy =
            blocking(move || shared.health.evaluate_in_background().instances.overview.counts.up).await.ok();
    }
    lock(&state.operators.dashboard_feed.healthy_trend).add(healthy);
}

/// Responds with the current state, followed by one event per second.
pub(crate) async fn dashboard_events(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    head: Parts,
) -> HttpResponse {
    let Ok(permit) = state.operators.dashboard_feed.permits.clone().try_acquire_owned() else {
        return with_header(
            with_reason(empty(StatusCode::SERVICE_UNAVAILABLE), "too many open dashboards"),
            header::RETRY_AFTER,
            HeaderValue::from_static("5"),
        );
    };
    let latest = state.operators.dashboard_feed.latest.subscribe();
    let hello = hello(&state, &requester, sign_in::accounts(&head).is_some(), current_state(&state).await);
    let limited = requester.principal.filter(|principal| principal.is_scoped());
    let permissions =
        limited.map(|principal| PermissionWatch { state: state.clone(), principal, last_sent: None });
    let version = head.extensions.get::<AuthVersion>().cloned();
    let is_allowed = move |_: &_| ready(version.as_ref().is_none_or(AuthVersion::is_current));
    let body = Body::from_stream(events(Some(hello), latest, permissions, permit).take_while(is_allowed));
    with_nosniff(streaming("text/event-stream", body))
}

fn events(
    hello: Option<Bytes>,
    latest: watch::Receiver<FeedState>,
    permissions: Option<PermissionWatch>,
    permit: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<Bytes, Infallible>> {
    let deadline = Instant::now() + MAX_STREAM_DURATION;
    let initial = (hello, latest, permissions, permit);
    stream::unfold(initial, move |(hello, mut latest, mut permissions, permit)| async move {
        let mut chunk = match hello {
            Some(hello) => hello,
            None => next_event(&mut latest, deadline).await?,
        };
        if let Some(watch) = &mut permissions {
            chunk = watch.prepend_update(chunk).await;
        }
        Some((Ok(chunk), (None, latest, permissions, permit)))
    })
}

async fn next_event(latest: &mut watch::Receiver<FeedState>, deadline: Instant) -> Option<Bytes> {
    timeout_at(deadline, latest.changed()).await.ok()?.ok()?;
    match &*latest.borrow_and_update() {
        FeedState::Event(event) => Some(event.clone()),
        FeedState::Empty | FeedState::Closed => None,
    }
}

/// Tracks which applications a limited user may write, so that the page does not have to match name patterns.
struct PermissionWatch {
    state: Arc<AppState>,
    principal: Arc<Principal>,
    last_sent: Option<Bytes>,
}

impl PermissionWatch {
    /// Send the update first, so that the page has the permissions for every application in `next`.
    async fn prepend_update(&mut self, next: Bytes) -> Bytes {
        let (state, principal) = (self.state.clone(), self.principal.clone());
        match blocking(move || permissions(&state, &principal)).await {
            Ok(update) if self.last_sent.as_ref() != Some(&update) => {
                let chunk = [&update[..], &next[..]].concat();
                self.last_sent = Some(update);
                chunk.into()
            }
            _ => next,
        }
    }
}

/// Builds the permissions event for every application that can have an instance or an alert.
fn permissions(state: &AppState, principal: &Principal) -> Bytes {
    let machine = &state.state_machine;
    let (view, health) = (machine.view(), machine.with_registry(Registry::health));
    let overrides = machine.with_registry(Registry::pending_overrides);
    let app_names = view
        .applications()
        .map(|app| app.name().as_str())
        .chain(health.applications.keys().map(AppName::as_str))
        .chain(overrides.iter().map(|(key, _)| key.app.as_str()));
    let applications = app_names.filter(|app| principal.may_write(app)).map(str::to_owned).collect();
    // Mirrors `AppState::check_alert`, which is not called here because it would record a denied write.
    event("permissions", &Permissions { applications, shared_alerts: principal.may_write("*") })
}

fn hello(
    state: &AppState,
    requester: &Requester,
    has_single_sign_on: bool,
    node_state: Option<NodeState>,
) -> Bytes {
    // With authentication disabled, every viewer is an admin.
    let role = requester.principal.as_ref().map_or(Role::Admin, |principal| principal.role);
    let name = requester.principal.as_ref().map(|principal| principal.name.to_string());
    let is_limited = requester.principal.as_ref().is_some_and(|principal| principal.is_scoped());
    let has_session = requester.principal.as_ref().is_some_and(|it| it.source == IdentitySource::Session);
    let links = state.config.dashboard_links.iter();
    let hello = Hello {
        cluster_name: state.config.cluster_name.clone(),
        scheme: state.scheme().to_owned(),
        links: links.map(|link| DashboardLink { name: link.name.clone(), url: link.url.clone() }).collect(),
        viewer: Viewer { name, may_write: role >= Role::Write, is_limited, has_single_sign_on, has_session },
        series: state.operators.dashboard_feed.series(),
        state: node_state,
    };
    event("hello", &hello)
}

/// Reads the node state on a blocking thread, since it scans every lease held by self-preservation.
async fn current_state(state: &Arc<AppState>) -> Option<NodeState> {
    let shared = state.clone();
    blocking(move || node_state(&shared)).await.ok()
}

fn node_state(state: &AppState) -> NodeState {
    let evaluation = state.health.evaluate();
    let health = evaluation.list(None, DEFAULT_LIMIT);
    let cluster_summary = cluster_summary(
        evaluation.alerts().map(|active| &*active.alert),
        &state.consensus.status().voters,
        state.consensus.knows_leader(),
    );
    let view = state.state_machine.view();
    let clock = state.leases.timeline.clock();
    let statuses = Status::ALL.map(|status| (status.as_str().to_owned(), view.statuses().count(status)));
    NodeState {
        now_ms: clock.now_ms,
        view_index: view.index(),
        applications: view.application_count(),
        instances: view.instance_count(),
        statuses: statuses.into(),
        leases_run_since_ms: clock.leases_restarted_ms,
        not_ready: health_checks::not_ready_reason(state),
        awaiting_heartbeat: awaiting_heartbeat(&evaluation.instances.overview, &view),
        healthy_trend: lock(&state.operators.dashboard_feed.healthy_trend).to_vec(),
        health,
        cluster_summary,
        cluster: cluster::cluster_state(state),
    }
}

fn awaiting_heartbeat(overview: &Overview, view: &View) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for app in overview.applications.iter().filter(|app| app.counts.overdue > 0) {
        let instances = view.application(app.name.as_str()).into_iter().flat_map(AppView::named_instances);
        let awaiting = instances
            .filter(|(_, _, instance)| instance.is_overdue() == Some(true) && !instance.has_timed_out())
            .filter(|(_, _, instance)| instance.registration().served_status() == Status::Up)
            .count();
        if awaiting > 0 {
            counts.insert(app.name.clone(), awaiting);
        }
    }
    counts
}

/// `data` always fits on one line because JSON escapes line breaks.
fn event(name: &str, data: &impl Serialize) -> Bytes {
    // Serializing plain data cannot fail.
    let data = serde_json::to_string(data).unwrap_or_default();
    format!("retry: 1000\nevent: {name}\ndata: {data}\n\n").into()
}

const MAX_VIEWERS: usize = 100;

/// Broadcasts dashboard events to a limited number of viewers.
pub struct DashboardFeed {
    pub latest: watch::Sender<FeedState>,
    pub series: Mutex<RateHistory>,
    healthy_trend: Mutex<HealthyTrend>,
    pub permits: Arc<Semaphore>,
}

#[derive(Clone)]
pub enum FeedState {
    Empty,
    Event(Bytes),
    /// The node is shutting down; all streams end.
    Closed,
}

impl Default for DashboardFeed {
    fn default() -> Self {
        Self {
            latest: watch::Sender::new(FeedState::Empty),
            series: Mutex::default(),
            healthy_trend: Mutex::default(),
            permits: Arc::new(Semaphore::new(MAX_VIEWERS)),
        }
    }
}

impl DashboardFeed {
    /// Ends all streams and rejects new ones.
    pub fn close(&self) {
        self.permits.close();
        self.latest.send_replace(FeedState::Closed);
    }

    pub fn add(&self, rates: Rates) {
        lock(&self.series).add(rates);
    }

    pub fn series(&self) -> Vec<Rates> {
        lock(&self.series).to_vec()
    }

    pub fn send(&self, event: Bytes) {
        self.latest.send_if_modified(|latest| {
            let is_open = !matches!(latest, FeedState::Closed);
            if is_open {
                *latest = FeedState::Event(event);
            }
            is_open
        });
    }
}
