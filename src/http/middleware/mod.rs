//! The middleware for all requests except gRPC. [`Pipeline`] defines the order.

pub(crate) mod access_control;
mod cors;
pub(crate) mod delivery;
mod host_filter;
pub(crate) mod idle_marker;
mod instrumented;
mod sign_in;
pub(crate) mod vectored_body;
pub(crate) mod wrong_url;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use access_control::AccessControl;
use axum::body::{Body, Bytes};
use axum::response::IntoResponse;
use axum::{BoxError, Router};
use cors::Cors;
use delivery::{PendingDelivery, TrackedBody};
use futures_util::TryFutureExt;
use http_body_util::{BodyExt, Collected};
use hyper::header::{CONNECTION, CONTENT_LENGTH, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use instrumented::RequestTimer;
use rs_registry_support::metrics::RouteLabel;
use tower::Service;

use crate::http::error::HttpError;
use crate::http::extract::{Arrival, RequestContext};
use crate::http::overload::{MAX_CHEAP_INSTANCES, Work};
use crate::http::path::{RequestPath, is_eureka};
use crate::http::rejection::{log_if_rejected, with_reason};
use crate::http::request::ConnectedClient;
use crate::http::response::{HttpResponse, redirect, retry_after};
use crate::http::routing::{Endpoint, Shedding, lookup, router};
use crate::http::state::AppState;
use crate::http::watch::long_poll::LastSentIndex;

/// State that the requests of one HTTP/1 connection share. Each HTTP/2 stream has its own.
pub(crate) struct ConnectionState {
    pub client: ConnectedClient,
    /// The last version sent. `None` on a single-request connection, which may not long-poll.
    pub last_sent: Option<LastSentIndex>,
    pub pending_delivery: PendingDelivery,
}

impl ConnectionState {
    pub(crate) fn new(client: ConnectedClient, is_single_request: bool) -> Arc<Self> {
        let last_sent = (!is_single_request).then(LastSentIndex::default);
        Arc::new(Self { client, last_sent, pending_delivery: PendingDelivery::default() })
    }

    pub(crate) fn is_single_request(&self) -> bool {
        self.last_sent.is_none()
    }
}

/// The axum router, with path normalization before it and delivery tracking after it.
pub struct Pipeline {
    router: Router,
    state: Arc<AppState>,
}

impl Pipeline {
    pub fn new(state: Arc<AppState>, access_control: Arc<AccessControl>) -> Self {
        let cors = Cors::new(state.config.cors_origins.clone());
        let middleware = Arc::new(RouteMiddleware { cors, access_control, state: state.clone() });
        let router = router(move |endpoint, request| middleware.clone().serve(endpoint, request));
        Self { router, state }
    }

    /// Serves a request as if it were the only one on its connection, and had been delivered. For the simulation,
    /// which has no sockets.
    #[doc(hidden)]
    pub async fn handle_without_socket(
        &self,
        request: Request<Body>,
        client: ConnectedClient,
    ) -> Response<Bytes> {
        let connection = ConnectionState::new(client, false);
        let Ok(response) = self.handle(request, &connection).await;
        let (head, body) = response.into_parts();
        let body = body.collect().await.map(Collected::to_bytes).unwrap_or_default();
        if let Some(delivery) = connection.pending_delivery.take() {
            delivery.complete();
        }
        Response::from_parts(head, body)
    }

    pub(crate) fn handle<B>(
        &self,
        mut request: Request<B>,
        connection: &Arc<ConnectionState>,
    ) -> impl Future<Output = Result<Response<TrackedBody>, Infallible>>
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let path = RequestPath::normalize(&mut request, &self.state.config.http_base_path);
        let keeps_zero_length = request.method() == Method::HEAD && !is_eureka(path.as_sent());
        request.extensions_mut().insert(Arc::new(Arrival { path, connection: connection.clone() }));
        let request = request.map(|body| if body.is_end_stream() { Body::empty() } else { Body::new(body) });
        self.router.clone().call(request).map_ok(move |mut response| {
            // axum adds this header even to a 204, where it is forbidden. hyper adds it where it is needed.
            let headers = response.headers_mut();
            if !keeps_zero_length && headers.get(CONTENT_LENGTH).is_some_and(|length| length == "0") {
                headers.remove(CONTENT_LENGTH);
            }
            connection.pending_delivery.track(response)
        })
    }

    /// Counts, logs and responds to a request that its connection has no capacity for.
    pub(crate) fn reject<B>(
        &self,
        mut request: Request<B>,
        client: &ConnectedClient,
        reason: &str,
    ) -> HttpResponse {
        let path = RequestPath::normalize(&mut request, &self.state.config.http_base_path);
        let matched = lookup(request.method(), request.uri().path());
        let label = matched.map_or(RouteLabel::Other, |(endpoint, _)| endpoint.label);
        let response = with_reason(retry_after(StatusCode::SERVICE_UNAVAILABLE, Duration::ZERO), reason);
        log_if_rejected(&response, request.method(), path.as_sent(), client.from);
        RequestTimer::start(&self.state.metrics, label, &path, &request).finish(&response);
        response
    }
}

/// The steps between the router and a handler. They share one future, because a layer for each would allocate.
struct RouteMiddleware {
    cors: Cors,
    access_control: Arc<AccessControl>,
    state: Arc<AppState>,
}

impl RouteMiddleware {
    async fn serve(self: Arc<Self>, endpoint: Arc<Endpoint>, mut request: Request<Body>) -> HttpResponse {
        let arrival: Arc<Arrival> = request.extensions_mut().remove().expect("set by `Pipeline::handle`");
        let client = &arrival.connection.client;
        let method = request.method().clone();

        // 1. Metrics and traces
        let timer = RequestTimer::start(&self.state.metrics, endpoint.label, &arrival.path, &request);

        // 2. CORS
        if let Some(response) = self.cors.preflight(&request) {
            timer.finish(&response);
            return response;
        }
        let allowed_origin = self.cors.allowed_origin(request.headers());

        let response = timer.in_span(pin!(self.admit_and_call(&endpoint, &arrival, request))).await;
        let mut response = self.cors.add_headers(response, allowed_origin);
        log_if_rejected(&response, &method, arrival.path.as_sent(), client.from);
        let is_denied = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let needs_handshake =
            client.certificate.as_ref().is_some_and(|certificate| certificate.retire_if_stale(is_denied));
        // A shutdown releases long polls and drains before it closes connections. Without this header, the
        // client or its proxy would send the next request on a connection that is about to close.
        if self.state.serving.is_stopping() || needs_handshake {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        timer.finish(&response);
        response
    }

    async fn admit_and_call(
        &self,
        endpoint: &Endpoint,
        arrival: &Arc<Arrival>,
        mut request: Request<Body>,
    ) -> HttpResponse {
        let Self { access_control, state, .. } = self;

        // 3. Host, rate limit, authentication, role and in-flight limit
        let (mut permit, requester) = match access_control.admit(endpoint, &mut request, arrival, state).await
        {
            Ok(admitted) => admitted,
            Err(rejection) => return rejection,
        };
        let base_path = &*state.config.http_base_path;
        if arrival.path.as_sent() == base_path
            && let Some((_, last)) = base_path.rsplit_once('/')
        {
            return redirect(&format!("{last}/"));
        }

        // 4. Load shedding. A fetch queues in its handler, after its long poll.
        match endpoint.shedding {
            Shedding::Listing if state.state_machine.view().instance_count() > MAX_CHEAP_INSTANCES => {
                permit.release();
                // Listings have their own concurrency limit, so they do not hold the slot.
                if Box::pin(state.load_shedder.admit(Work::Fetch)).await.is_none() {
                    return HttpError::Overloaded.into_response();
                }
                permit.reacquire().await;
            }
            Shedding::Watch => permit.release(),
            Shedding::Direct | Shedding::Renewal | Shedding::Fetch | Shedding::Listing => {}
        }

        // 5. Handler
        let context = RequestContext {
            state: state.clone(),
            arrival: arrival.clone(),
            requester,
            permit: permit.into(),
        };
        (endpoint.handler)(request, context).await
    }
}
