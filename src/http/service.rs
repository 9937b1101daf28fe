//! Dispatches each request to the handler for its [`RouteMatch`].

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::BoxError;
use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
use rs_registry_core::view::{AppView, View};
use tokio::sync::SemaphorePermit;

use crate::auth::WriteAuthorizer;
use crate::auth::audit::Requester;
use crate::http::middleware::delivery::PendingDelivery;
use crate::http::overload::{LoadShedder, Work};
use crate::http::rejection::with_reason;
use crate::http::response::{HttpResponse, bad_request, empty, not_utf8, redirect, with_header};
use crate::http::route_table::{EurekaAction, NodeAction};
use crate::http::routing::{Destination, RouteMatch, is_eureka, is_prefix};
use crate::http::state::AppState;
use crate::http::watch::long_poll::{LastSentIndex, LongPoll};
use crate::http::watch::{reader_cookie, reading};
use crate::http::{admin, eureka, request};
use crate::probes::Prober;
use crate::readers::{InFlightRead, ReaderTracker};
use crate::serving::ClientKind;
use crate::xds::XdsService;

/// A response with up to this many instances is cheap, and is never shed.
const MAX_CHEAP_INSTANCES: usize = 100;

/// Serves all routes of a node. Clones share their state.
#[derive(Clone)]
pub struct HttpService {
    state: Arc<AppState>,
}

impl HttpService {
    pub fn new(state: Arc<AppState>) -> Self {
        Self { state }
    }

    pub fn readers(&self) -> &ReaderTracker {
        &self.state.readers
    }

    /// Identifies this cluster in reader cookies.
    pub fn cluster_mark(&self) -> u32 {
        self.state.state_machine.cluster_tag()
    }

    pub fn write_permissions(&self) -> &WriteAuthorizer {
        &self.state.write_permissions
    }

    pub(crate) fn load_shedder(&self) -> &LoadShedder {
        &self.state.load_shedder
    }

    pub fn prober(&self) -> Option<&Prober> {
        self.state.cluster.prober.as_deref()
    }

    pub fn xds(&self) -> &XdsService {
        &self.state.subscriptions.xds
    }

    pub fn is_stopping(&self) -> bool {
        self.state.serving.is_stopping()
    }

    /// Why this node does not serve xDS at all, or `None` if it does.
    pub fn xds_unavailable_reason(&self) -> Option<&'static str> {
        let is_serving = self.state.serving.current().serves(ClientKind::Streaming);
        (!is_serving).then_some("this node is not caught up, or is shutting down")
    }

    /// Why this node does not accept a new xDS stream, or `None` if it does.
    pub fn xds_rejection_reason(&self) -> Option<&'static str> {
        self.xds_unavailable_reason()
            .or_else(|| (!self.xds().has_capacity()).then_some("max_xds_streams is reached"))
    }

    pub async fn handle<B>(&self, request: Request<B>) -> HttpResponse
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let target = RouteMatch::new(request.method(), request.uri().path());
        let requester = Requester::from_extensions(request.extensions());
        self.handle_routed(&target, request, requester).await
    }

    /// Like [`Self::handle`], with reader tracking and cookies. For the simulation, which has no connections.
    #[doc(hidden)]
    pub async fn handle_tracked(&self, mut request: Request<Body>, from: IpAddr) -> HttpResponse {
        let target = RouteMatch::new(request.method(), request.uri().path());
        let mut reading = reading::begin(self.readers(), &target, &request, from);
        if let Some(reading) = &mut reading {
            reading::select_delta(reading, &target, &mut request, self.load_shedder());
        }
        let (head, body) = self.handle(request).await.into_parts();
        let pending = PendingDelivery::default();
        let head = HttpResponse::from_parts(head, Body::empty());
        let response = pending.track(head, reading, target.reads_all(), self.cluster_mark());
        if let Some(delivery) = pending.take() {
            delivery.complete();
        }
        response.map(|_| body)
    }

    /// Returns a future to await before handling the request, if it must wait: either for this node to
    /// catch up with the client, or as a long poll. The future resolves to the time waited. It is boxed to
    /// keep the per-connection future small, since few requests wait.
    pub fn pre_handler_wait<B>(
        &self,
        target: &RouteMatch,
        request: &Request<B>,
        connection: &LastSentIndex,
        reading: Option<&InFlightRead>,
    ) -> Option<Pin<Box<dyn Future<Output = Duration> + Send>>> {
        let headers = request.headers();
        let is_read = matches!(target.destination, Destination::Eureka(_))
            && matches!(*request.method(), Method::GET | Method::HEAD);
        let unapplied_index =
            if is_read { reader_cookie::unapplied_index(&self.state, headers) } else { None };
        let pre_handler_wait = target.options.hold.and_then(|_| {
            let is_recent_reader =
                reading.is_some_and(|it| self.state.readers.index_of(it.reader()).is_some());
            let cluster = self.state.state_machine.cluster_tag();
            LongPoll::new(target, request.uri().path(), headers, connection, is_recent_reader, cluster)
        });
        if unapplied_index.is_none() && pre_handler_wait.is_none() {
            return None;
        }
        let state = self.state.clone();
        Some(Box::pin(async move {
            let start = Instant::now();
            let max_wait = pre_handler_wait.as_ref().map_or(Duration::MAX, LongPoll::max_wait);
            let is_caught_up = match unapplied_index {
                Some(index) => reader_cookie::wait(&state, index, max_wait).await,
                None => true,
            };
            if let Some(pre_handler_wait) = pre_handler_wait.filter(|_| is_caught_up) {
                pre_handler_wait.wait(&state, start.elapsed()).await;
            }
            start.elapsed()
        }))
    }

    /// Whether the response is built from many instances, so that the request must wait for a turn.
    pub(crate) fn is_expensive<B>(&self, target: &RouteMatch, request: &Request<B>) -> bool {
        use EurekaAction::{Application, Applications, Delta, SecureVip, Vip};
        let path = request.uri().path();
        let view = || self.state.provisional.local_view();
        let name = || target.names(path).map(|[name, _]| name).unwrap_or_default();
        let count = |view: &View, app: &str| view.application(app).map_or(0, AppView::instance_count);
        let instances = match target.destination {
            Destination::Eureka(action @ (Applications | Delta)) => {
                let view = match self.state.provisional.view() {
                    Some(provisional) => provisional.view.clone(),
                    None => eureka::read::shorten_delta(&self.state, view(), request.extensions()),
                };
                let all = if action == Delta { view.delta_count() } else { view.instance_count() };
                let selected = target.options.applications(path);
                selected.map_or(all, |apps| all.min(apps.iter().map(|app| count(&view, app.as_str())).sum()))
            }
            Destination::Eureka(Application) => count(&view(), &name().to_uppercase()),
            Destination::Eureka(Vip | SecureVip) => {
                let view = view();
                view.applications_with_vip(&name()).map(|app| count(&view, app.as_str())).sum()
            }
            Destination::Node(
                NodeAction::Instances
                | NodeAction::Applications
                | NodeAction::Application
                | NodeAction::Overrides
                | NodeAction::Holds
                | NodeAction::Prometheus,
            ) => view().instance_count(),
            _ => 0,
        };
        instances > MAX_CHEAP_INSTANCES
    }

    /// Waits for the request's turn, and selects the view that it reads. Returns `None` if the request is shed.
    pub(crate) async fn wait_for_turn<B>(
        &self,
        work: Work,
        request: &mut Request<B>,
    ) -> Option<SemaphorePermit<'_>> {
        let state = &*self.state;
        // A view from the time of arrival suffices only if this node could have served the request then.
        let is_servable = state.serving.current().serves(ClientKind::Polling)
            && reader_cookie::unapplied_index(state, request.headers()).is_none();
        let index = state.state_machine.last_applied();
        let slot = state.load_shedder.admit(work).await?;
        if is_servable {
            let snapshot = state.load_shedder.snapshot(index, || eureka::read::current_snapshot(state));
            request.extensions_mut().insert(snapshot);
        }
        Some(slot)
    }

    /// Handles a request that has already been routed.
    pub async fn handle_routed<B>(
        &self,
        target: &RouteMatch,
        request: Request<B>,
        requester: Requester,
    ) -> HttpResponse
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let path = request.uri().path();
        let base_path = &*self.state.config.http_base_path;
        if let Some((_, last)) = base_path.rsplit_once('/').filter(|_| path == base_path) {
            return redirect(&format!("{last}/"));
        }
        let is_non_eureka_head = request.method() == Method::HEAD && !is_eureka(path);
        let mut request =
            request.map(|body| if body.is_end_stream() { Body::empty() } else { Body::new(body) });
        // The larger handlers are boxed, here and in `eureka`, to keep the per-connection future small.
        let response = match target.destination {
            Destination::Eureka(action) => {
                let (head, body) = request.into_parts();
                let result = eureka::handle(&self.state, target, action, &requester, &head, body).await;
                result.unwrap_or_else(HttpResponse::from)
            }
            Destination::Node(action) => {
                request.extensions_mut().insert(requester);
                Box::pin(admin::handle(&self.state, *target, action, request)).await
            }
            // CONNECT has no path.
            Destination::MethodNotAllowed(methods) if !request.uri().path().is_empty() => {
                let response = if request.method() == Method::OPTIONS {
                    empty(StatusCode::OK)
                } else {
                    with_reason(
                        empty(StatusCode::METHOD_NOT_ALLOWED),
                        "the route does not support this method",
                    )
                };
                return with_header(response, header::ALLOW, methods.allow());
            }
            Destination::MethodNotAllowed(_) | Destination::NotFound => match dashboard_location(&request) {
                Some(location) => return redirect(&location),
                None => with_reason(empty(StatusCode::NOT_FOUND), "no such route"),
            },
            Destination::NotUtf8 => not_utf8(),
            Destination::BadOption(error) => bad_request(error.to_string()),
        };
        if is_non_eureka_head { without_body(response) } else { response }
    }
}

/// The relative path to the dashboard, for a browser that opens a bare Eureka prefix such as `/eureka/`.
fn dashboard_location(request: &Request<Body>) -> Option<String> {
    let accept = request::joined_header(request.headers(), &header::ACCEPT);
    let is_browser = matches!(*request.method(), Method::GET | Method::HEAD)
        && accept.is_some_and(|accept| accept.contains("text/html"));
    let path = request.uri().path();
    (is_browser && is_prefix(path)).then(|| match path.matches('/').count() {
        0 | 1 => "./".to_owned(),
        slashes => "../".repeat(slashes - 1),
    })
}

/// Converts a response for a HEAD request: drops the body, even a stream, but keeps its length if known.
fn without_body(mut response: HttpResponse) -> HttpResponse {
    if let Some(length) = http_body::Body::size_hint(response.body()).exact() {
        response.headers_mut().entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from(length));
    }
    *response.body_mut() = Body::empty();
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::single_node_leader;

    /// Every connection holds one of these futures, so the size is multiplied by the number of clients.
    const MAX_FUTURE_BYTES: usize = 4500;

    #[tokio::test]
    async fn handler_future_is_small() {
        let dir = tempfile::tempdir().unwrap();
        let node = single_node_leader(dir.path()).await;
        let service = node.http_service();
        let future = service.handle(Request::new(Body::empty()));
        assert!(size_of_val(&future) <= MAX_FUTURE_BYTES, "{} bytes", size_of_val(&future));
    }
}
