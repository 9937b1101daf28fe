//! Incoming and outgoing connections between peers, in plaintext or with TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use futures_util::FutureExt;
use futures_util::{Stream, stream};
use hyper_util::rt::TokioIo;
use rs_registry_support::logging::LogThrottle;
use rs_registry_support::tls::{
    PeerTls, RemoteSide, describe_certificate_error, is_plaintext_peer, is_tls, log_if_certificate_rejected,
    sniff, tls_error,
};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use tonic::transport::{Channel, Endpoint, Error};
use tower::{Service, service_fn};

use crate::peers::{HandshakeError, PeerConnector, Resolver};

/// Connects to peers without TLS, and reports a helpful error if a peer expects TLS.
#[derive(Debug)]
pub(crate) struct PlainPeerConnector(pub Resolver);

#[tonic::async_trait]
impl PeerConnector for PlainPeerConnector {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        let resolver = self.0.clone();
        endpoint.connect_with_connector(service_fn(move |peer| dial_plain(resolver.clone(), peer))).await
    }
}

async fn dial_plain(
    resolver: Resolver,
    peer: Uri,
) -> io::Result<TokioIo<impl AsyncRead + AsyncWrite + Unpin + Send>> {
    let stream = resolver.connector().call(peer).await.map_err(io::Error::other)?;
    Ok(TokioIo::new(sniff(stream.into_inner(), |first| {
        if !is_tls(first) {
            return Ok(());
        }
        Err(io::Error::other(
            "the peer uses TLS but this node does not; set peer_tls_cert_file, peer_tls_key_file and \
             peer_tls_ca_file on this node",
        ))
    })))
}

/// Longer than a peer's connect timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum concurrent handshakes. Excess connections are closed rather than queued, since the peer would time
/// out while waiting.
const MAX_CONCURRENT_HANDSHAKES: usize = 64;
/// Delay after an `accept` error, which usually means that file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Minimum interval between log messages about rejected connections.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between log messages about `accept` errors.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);

const ENABLE_TLS_HINT: &str = "set peer_tls_cert_file, peer_tls_key_file and peer_tls_ca_file on that node";

/// Connects to peers over TLS, verifying their certificate against the configured CA and their host name.
#[derive(Debug)]
pub(crate) struct TlsPeerConnector {
    pub tls: PeerTls,
    pub resolver: Resolver,
}

#[tonic::async_trait]
impl PeerConnector for TlsPeerConnector {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        let (tls, resolver) = (self.tls.clone(), self.resolver.clone());
        let dialer = service_fn(move |peer| dial_tls(tls.clone(), resolver.clone(), peer));
        endpoint.connect_with_connector(dialer).await
    }
}

async fn dial_tls(
    tls: PeerTls,
    resolver: Resolver,
    peer: Uri,
) -> io::Result<TokioIo<client::TlsStream<TcpStream>>> {
    let name = server_name(&peer)?;
    let stream = resolver.connector().call(peer).await.map_err(io::Error::other)?;
    let connector = TlsConnector::from(tls.current().client.clone());
    let connected = connector.connect(name, stream.into_inner()).await;
    connected.map(TokioIo::new).map_err(|error| {
        log_if_certificate_rejected(RemoteSide::Node, &error);
        let reason = match describe_certificate_error(&error) {
            Some(problem) => format!("its certificate {problem}: {error}"),
            None if is_plaintext_peer(&error) => {
                format!("this node uses TLS but the peer does not; {ENABLE_TLS_HINT}")
            }
            None => error.to_string(),
        };
        io::Error::other(HandshakeError(reason))
    })
}

fn server_name(peer: &Uri) -> io::Result<ServerName<'static>> {
    let host = peer.host().ok_or_else(|| io::Error::other(format!("peer address {peer} has no host")))?;
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)
}

/// Succeeds if this node, with `config`, and the peer accept each other's certificates. Sends no request.
pub(crate) async fn probe_handshake(
    config: &ClientConfig,
    resolver: &Resolver,
    addr: &str,
) -> io::Result<()> {
    let peer: Uri = format!("http://{addr}").parse().map_err(io::Error::other)?;
    let name = server_name(&peer)?;
    let mut config = config.clone();
    // A resumed session verifies no certificate.
    config.resumption = Resumption::disabled();
    let probe = async {
        let stream = resolver.connector().call(peer).await.map_err(io::Error::other)?;
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream.into_inner()).await?;
        // In TLS 1.3, the server decides last. It then sends either an alert or its HTTP/2 settings.
        stream.read_u8().await.map(drop)
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, probe).await?
}

type PeerTlsStream = server::TlsStream<TcpStream>;

/// Accepts connections from peers with a certificate from the configured CA, until the stream is dropped.
pub(crate) fn incoming(
    listener: TcpListener,
    tls: PeerTls,
) -> impl Stream<Item = io::Result<PeerTlsStream>> + Send {
    let (accepted, mut peers) = mpsc::channel(1);
    tokio::spawn(accept(listener, tls, accepted).boxed());
    stream::poll_fn(move |cx| peers.poll_recv(cx).map(|peer| peer.map(Ok)))
}

async fn accept(listener: TcpListener, tls: PeerTls, accepted: mpsc::Sender<PeerTlsStream>) {
    let mut handshakes = JoinSet::new();
    let (mut rejections, mut failures) =
        (LogThrottle::new(REJECTION_LOG_INTERVAL), LogThrottle::new(FAILURE_LOG_INTERVAL));
    loop {
        tokio::select! {
            () = accepted.closed() => return,
            Some(result) = handshakes.join_next() => {
                if let Ok((from, Err(reason))) = result {
                    log_rejection(&mut rejections, from, &reason);
                }
            }
            connected = listener.accept() => match connected {
                Ok((_, from)) if handshakes.len() >= MAX_CONCURRENT_HANDSHAKES => {
                    log_rejection(&mut rejections, from, &io::Error::other("too many concurrent handshakes"));
                }
                Ok((stream, from)) => {
                    let acceptor = TlsAcceptor::from(tls.current().server.clone());
                    let accepted = accepted.clone();
                    handshakes.spawn(async move { (from, handshake(acceptor, stream, accepted).await) });
                }
                Err(error) => {
                    if let Some(suppressed) = failures.try_acquire() {
                        tracing::warn!(
                            %error,
                            suppressed,
                            "failed to accept peer connection; retrying"
                        );
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
        }
    }
}

async fn handshake(
    acceptor: TlsAcceptor,
    stream: TcpStream,
    accepted: mpsc::Sender<PeerTlsStream>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let peer = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await??;
    // Sending fails only during shutdown.
    let _ = accepted.send(peer).await;
    Ok(())
}

fn log_rejection(rejections: &mut LogThrottle, from: SocketAddr, reason: &io::Error) {
    if log_if_certificate_rejected(RemoteSide::Node, reason) {
        return;
    }
    let Some(suppressed) = rejections.try_acquire() else {
        return;
    };
    let hint = rejection_hint(reason);
    tracing::warn!(
        %from, %reason, suppressed,
        "rejected connection on the peer port; if it came from a node, {hint}"
    );
}

fn rejection_hint(reason: &io::Error) -> String {
    if is_plaintext_peer(reason) {
        format!("{ENABLE_TLS_HINT}, which connected without TLS")
    } else if let Some(problem) = describe_certificate_error(reason) {
        format!("its certificate {problem}")
    } else if tls_error(reason).is_some() {
        "check its certificate, and peer_tls_ca_file on both nodes".to_owned()
    } else {
        "the handshake did not finish in time; check the CPU load and limits of both nodes, and the network"
            .to_owned()
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_support::metrics::Metrics;
    use rs_registry_support::tls::{CertKeyFiles, PeerTlsFiles, load_peer_tls};
    use rs_registry_support::trace::Traces;
    use rs_registry_testkit::test_ca::TestCa;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn only_tls_errors_are_blamed_on_certificates() {
        let untrusted =
            io::Error::other(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer));
        assert!(rejection_hint(&untrusted).contains("certificate"));
        for kind in [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset, io::ErrorKind::TimedOut] {
            let hint = rejection_hint(&kind.into());
            assert!(hint.contains("CPU") && !hint.contains("certificate"), "{hint}");
        }
    }

    #[tokio::test]
    async fn error_explains_that_the_peer_uses_tls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let send_tls_alert = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(&[21, 3, 3, 0, 2, 2, 10]).await.unwrap();
            stream
        };
        let (dialed, _stream) = tokio::join!(dial_plain(Resolver::system(), peer), send_tls_alert);
        let error = dialed.unwrap().into_inner().read(&mut [0; 9]).await.unwrap_err();
        assert!(error.to_string().contains("the peer uses TLS but this node does not"), "{error}");
    }

    #[tokio::test]
    async fn error_explains_that_the_peer_has_no_tls() {
        let (dir, ca) = (tempfile::tempdir().unwrap(), TestCa::new());
        let issued = ca.issue("127.0.0.1");
        let file = |name: &str, text: &str| {
            let file = dir.path().join(name);
            std::fs::write(&file, text).unwrap();
            file
        };
        let pair = CertKeyFiles { cert_file: file("cert", &issued.cert), key_file: file("key", &issued.key) };
        let files = PeerTlsFiles { pair, ca_file: file("ca", &ca.pem()), client_ca_file: None };
        let metrics = Arc::new(Metrics::with_traces(Traces::default()));
        let (tls, _watcher) = load_peer_tls(files, "127.0.0.1:9761".to_owned(), metrics).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let plaintext_server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            // The SETTINGS frame that starts a plaintext HTTP/2 connection.
            stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
            stream
        };
        let (dialed, _stream) = tokio::join!(dial_tls(tls, Resolver::system(), peer), plaintext_server);
        let error = dialed.expect_err("peer has no TLS").to_string();
        assert!(error.contains("but the peer does not") && error.contains("peer_tls_ca_file"), "{error}");
    }
}
