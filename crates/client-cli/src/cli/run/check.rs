//! TCP and HTTP health checks for the service. Checks only connect to loopback addresses and to `--host`.

use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use hyper::http::uri::PathAndQuery;
use hyper::{Method, header};
use rs_registry_support::http_client::{
    ClientRequest, HttpClient, HttpClientError, ServerUrl, ServerUrlError,
};
use tokio::time::timeout;

use super::host::ServiceHost;
use super::listener::{CommandPorts, LOOPBACK, connect};
use crate::cli::one_line;

const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// A health check URL such as `http://127.0.0.1:8000/health`, or a bare path on the command's port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckUrl {
    /// `None` for the command's own port.
    server: Option<ServerUrl>,
    path: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CheckUrlError {
    #[error("is neither a path such as /health nor a URL such as http://127.0.0.1:8000/health")]
    Malformed,
    #[error(
        "is on another machine; use 127.0.0.1, [::1] or localhost, or just a path, which also works with --host"
    )]
    NotLoopback,
    #[error(transparent)]
    Server(#[from] ServerUrlError),
}

impl FromStr for CheckUrl {
    type Err = CheckUrlError;

    fn from_str(text: &str) -> Result<Self, CheckUrlError> {
        let host = text.find("://").map_or(0, |scheme| scheme + 3);
        let (server, path) = text.split_at(text[host..].find('/').map_or(text.len(), |path| host + path));
        let path = if path.is_empty() { "/" } else { path };
        let path: PathAndQuery = path.parse().map_err(|_| CheckUrlError::Malformed)?;
        let server = match server {
            "" if text.is_empty() => return Err(CheckUrlError::Malformed),
            "" => None,
            server => Some(require_loopback(server.parse()?)?),
        };
        Ok(Self { server, path: path.to_string() })
    }
}

fn require_loopback(server: ServerUrl) -> Result<ServerUrl, CheckUrlError> {
    let authority = server.authority();
    let addr = authority.parse().map(|addr: SocketAddr| addr.ip());
    let ip = addr.or_else(|_| authority.trim_matches(['[', ']']).parse());
    let is_loopback = match ip {
        Ok(ip) => ip.is_loopback(),
        Err(_) => authority.split(':').next().is_some_and(|host| host.eq_ignore_ascii_case("localhost")),
    };
    if is_loopback { Ok(server) } else { Err(CheckUrlError::NotLoopback) }
}

#[derive(Debug, Clone)]
pub(crate) enum HealthCheck {
    /// Passes if the port accepts connections.
    Port(u16),
    Http(HttpCheck),
    /// Passes if the port accepts connections on `host`, and any HTTP check passes too.
    Remote {
        host: ServiceHost,
        port: u16,
        http: Option<HttpCheck>,
    },
}

/// Passes if the first reachable server returns 2xx for `path`.
#[derive(Debug, Clone)]
pub(crate) struct HttpCheck {
    client: Box<HttpClient>,
    servers: Vec<ServerUrl>,
    path: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CheckOutcome {
    Passed,
    Failed(String),
    /// The check passed, but a different process owns the port.
    ForeignListener(String),
}

fn loopback_addrs(port: u16) -> [String; 2] {
    LOOPBACK.map(|ip| SocketAddr::new(ip, port).to_string())
}

impl HttpCheck {
    /// A bare path is requested from `service_addrs`.
    fn new(url: CheckUrl, service_addrs: &[String], is_secure: bool) -> anyhow::Result<Self> {
        let CheckUrl { server, path } = url;
        let scheme = if is_secure { "https" } else { "http" };
        let servers = match server {
            None => service_addrs
                .iter()
                .map(|addr| format!("{scheme}://{addr}").parse())
                .collect::<Result<_, _>>()?,
            // Do not resolve `localhost`: the name could map to another machine.
            Some(url) if url.authority().starts_with(|first: char| first.is_ascii_alphabetic()) => {
                loopback_addrs(url.host_and_port().1)
                    .iter()
                    .map(|addr| url.clone().with_authority(addr))
                    .collect()
            }
            Some(url) => vec![url],
        };
        let client = Box::new(HttpClient::without_verification(CHECK_TIMEOUT)?);
        Ok(Self { client, servers, path })
    }

    async fn probe(&self) -> Result<(), String> {
        let mut last = Ok(());
        for server in &self.servers {
            last = probe(&self.client, server, &self.path).await;
            if !matches!(last, Err(CheckError::Request(HttpClientError::Connect { .. }))) {
                break;
            }
        }
        last.map_err(|error| one_line(&error.into()))
    }
}

impl HealthCheck {
    /// Creates an HTTP check for `url`, or a TCP check if there is none.
    pub(crate) fn new(url: Option<CheckUrl>, port: u16, is_secure: bool) -> anyhow::Result<Self> {
        let Some(url) = url else { return Ok(HealthCheck::Port(port)) };
        HttpCheck::new(url, &loopback_addrs(port), is_secure).map(HealthCheck::Http)
    }

    /// Like [`HealthCheck::new`], for a service on another machine.
    pub(crate) fn remote(
        host: ServiceHost,
        url: Option<CheckUrl>,
        port: u16,
        is_secure: bool,
    ) -> anyhow::Result<Self> {
        let http = url.map(|url| HttpCheck::new(url, &[host.authority(port)], is_secure)).transpose()?;
        Ok(HealthCheck::Remote { host, port, http })
    }

    /// The port that the check connects to.
    pub(crate) fn port(&self) -> u16 {
        match self {
            HealthCheck::Port(port) | HealthCheck::Remote { port, .. } => *port,
            HealthCheck::Http(http) => http.servers.first().map_or(0, |url| url.host_and_port().1),
        }
    }

    /// Runs the check. With `ports`, also verifies that the listener belongs to the command.
    pub(crate) async fn run(&self, ports: Option<&CommandPorts>) -> CheckOutcome {
        let result = timeout(CHECK_TIMEOUT, self.probe()).await;
        match (result.unwrap_or_else(|_| Err(format!("no response within {CHECK_TIMEOUT:?}"))), ports) {
            (Ok(()), Some(ports)) => ports
                .verify_owner()
                .await
                .map_or_else(CheckOutcome::ForeignListener, |()| CheckOutcome::Passed),
            (Ok(()), None) => CheckOutcome::Passed,
            (Err(reason), _) => CheckOutcome::Failed(reason),
        }
    }

    async fn probe(&self) -> Result<(), String> {
        match self {
            HealthCheck::Port(port) => connect(*port).await,
            HealthCheck::Http(http) => http.probe().await,
            HealthCheck::Remote { host, port, http } => {
                host.connect(*port, CHECK_TIMEOUT).await.map_err(|error| one_line(&error))?;
                match http {
                    Some(http) => http.probe().await,
                    None => Ok(()),
                }
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Request(HttpClientError),
    #[error("{0}")]
    Status(String),
}

/// Reads only the response head, since only the status matters.
async fn probe(client: &HttpClient, server: &ServerUrl, path: &str) -> Result<(), CheckError> {
    let request = ClientRequest::new(Method::GET, server, path).header(header::CONNECTION, "close");
    let status = client.start(request).await.map_err(CheckError::Request)?.status();
    if status.is_success() {
        Ok(())
    } else {
        Err(CheckError::Status(format!("{server}{path} returned {status}")))
    }
}

/// The status to register the command with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandStatus {
    Up,
    Down,
}

impl CommandStatus {
    /// The Eureka status name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            CommandStatus::Up => "UP",
            CommandStatus::Down => "DOWN",
        }
    }
}

/// Consecutive failures that mark the command as down. A single failure may be just a GC pause.
const FAILURE_THRESHOLD: u32 = 2;
/// Consecutive passes that mark it as up again.
const SUCCESS_THRESHOLD: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct HealthTracker {
    status: Option<CommandStatus>,
    /// Consecutive results that contradict the current status.
    streak: u32,
}

impl HealthTracker {
    /// `None` until the first check has passed.
    pub(crate) fn status(&self) -> Option<CommandStatus> {
        self.status
    }

    /// Records a result and returns whether the status changed.
    pub(crate) fn record(&mut self, passed: bool) -> bool {
        let (next, needed) = match self.status {
            None if passed => (CommandStatus::Up, 1),
            Some(CommandStatus::Up) if !passed => (CommandStatus::Down, FAILURE_THRESHOLD),
            Some(CommandStatus::Down) if passed => (CommandStatus::Up, SUCCESS_THRESHOLD),
            _ => {
                self.streak = 0;
                return false;
            }
        };
        self.streak += 1;
        if self.streak < needed {
            return false;
        }
        *self = Self { status: Some(next), streak: 0 };
        true
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rs_registry_support::tls::crypto_provider;
    use rs_registry_testkit::test_ca::TestCa;
    use rustls::ServerConfig;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    #[test]
    fn check_url_must_be_a_path_or_a_loopback_url() {
        let parse = |text: &str| text.parse::<CheckUrl>();
        let path_only = parse("/health?full=1").expect("a path");
        assert_eq!((path_only.server, path_only.path.as_str()), (None, "/health?full=1"));
        for (text, authority, path) in [
            ("http://127.0.0.1:8000/health", "127.0.0.1:8000", "/health"),
            ("http://[::1]:8000/a/b?c=d", "[::1]:8000", "/a/b?c=d"),
            ("http://localhost:8000", "localhost:8000", "/"),
            ("http://127.0.0.2/x", "127.0.0.2", "/x"),
        ] {
            let url = parse(text).expect(text);
            assert_eq!(url.server.expect(text).authority(), authority);
            assert_eq!(url.path, path);
        }
        for text in ["http://10.0.0.1/", "http://localhost.example.org:80/", "http://0.0.0.0:8000/health"] {
            assert_eq!(parse(text), Err(CheckUrlError::NotLoopback), "{text}");
        }
        assert!(parse("https://127.0.0.1/").is_ok());
        for text in ["", "health", "127.0.0.1:8000/health", "http:///health", "/a b"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[tokio::test]
    async fn tls_command_is_checked_over_https() {
        let issued = TestCa::new().issue("orders.example.org");
        let certificate = CertificateDer::from_pem_slice(issued.cert.as_bytes()).expect("a certificate");
        let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("a key");
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|config| config.with_no_client_auth().with_single_cert(vec![certificate], key));
        let tls = TlsAcceptor::from(Arc::new(config.expect("TLS config")));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = tls.accept(stream).await else { continue };
                let _ = stream.read(&mut [0; 1024]).await;
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
                let _ = stream.shutdown().await;
            }
        });
        for url in ["/health", &format!("https://localhost:{port}/health")] {
            let url = Some(url.parse().expect("a check"));
            assert_eq!(HealthCheck::new(url, port, true).expect("a client").probe().await, Ok(()));
        }
        let plain = HealthCheck::new(Some("/health".parse().expect("a check")), port, false);
        assert!(plain.expect("a client").probe().await.is_err());
    }

    #[tokio::test]
    async fn response_status_determines_the_outcome() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        // Respond with 200 to /good, and 503 otherwise.
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 1024];
                let read = stream.read(&mut request).await.unwrap_or(0);
                let status = if request[..read].starts_with(b"GET /good ") { "200 OK" } else { "503 Busy" };
                let _ = stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await;
            }
        });
        let check = async |url: Option<String>| {
            let url = url.map(|url| url.parse().expect("a check"));
            HealthCheck::new(url, port, false).expect("a client").probe().await
        };
        assert_eq!(check(None).await, Ok(()));
        assert_eq!(check(Some("/good".to_owned())).await, Ok(()));
        assert_eq!(check(Some(format!("http://localhost:{port}/good"))).await, Ok(()));
        let bad = check(Some(format!("http://127.0.0.1:{port}/bad"))).await.expect_err("a 503");
        assert!(bad.ends_with("/bad returned 503 Service Unavailable"), "{bad}");
    }

    /// The status after each of these results: `+` for a pass, `-` for a failure.
    fn statuses(results: &str) -> String {
        let mut health = HealthTracker::default();
        let status = |result| {
            health.record(result == '+');
            match health.status() {
                None => ' ',
                Some(CommandStatus::Up) => 'U',
                Some(CommandStatus::Down) => 'D',
            }
        };
        results.chars().map(status).collect()
    }

    #[test]
    fn first_pass_marks_up_and_later_transitions_need_a_streak() {
        assert_eq!(statuses("--+"), "  U");
        assert_eq!(statuses("+-+-+--"), "UUUUUUD");
        assert_eq!(statuses("+--++-+++"), "UUDDDDDDU");
    }
}
