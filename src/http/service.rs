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
use crate::http::eureka::client_read::{ClientRead, current_snapshot, is_delta, is_eureka_read};
use crate::http::overload::{LoadShedder, Work};
use crate::http::rejection::with_reason;
use crate::http::response::{HttpResponse, bad_request, empty, not_utf8, redirect, with_header};
use crate::http::route_table::{EurekaAction, NodeAction};
use crate::http::routing::{Destination, RouteMatch, is_eureka, is_prefix};
use crate::http::state::AppState;
use crate::http::watch::long_poll::{ClientPosition, LastSentIndex, LongPoll};
use crate::http::watch::reader_cookie::{self, ReaderCookie};
use crate::http::{admin, eureka, request};
use crate::probes::Prober;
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

    /// Calls the handler without the middleware.
    #[cfg(test)]
    pub(crate) async fn handle(&self, request: Request<Body>) -> HttpResponse {
        let target = RouteMatch::new(request.method(), request.uri().path());
        let requester = Requester::from_extensions(request.extensions());
        self.handle_routed(&target, request, requester, &mut ClientRead::default()).await
    }

    /// Returns a future to await before [`Self::begin_read`], if a delta request has overtaken its client's full fetch.
    pub(crate) fn full_fetch_wait<B>(
        &self,
        target: &RouteMatch,
        request: &Request<B>,
    ) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        if !is_delta(target) {
            return None;
        }
        let cookie = ReaderCookie::own(request.headers())?;
        Some(Box::pin(self.state.readers.full_fetch_wait(cookie.reader)?))
    }

    pub(crate) fn begin_read<B>(
        &self,
        target: &RouteMatch,
        request: &Request<B>,
        from: IpAddr,
    ) -> ClientRead {
        ClientRead::begin(&self.state, target, request, from)
    }

    /// Returns a future to await before handling the request, if it must wait: either for this node to
    /// catch up with the client, or as a long poll. The future resolves to the time waited. It is boxed to
    /// keep the per-connection future small, since few requests wait.
    pub(crate) fn pre_handler_wait<B>(
        &self,
        target: &RouteMatch,
        request: &Request<B>,
        connection: &LastSentIndex,
        read: &ClientRead,
    ) -> Option<Pin<Box<dyn Future<Output = Duration> + Send>>> {
        let headers = request.headers();
        let is_read = is_eureka_read(target, request.method());
        let unapplied_index =
            if is_read { reader_cookie::unapplied_index(&self.state, headers) } else { None };
        let pre_handler_wait = target.options.hold.and_then(|_| {
            let cluster = self.state.state_machine.cluster_tag();
            let position = ClientPosition::new(
                headers,
                read.cookie(),
                connection,
                read.is_recent_reader(&self.state),
                cluster,
            );
            LongPoll::new(target, request.uri().path(), headers, position, read.cookie())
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

    /// Selects the view that a read gets unless it has to queue. Returns whether it has to, because the response is
    /// built from many instances.
    pub(crate) fn select_view<B>(
        &self,
        target: &RouteMatch,
        request: &Request<B>,
        read: &mut ClientRead,
    ) -> bool {
        let state = &*self.state;
        let is_read = is_eureka_read(target, request.method());
        let instances = if is_read && ClientRead::is_servable(state, request.uri(), request.headers()) {
            let view = read.select(state, target, request.uri(), request.headers(), current_snapshot(state));
            response_instances(target, request.uri().path(), view)
        } else if is_read || is_listing(target) {
            response_instances(target, request.uri().path(), &state.state_machine.view())
        } else {
            0
        };
        instances > MAX_CHEAP_INSTANCES
    }

    /// Waits for the request's turn. A read then gets the view that it shares with those that queued with it. Returns
    /// `None` if the request is shed.
    pub(crate) async fn wait_for_turn<B>(
        &self,
        work: Work,
        target: &RouteMatch,
        request: &mut Request<B>,
        read: &mut ClientRead,
    ) -> Option<SemaphorePermit<'_>> {
        let state = &*self.state;
        let has_view = read.discard_view();
        let index = current_snapshot(state).index;
        let slot = state.load_shedder.admit(work).await?;
        // A view from the time of arrival suffices only if this node could have served the request then.
        if has_view {
            let snapshot = state.load_shedder.snapshot(index, || current_snapshot(state));
            read.select(state, target, request.uri(), request.headers(), snapshot);
        }
        Some(slot)
    }

    /// Handles a request that has already been routed.
    pub(crate) async fn handle_routed<B>(
        &self,
        target: &RouteMatch,
        request: Request<B>,
        requester: Requester,
        read: &mut ClientRead,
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
                let result = eureka::handle(&self.state, target, action, &requester, &head, body, read).await;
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

fn is_listing(target: &RouteMatch) -> bool {
    use NodeAction::{Application, Applications, Holds, Instances, Overrides, Prometheus};
    matches!(
        target.destination,
        Destination::Node(Instances | Applications | Application | Overrides | Holds | Prometheus)
    )
}

/// The number of instances that a read or a listing is built from.
fn response_instances(target: &RouteMatch, path: &str, view: &View) -> usize {
    use EurekaAction::{Application, Applications, Delta, SecureVip, Vip};
    let name = || target.names(path).map(|[name, _]| name).unwrap_or_default();
    let count = |app: &str| view.application(app).map_or(0, AppView::instance_count);
    match target.destination {
        Destination::Eureka(action @ (Applications | Delta)) => {
            let all = if action == Delta { view.delta_count() } else { view.instance_count() };
            let selected = target.options.applications(path);
            selected.map_or(all, |apps| all.min(apps.iter().map(|app| count(app.as_str())).sum()))
        }
        Destination::Eureka(Application) => count(&name().to_uppercase()),
        Destination::Eureka(Vip | SecureVip) => {
            view.applications_with_vip(&name()).map(|app| count(app.as_str())).sum()
        }
        Destination::Node(_) => view.instance_count(),
        _ => 0,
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
