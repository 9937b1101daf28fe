//! The middleware for all requests except gRPC. [`Pipeline`] defines the order.

pub(crate) mod access_control;
mod cors;
pub(crate) mod delivery;
pub(crate) mod idle_marker;
pub(crate) mod instrumented;
pub(crate) mod normalize_path;
pub(crate) mod vectored_body;
mod wrong_url;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use access_control::{AccessControl, retry_after};
use axum::BoxError;
use axum::body::{Body, Bytes};
use cors::Cors;
use delivery::{PendingDelivery, TrackedBody};
use http_body_util::{BodyExt, Collected};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::{Request, Response, StatusCode};
use tokio::sync::SemaphorePermit;

use crate::config::Config;
use crate::http::eureka::client_read::is_linearizable;
use crate::http::overload::{InFlightLimitReached, Work};
use crate::http::rejection::{RequestSummary, with_reason};
use crate::http::request::{ConnectedClient, RenewedLease, SingleRequestSlot};
use crate::http::response::LongPollDuration;
use crate::http::route_table::EurekaAction;
use crate::http::routing::{Destination, RouteMatch};
use crate::http::service::HttpService;
use crate::http::watch::long_poll::LastSentIndex;
use crate::http::watch::reading::ReaderIdentity;

/// State that the requests of one HTTP/1 connection share. Each HTTP/2 stream has its own.
pub(crate) struct ConnectionState {
    pub client: ConnectedClient,
    /// The last version sent. `None` on a single-request connection, which may not long-poll.
    pub last_sent: Option<LastSentIndex>,
    pub pending_delivery: PendingDelivery,
}

pub struct Pipeline {
    cors: Cors,
    access_control: Arc<AccessControl>,
    /// The advertised URL of the Eureka API.
    api_url: String,
    service: HttpService,
}

impl Pipeline {
    pub fn new(service: HttpService, access_control: Arc<AccessControl>, config: &Config) -> Self {
        let cors = Cors::new(config.cors_origins.clone());
        Self { cors, access_control, api_url: wrong_url::expected_url(config), service }
    }

    /// Serves a request as if it were the only one on its connection, and had been delivered. For the simulation,
    /// which has no sockets.
    #[doc(hidden)]
    pub async fn handle_without_socket(
        &self,
        request: Request<Body>,
        client: ConnectedClient,
    ) -> Response<Bytes> {
        let target = RouteMatch::new(request.method(), request.uri().path());
        let connection = ConnectionState {
            client,
            last_sent: Some(LastSentIndex::default()),
            pending_delivery: PendingDelivery::default(),
        };
        let (head, body) = self.handle(target, request, &connection).await.into_parts();
        let body = body.collect().await.map(Collected::to_bytes).unwrap_or_default();
        if let Some(delivery) = connection.pending_delivery.take() {
            delivery.complete();
        }
        Response::from_parts(head, body)
    }

    /// Runs all steps in a single future: every connection holds one, and nesting would copy the request.
    pub(crate) async fn handle<B>(
        &self,
        target: RouteMatch,
        mut request: Request<B>,
        connection: &ConnectionState,
    ) -> Response<TrackedBody>
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let Self { cors, access_control, service, .. } = self;
        let ConnectionState { client, last_sent, pending_delivery } = connection;

        // 1. CORS
        if let Some(response) = cors.preflight(&request) {
            return response.map(TrackedBody::from);
        }
        let allowed_origin = cors.allowed_origin(request.headers());
        let summary = RequestSummary::capture(&request, client.from);
        let finish = |response, read| {
            let mut response = cors.add_headers(response, allowed_origin);
            if let Some(summary) = summary {
                summary.log_if_rejected(&response);
            }
            let is_denied = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            let needs_handshake =
                client.certificate.as_ref().is_some_and(|certificate| certificate.retire_if_stale(is_denied));
            // A shutdown releases long polls and drains before it closes connections. Without this header, the
            // client or its proxy would send the next request on a connection that is about to close.
            if service.is_stopping() || needs_handshake {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            pending_delivery.track(response, read)
        };

        // 2. Rate limit, authentication and in-flight limit
        let (mut permit, requester) =
            match access_control.admit(&target, &mut request, client, service.write_permissions()).await {
                Ok(admitted) => admitted,
                Err(rejection) => {
                    if target.destination == Destination::Eureka(EurekaAction::Renew)
                        && rejection.extensions().get::<InFlightLimitReached>().is_some()
                    {
                        service.load_shedder().record_shed_renewal();
                    }
                    return finish(rejection, None);
                }
            };
        wrong_url::log_if_wrong(&target, request.uri().path(), client.from, &self.api_url);

        // 3. Reader tracking
        if let Some(wait) = service.full_fetch_wait(&target, &request) {
            drop(permit);
            wait.await;
            permit = access_control.readmit().await;
        }
        let mut read = service.begin_read(&target, &request, client.from.ip());
        if target.is_watch() {
            prepare_watch(&mut request, client.from.ip(), last_sent.is_none(), &mut permit);
        }

        // 4. Long poll, which does not count as in flight
        let wait =
            last_sent.as_ref().and_then(|last| service.pre_handler_wait(&target, &request, last, &read));
        let mut waited = None;
        if let Some(wait) = wait {
            drop(permit);
            waited = Some(wait.await);
            permit = access_control.readmit().await;
        }

        // 5. View selection and load shedding. A queued request does not count as in flight, or it could keep renewals out.
        let mut slot = None;
        let is_expensive = service.select_view(&target, &request, &mut read);
        if is_expensive {
            drop(permit);
            let work = if waited.is_some() { Work::LongPoll } else { Work::Fetch };
            let Some(admitted) =
                Box::pin(service.wait_for_turn(work, &target, &mut request, &mut read)).await
            else {
                let response = retry_after(StatusCode::SERVICE_UNAVAILABLE, Duration::ZERO);
                return finish(with_reason(response, "this node is overloaded"), None);
            };
            // Listings have their own concurrency limit, and waiting for the leader must not block local reads.
            let holds_slot =
                matches!(target.destination, Destination::Eureka(_)) && !is_linearizable(request.uri());
            slot = holds_slot.then_some(admitted);
            permit = access_control.readmit().await;
        }

        // 6. Handler
        let mut response = service.handle_routed(&target, request, requester, &mut read).await;
        drop((permit, slot));
        if let Some((prober, heartbeats)) = service.prober().zip(client.heartbeats.as_deref())
            && let Some(RenewedLease(key)) = response.extensions().get()
        {
            prober.record_heartbeat(heartbeats, key);
        }
        if let Some(last_sent) = last_sent.as_ref().filter(|_| target.options.hold.is_some()) {
            last_sent.record(&target, response.headers());
        }
        if let Some(waited) = waited {
            response.extensions_mut().insert(LongPollDuration(waited));
        }
        finish(response, read.into_pending())
    }
}

/// Passes client details to a watch handler and releases the permit: watches do not count as in flight.
fn prepare_watch<B>(
    request: &mut Request<B>,
    from: IpAddr,
    is_single_request: bool,
    permit: &mut Option<SemaphorePermit<'_>>,
) {
    *permit = None;
    if is_single_request {
        request.extensions_mut().insert(SingleRequestSlot);
    }
    if let Some(identity) = ReaderIdentity::of(request, from) {
        request.extensions_mut().insert(identity);
    }
}
