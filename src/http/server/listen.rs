//! Accepts plaintext or TLS connections up to a limit, and bounds the size and read time of request heads.
//! The last connection slots have keep-alive disabled, so that idle connections cannot lock out new clients.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use rs_registry_support::logging::LogThrottle;
use rs_registry_support::metrics::{GaugeGuard, Metrics};
use rs_registry_support::tls::{ClientTls, FirstBytes, RemoteSide, log_if_certificate_refused};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::TlsAcceptor;

use crate::config::{BasePath, Config};
use crate::http::answer::HeldFor;
use crate::http::middleware::access_control::AccessControl;
use crate::http::middleware::cors::Cors;
use crate::http::middleware::counted::Counted;
use crate::http::middleware::pace::Paced;
use crate::http::middleware::plain_path::PlainPaths;
use crate::http::middleware::wrong_url;
use crate::http::request::OnLastPlace;
use crate::http::routing::Target;
use crate::http::server::client_stream::{Client, ClientStream};
use crate::http::server::delivery::{Flushed, TrackedBody, Unflushed};
use crate::http::server::http2::Http2Port;
use crate::http::server::linger::Lingering;
use crate::http::server::other_protocol;
use crate::http::server::preface::MaybeHttp1;
use crate::http::service::HttpService;
use crate::http::watch::hold::LastSent;
use crate::http::watch::reading::{self, ReaderIdentity};

/// Limit for the request line and headers combined.
const MAX_HEAD_BYTES: usize = 64 * 1024;
/// A client that does not read its response for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Backoff after an `accept` error, which usually means that file descriptors are exhausted.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// One in N connection slots has keep-alive disabled.
const BRIEF_SHARE: usize = 8;
/// Header read timeout for single-request connections.
const BRIEF_HEAD_TIMEOUT: Duration = Duration::from_millis(500);
/// Minimum interval between warnings about the connection limit or `accept` errors.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// State shared by all connections.
struct Port {
    http: http1::Builder,
    /// For single-request connections.
    brief_http: http1::Builder,
    http2: Arc<Http2Port>,
    tls: Option<ClientTls>,
    cors: Cors,
    access_control: Arc<AccessControl>,
    base_path: BasePath,
    /// The advertised URL of the Eureka API.
    api_url: String,
    service: HttpService,
    metrics: Arc<Metrics>,
}

/// TLS and access control for the client port.
pub struct Guard {
    pub tls: Option<ClientTls>,
    pub access_control: AccessControl,
}

/// Serves until `stop` resolves, then waits for in-flight requests.
pub async fn serve(
    service: HttpService,
    listener: TcpListener,
    config: &Config,
    guard: Guard,
    metrics: Arc<Metrics>,
    stop: impl Future<Output = ()>,
) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(config.request_header_timeout_ms))
        .max_buf_size(MAX_HEAD_BYTES);
    let mut brief_http = http.clone();
    let header_timeout = Duration::from_millis(config.request_header_timeout_ms);
    brief_http.keep_alive(false).header_read_timeout(header_timeout.min(BRIEF_HEAD_TIMEOUT));
    let Guard { tls, access_control } = guard;
    let access_control = Arc::new(access_control);
    let port = Arc::new(Port {
        http,
        brief_http,
        http2: Arc::new(Http2Port::new(service.xds().clone(), access_control.clone())),
        tls,
        cors: Cors::new(config.cors_origins.clone()),
        access_control,
        base_path: config.http_base_path.clone(),
        api_url: wrong_url::right_url(config),
        service,
        metrics,
    });
    let mut entrance = Entrance::new(listener, config.max_connections);
    let graceful = GracefulShutdown::new();
    tokio::pin!(stop);
    loop {
        let accepted = tokio::select! {
            () = &mut stop => break,
            accepted = entrance.accept() => accepted,
        };
        let (port, watcher) = (port.clone(), graceful.watcher());
        tokio::spawn(async move {
            let Accepted { stream, from, is_brief, _place } = accepted;
            port.connection(stream, from, is_brief, watcher).await;
        });
    }
    drop(entrance);
    graceful.shutdown().await;
}

impl Port {
    async fn connection(
        self: &Arc<Self>,
        stream: TcpStream,
        from: SocketAddr,
        is_brief: bool,
        watcher: Watcher,
    ) {
        let Some(tls) = &self.tls else {
            let stream = ClientStream::new(stream);
            let client = Client { from, connection: stream.connection() };
            let stream = FirstBytes::new(stream, move |first| {
                other_protocol::log_if_tls(first, from);
                Ok(())
            });
            return self.any_version(is_brief, stream, client, watcher).await;
        };
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, other_protocol::begins_with_tls(&stream)).await {
            Ok(true) => {}
            Ok(false) => return other_protocol::refuse(stream, from).await,
            Err(_) => {
                return tracing::debug!(target: "rs_registry::http::connection::listen", "timed out waiting for TLS client hello");
            }
        }
        let stream = ClientStream::new(stream);
        let client = Client { from, connection: stream.connection() };
        let handshake = TlsAcceptor::from(tls.current()).accept(stream);
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => self.any_version(is_brief, stream, client, watcher).await,
            Ok(Err(error)) if log_if_certificate_refused(RemoteSide::Client, &error) => {}
            Ok(Err(error)) => {
                tracing::debug!(target: "rs_registry::http::connection::listen", %error, "TLS handshake failed")
            }
            Err(_) => {
                tracing::debug!(target: "rs_registry::http::connection::listen", "TLS handshake timed out")
            }
        }
    }

    /// Serves HTTP/1 or HTTP/2, depending on the client's first bytes.
    async fn any_version<S>(self: &Arc<Self>, is_brief: bool, stream: S, client: Client, watcher: Watcher)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (stream, http2) = MaybeHttp1::new(stream);
        let from = client.from;
        self.requests(is_brief, stream, client, watcher).await;
        // If the connection closes before the HTTP/2 handshake, the client tries its next address.
        if let Some(stream) = http2.take().filter(|_| !is_brief && self.service.serves_streams()) {
            let _open = GaugeGuard::new(&self.metrics.http.connections);
            // Boxed to keep the connection future small; few connections use HTTP/2.
            Box::pin(self.http2.serve(stream, from, WRITE_TIMEOUT)).await;
        }
    }

    async fn requests<S>(self: &Arc<Self>, is_brief: bool, stream: S, client: Client, watcher: Watcher)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        // Long polls are not allowed in single-request slots.
        let last_sent = (!is_brief).then(LastSent::default);
        let unflushed = Unflushed::default();
        let answer = |target: Target, request| {
            let (port, unflushed) = (self.clone(), unflushed.clone());
            let (last_sent, client) = (last_sent.clone(), client.clone());
            async move {
                let mut request: Request<Incoming> = request;
                if is_brief && target.follows() {
                    request.extensions_mut().insert(OnLastPlace);
                }
                port.answer(target, request, client, last_sent, unflushed).await
            }
        };
        let service = Counted::new(answer, self.metrics.clone());
        let service = Paced::new(PlainPaths::new(service, self.base_path.clone()));
        let _open = GaugeGuard::new(&self.metrics.http.connections);
        let mut stream = TimeoutStream::new(Flushed::new(Lingering::new(stream), unflushed.clone()));
        stream.set_write_timeout(Some(WRITE_TIMEOUT));
        let http = if is_brief { &self.brief_http } else { &self.http };
        let connection = http.serve_connection(TokioIo::new(Box::pin(stream)), service);
        if let Err(error) = watcher.watch(connection).await {
            tracing::debug!(target: "rs_registry::http::connection::listen", %error, "connection failed");
        }
    }

    /// `last_sent` is the last version sent on this connection. `None` disables long polling.
    async fn answer(
        &self,
        target: Target,
        mut request: Request<Incoming>,
        client: Client,
        last_sent: Option<LastSent>,
        unflushed: Unflushed,
    ) -> Result<Response<TrackedBody>, Infallible> {
        if let Some(answer) = self.cors.preflight(&request) {
            return Ok(answer.map(TrackedBody::from));
        }
        let reader = self.cors.reader(request.headers());
        let mut reading = None;
        let rights = self.service.write_rights();
        let answer = match self.access_control.admit(&target, &mut request, &client, rights).await {
            Ok(mut permit) => {
                let from = client.from;
                wrong_url::log_if_wrong(&target, request.uri().path(), from, &self.api_url);
                reading = reading::begin(self.service.readers(), &target, &request, from.ip());
                if target.follows() {
                    // Streams and long polls do not count as in flight.
                    drop(permit.take());
                    if let Some(identity) = ReaderIdentity::of(&request, from.ip()) {
                        request.extensions_mut().insert(identity);
                    }
                }
                let hold = last_sent
                    .as_ref()
                    .and_then(|it| self.service.hold(&target, &request, it, reading.as_ref()));
                let held = match hold {
                    None => Duration::ZERO,
                    Some(hold) => {
                        // Release the in-flight permit while the long poll waits.
                        drop(permit.take());
                        let held = hold.await;
                        permit = self.access_control.readmit().await;
                        held
                    }
                };
                let mut answer = self.service.answer_at(target, request).await;
                drop(permit);
                if let Some(last_sent) = last_sent.filter(|_| target.options.hold.is_some()) {
                    last_sent.note(&target, answer.headers());
                }
                if !held.is_zero() {
                    answer.extensions_mut().insert(HeldFor(held));
                }
                answer
            }
            Err(refusal) => refusal,
        };
        let answer = self.cors.readable(answer, reader);
        Ok(unflushed.track(answer, reading, target.reads_all(), self.service.cluster_mark()))
    }
}

/// A client connection and the permit for its slot.
struct Accepted {
    stream: TcpStream,
    from: SocketAddr,
    /// Whether keep-alive is disabled.
    is_brief: bool,
    _place: OwnedSemaphorePermit,
}

/// A listener that limits the number of open connections.
struct Entrance {
    listener: TcpListener,
    places: Arc<Semaphore>,
    max_connections: usize,
    full: LogThrottle,
    failing: LogThrottle,
}

impl Entrance {
    fn new(listener: TcpListener, max_connections: usize) -> Self {
        let places = Arc::new(Semaphore::new(max_connections));
        Self {
            listener,
            places,
            max_connections,
            full: LogThrottle::new(LOG_INTERVAL),
            failing: LogThrottle::new(LOG_INTERVAL),
        }
    }

    /// Waits for a free slot, then accepts a connection. Until then, clients queue in the kernel's backlog.
    async fn accept(&mut self) -> Accepted {
        loop {
            // Unreachable: the semaphore is never closed.
            let Ok(place) = self.places.clone().acquire_owned().await else {
                std::future::pending::<()>().await;
                continue;
            };
            match self.listener.accept().await {
                Ok((stream, from)) => {
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(target: "rs_registry::http::connection::listen", %error, "cannot set TCP_NODELAY");
                    }
                    let is_brief = self.is_brief();
                    return Accepted { stream, from, is_brief, _place: place };
                }
                Err(error) => {
                    if let Some(suppressed) = self.failing.due() {
                        tracing::warn!(target: "rs_registry::http::connection::listen", %error, untold = suppressed, "failed to accept connection; retrying");
                    }
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    /// Whether the permit just acquired is one of the single-request slots.
    fn is_brief(&mut self) -> bool {
        let is_brief = self.places.available_permits() < self.max_connections / BRIEF_SHARE;
        if is_brief && self.full.due().is_some() {
            tracing::warn!(
                target: "rs_registry::http::connection::listen", max_connections = self.max_connections,
                "connection limit almost reached; disabling keep-alive for new connections. Raise \
                 --max-connections and the open file limit, or add nodes"
            );
        }
        is_brief
    }
}
