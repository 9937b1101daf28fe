//! Test backends that respond to every call with their name, over gRPC on one port and HTTP/1 on another.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, Request, Response};
use bytes::Bytes;
use futures_util::stream;
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rs_registry_support::tls::crypto_provider;
use rs_registry_testkit::test_ca::IssuedCert;
use rs_registry_testkit::{self, Document, free_addr};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, SupportedProtocolVersion};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use super::status;

const APP: &str = "ORDERS";
/// Latency of the `Slow` method.
const SLOW_METHOD_DELAY: Duration = Duration::from_secs(2);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("failed to build the runtime"));

pub struct Backend {
    pub name: &'static str,
    http: SocketAddr,
    grpc: SocketAddr,
    document: Document,
}

impl Backend {
    pub fn start(name: &'static str, zone: &str) -> Self {
        let (http, grpc) = (free_addr(), free_addr());
        let listen = |addr| RUNTIME.block_on(TcpListener::bind(addr)).expect("a free port");
        RUNTIME.spawn(serve_http(listen(http), name));
        RUNTIME.spawn(serve_grpc(listen(grpc), name));
        let metadata = json!({"zone": zone, "gRPC_port": grpc.port().to_string()});
        let document = document(APP, name, http).set("metadata", metadata);
        Self { name, http, grpc, document }
    }

    /// Starts and registers a TLS-only instance that presents the given certificate, and accepts only `version`.
    pub fn register_with_tls(
        name: &'static str,
        host_name: &str,
        issued: &IssuedCert,
        version: &'static SupportedProtocolVersion,
        addr: SocketAddr,
    ) {
        let listen = free_addr();
        let listener = RUNTIME.block_on(TcpListener::bind(listen)).expect("a free port");
        RUNTIME.spawn(serve_https(listener, acceptor(issued, version), name));
        let secured = document(APP, name, listen)
            .set("hostName", json!(host_name))
            .set("port", json!({"$": listen.port(), "@enabled": "false"}))
            .set("securePort", json!({"$": listen.port(), "@enabled": "true"}));
        assert_eq!(status(&secured.register(), addr), 204);
    }

    /// Registers an instance with nothing listening on its ports, as if its process had crashed.
    pub fn register_crashed(addr: SocketAddr) -> Document {
        let metadata = json!({"zone": "a", "gRPC_port": free_addr().port().to_string()});
        let crashed = document(APP, "crashed", free_addr()).set("metadata", metadata);
        assert_eq!(status(&crashed.register(), addr), 204);
        crashed
    }

    pub fn document(&self) -> &Document {
        &self.document
    }

    pub fn register(&self, addr: SocketAddr) -> u16 {
        status(&self.document.register(), addr)
    }

    /// Also registers this backend under another application.
    pub fn register_as(&self, app: &str, addr: SocketAddr) -> u16 {
        let metadata = json!({"gRPC_port": self.grpc.port().to_string()});
        status(&document(app, self.name, self.http).set("metadata", metadata).register(), addr)
    }

    pub fn cancel(&self, addr: SocketAddr) -> u16 {
        status(&self.document.cancel(), addr)
    }

    pub fn take_out_of_service(&self, addr: SocketAddr) -> u16 {
        status(
            &rs_registry_testkit::Request::put(&format!(
                "{}/status?value=OUT_OF_SERVICE",
                self.document.path()
            )),
            addr,
        )
    }

    pub fn return_to_service(&self, addr: SocketAddr) -> u16 {
        status(
            &rs_registry_testkit::Request::delete(&format!("{}/status?value=UP", self.document.path())),
            addr,
        )
    }
}

fn document(app: &str, name: &str, http: SocketAddr) -> Document {
    Document::new(app, name)
        .set("ipAddr", json!("127.0.0.1"))
        .set("port", json!({"$": http.port(), "@enabled": "true"}))
        .lease_secs(600)
}

/// An instance of the same application with values that some xDS clients would reject.
pub struct EdgeCaseInstance {
    pub id: &'static str,
    pub address: &'static str,
    /// Index of the backend whose ports to use, or `None` for port 0.
    pub backend_index: Option<usize>,
    pub zone: &'static str,
    pub weight: &'static str,
}

impl EdgeCaseInstance {
    pub fn register(&self, backends: &[Backend], addr: SocketAddr) -> u16 {
        let (http, grpc) = self.backend_index.map_or((0, 0), |backend_index| {
            (backends[backend_index].http.port(), backends[backend_index].grpc.port())
        });
        let metadata = json!({"zone": self.zone, "weight": self.weight, "gRPC_port": grpc.to_string()});
        let document = Document::new(APP, self.id)
            .set("ipAddr", json!(self.address))
            .set("port", json!({"$": http, "@enabled": "true"}))
            .set("metadata", metadata)
            .lease_secs(600);
        status(&document.register(), addr)
    }

    pub fn cancel(&self, addr: SocketAddr) -> u16 {
        status(&Document::new(APP, self.id).cancel(), addr)
    }
}

async fn accept(listener: &TcpListener) -> Option<TcpStream> {
    let (stream, _) = listener.accept().await.ok()?;
    // Without this, delayed ACKs stall a client's first response by 40 ms.
    stream.set_nodelay(true).ok()?;
    Some(stream)
}

async fn serve_http(listener: TcpListener, name: &'static str) {
    while let Some(stream) = accept(&listener).await {
        tokio::spawn(serve_http_connection(stream, name));
    }
}

async fn serve_https(listener: TcpListener, acceptor: TlsAcceptor, name: &'static str) {
    while let Some(stream) = accept(&listener).await {
        let acceptor = acceptor.clone();
        tokio::spawn(async move {
            // Drop connections that fail the TLS handshake.
            if let Ok(stream) = acceptor.accept(stream).await {
                serve_http_connection(stream, name).await;
            }
        });
    }
}

async fn serve_http_connection(stream: impl AsyncRead + AsyncWrite + Unpin, name: &'static str) {
    let service =
        service_fn(move |_| async move { Ok::<_, Infallible>(Response::new(Full::<Bytes>::from(name))) });
    // Fails only if the client disconnected.
    drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
}

fn acceptor(issued: &IssuedCert, version: &'static SupportedProtocolVersion) -> TlsAcceptor {
    let cert = CertificateDer::from_pem_slice(issued.cert.as_bytes()).expect("invalid certificate PEM");
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("invalid private key PEM");
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(&[version])
        .expect("the TLS version should be supported")
        .with_no_client_auth()
        .with_single_cert(vec![cert], key);
    TlsAcceptor::from(Arc::new(config.expect("certificate and key should match")))
}

async fn serve_grpc(listener: TcpListener, name: &'static str) {
    while let Some(stream) = accept(&listener).await {
        let service = service_fn(move |request: Request<Incoming>| async move {
            if request.uri().path().ends_with("/Slow") {
                sleep(SLOW_METHOD_DELAY).await;
            }
            Ok::<_, Infallible>(grpc_response(name))
        });
        let http = http2::Builder::new(TokioExecutor::new());
        tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
    }
}

type Frames = stream::Iter<std::array::IntoIter<Result<Frame<Bytes>, Infallible>, 2>>;

/// Builds a gRPC response whose single message is the raw name.
fn grpc_response(name: &str) -> Response<StreamBody<Frames>> {
    let length = u32::try_from(name.len()).expect("length fits in u32").to_be_bytes();
    let message = [&[0][..], &length, name.as_bytes()].concat();
    let trailers =
        HeaderMap::from_iter([("grpc-status".parse().expect("a name"), HeaderValue::from_static("0"))]);
    let frames = [Ok(Frame::data(message.into())), Ok(Frame::trailers(trailers))];
    let mut response = Response::new(StreamBody::new(stream::iter(frames)));
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    response
}
