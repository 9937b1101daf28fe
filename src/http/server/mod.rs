//! Accepts client connections and serves HTTP/1 and HTTP/2 on them.
//!
//! Accepts plaintext or TLS connections up to a limit, and bounds the size and read time of request heads.
//! The last connection slots have keep-alive disabled, so that idle connections cannot lock out new clients.

mod client_stream;
mod http1;
mod http2;
mod listener;
mod protocol_mismatch;
mod read_ahead;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use rs_registry_support::metrics::GaugeGuard;
use rs_registry_support::stream::HookedStream;
use rs_registry_support::tls::{
    ClientTls, RemoteSide, log_if_certificate_rejected, log_if_client_certificate_unusable,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

use crate::auth::ClientCertificate;
use crate::http::AppState;
use crate::http::middleware::access_control::AccessControl;
use crate::http::middleware::idle_marker::IdleMarker;
use crate::http::middleware::{ConnectionState, Pipeline};
use crate::http::overload::Work;
use crate::http::request::ConnectedClient;
use crate::http::server::client_stream::{ClientIo, ClientStream, lingering, with_write_timeout};
use crate::http::server::http1::{Http1Connection, Http1Settings};
use crate::http::server::http2::{Http2Port, is_http2};
pub(crate) use crate::http::server::listener::LISTEN_BACKLOG;
use crate::http::server::listener::{AcceptedConnection, LimitedListener};
use crate::http::server::read_ahead::ReadAhead;
use crate::leases::probes::ConnectionHeartbeats;

/// Header read timeout for single-request connections.
const SINGLE_REQUEST_HEAD_TIMEOUT: Duration = Duration::from_millis(500);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// State shared by all connections.
struct ClientPort {
    head_timeout: Duration,
    http2: Http2Port,
    tls: Option<ClientTls>,
    pipeline: Pipeline,
    state: Arc<AppState>,
}

/// TLS and access control for the client port.
pub struct PortSecurity {
    pub tls: Option<ClientTls>,
    pub access_control: AccessControl,
}

/// Serves until `stop` resolves, then waits for in-flight requests.
pub async fn serve(
    state: Arc<AppState>,
    listener: TcpListener,
    security: PortSecurity,
    stop: impl Future<Output = ()>,
) {
    let config = state.config.clone();
    let PortSecurity { tls, access_control } = security;
    let access_control = Arc::new(access_control);
    let port = Arc::new(ClientPort {
        head_timeout: Duration::from_millis(config.request_header_timeout_ms),
        http2: Http2Port::new(&state.subscriptions.xds, access_control.clone(), config.max_connections),
        tls,
        pipeline: Pipeline::new(state.clone(), access_control),
        state,
    });
    let mut acceptor = LimitedListener::new(listener, config.max_connections);
    let stopping = watch::Sender::new(());
    tokio::pin!(stop);
    loop {
        let accepted = tokio::select! {
            () = &mut stop => break,
            accepted = acceptor.next(|| port.state.load_shedder.record_accept_overflow()) => accepted,
        };
        tokio::spawn(port.clone().serve_connection(accepted, stopping.subscribe()));
        // Under a flood of connections, the excess waits in the kernel's backlog instead of delaying Raft.
        tokio::task::yield_now().await;
    }
    drop(acceptor);
    stopping.send_replace(());
    stopping.closed().await;
}

impl ClientPort {
    async fn serve_connection(self: Arc<Self>, accepted: AcceptedConnection, mut stop: watch::Receiver<()>) {
        let AcceptedConnection { stream, from, is_single_request, _permit } = accepted;
        // The handshake and HTTP/2 are boxed, because every idle connection holds this future.
        let Some((mut stream, client)) = Box::pin(self.handshake(stream, from)).await else {
            return;
        };
        let _open = GaugeGuard::new(&self.state.metrics.http.connections);
        let _close_reporter =
            client.heartbeats.clone().map(|heartbeats| CloseReporter { state: &self.state, heartbeats });
        let max_head_timeout = if is_single_request { SINGLE_REQUEST_HEAD_TIMEOUT } else { Duration::MAX };
        let settings = Http1Settings {
            keep_alive: !is_single_request,
            head_timeout: self.head_timeout.min(max_head_timeout),
        };
        let (accepted_at, mut input) = (Instant::now(), ReadAhead::default());
        tokio::select! {
            biased;
            result = timeout_at(accepted_at + settings.head_timeout, input.fill(&mut stream)) => {
                let Ok(Ok(())) = result else { return };
            }
            _ = stop.changed() => return,
        }
        if self.tls.is_none() {
            protocol_mismatch::log_if_tls(input.bytes(), from);
        }
        if is_http2(input.bytes()) {
            let stream = HookedStream { stream, hook: input };
            Box::pin(http2::serve(&self, stream, client, is_single_request, stop)).await;
            return;
        }

        let state = &ConnectionState::new(client, is_single_request);
        let service = IdleMarker::new(service_fn(|request| self.pipeline.handle(request, state)));
        let stream = HookedStream { stream: lingering(stream), hook: state.pending_delivery.clone() };
        if let Err(error) =
            Http1Connection::new(stream, input, accepted_at, service, settings, stop).serve().await
        {
            tracing::debug!(%error, "connection failed");
        }
    }

    /// Completes the TLS handshake if the port requires one. Returns `None` if it fails or is shed.
    async fn handshake(&self, stream: TcpStream, from: SocketAddr) -> Option<(ClientIo, ConnectedClient)> {
        if self.tls.is_some() {
            let Ok(is_tls) = timeout(HANDSHAKE_TIMEOUT, protocol_mismatch::starts_with_tls(&stream)).await
            else {
                tracing::debug!("timed out waiting for TLS client hello");
                return None;
            };
            if !is_tls {
                protocol_mismatch::reject_plaintext(stream, from).await;
                return None;
            }
        }
        let stream = ClientStream::new(stream);
        let heartbeats = self.state.leases.prober.as_ref().map(|_| Arc::default());
        let client = ConnectedClient { from, connection: stream.connection(), certificate: None, heartbeats };
        let Some(tls) = &self.tls else {
            return Some((with_write_timeout(stream), client));
        };
        // The first step does the expensive part. Later ones wait for the client, so they must not hold the slot.
        drop(self.state.load_shedder.admit(Work::Handshake).await?);
        if client.connection.is_disconnected() {
            return None;
        }
        let configs = tls.current();
        match timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(configs.server.clone()).accept(stream)).await {
            Ok(Ok(stream)) => {
                let chain = stream.get_ref().1.peer_certificates();
                if let Some(client_ca) = &configs.client_ca
                    && let Some([leaf, ..]) = chain
                {
                    client_ca.warn_if_ca(leaf, from);
                }
                let certificate = chain.map(|chain| Arc::new(ClientCertificate::new(chain.to_vec())));
                return Some((with_write_timeout(stream), ConnectedClient { certificate, ..client }));
            }
            Ok(Err(error)) if log_if_certificate_rejected(RemoteSide::Client, &error) => {}
            Ok(Err(error)) if log_if_client_certificate_unusable(&error, from) => {}
            Ok(Err(error)) => {
                tracing::debug!(
                    %error,
                    "TLS handshake failed"
                )
            }
            Err(_) => {
                tracing::debug!("TLS handshake timed out")
            }
        }
        None
    }
}

/// Reports the end of a connection to the prober.
struct CloseReporter<'s> {
    state: &'s AppState,
    heartbeats: Arc<ConnectionHeartbeats>,
}

impl Drop for CloseReporter<'_> {
    fn drop(&mut self) {
        if let Some(prober) = self.state.leases.prober.as_ref()
            && !self.state.serving.is_stopping()
        {
            prober.record_close(&self.heartbeats);
        }
    }
}
