//! Handles clients that send plain HTTP to an HTTPS port, or vice versa.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_support::logging::LogThrottle;
use rs_registry_support::runtime::lock;
use rs_registry_support::tls::is_tls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::http::server::client_stream::lingering;

/// Minimum interval between warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const HEAD_BYTES: usize = 4096;
const HTTPS_REQUIRED_MESSAGE: &str = "this port requires HTTPS: use https:// in the URL\n";

static HTTPS_WARNING: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));
static HTTP_WARNING: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));

/// Logs a warning if a client starts a TLS handshake on a plaintext port.
pub(crate) fn log_if_tls(first: &[u8], from: SocketAddr) {
    if is_tls(first)
        && let Some(suppressed) = lock(&HTTPS_WARNING).try_acquire()
    {
        tracing::warn!(
            %from, suppressed,
            "client sent HTTPS to an HTTP port: use http:// in its URL, or set tls_cert_file and \
             tls_key_file on this node"
        );
    }
}

/// Whether the client starts with a TLS handshake. Also true for too few bytes, leaving the decision to TLS.
pub(crate) async fn starts_with_tls(stream: &TcpStream) -> bool {
    let mut first = [0; 2];
    match stream.peek(&mut first).await {
        Ok(2) => is_tls(&first),
        _ => true,
    }
}

/// Responds with a plaintext 400, regardless of the request.
pub(crate) async fn reject_plaintext(mut stream: TcpStream, from: SocketAddr) {
    if let Some(suppressed) = lock(&HTTP_WARNING).try_acquire() {
        tracing::warn!(
            %from,
            suppressed,
            "client sent HTTP to an HTTPS port: use https:// in its URL"
        );
    }
    let response = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: \
         close\r\n\r\n{HTTPS_REQUIRED_MESSAGE}",
        HTTPS_REQUIRED_MESSAGE.len()
    );
    let respond = async {
        // Does not block, because `starts_with_tls` has already peeked two bytes. The content is ignored.
        let _length = stream.read(&mut [0; HEAD_BYTES]).await?;
        stream.write_all(response.as_bytes()).await?;
        lingering(stream).shutdown().await
    };
    drop(timeout(RESPONSE_TIMEOUT, respond).await);
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Returns both ends of a connection on which the client has sent `sent`.
    async fn connection(sent: &[u8]) -> (TcpStream, TcpStream, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(sent).await.unwrap();
        let (server, from) = listener.accept().await.unwrap();
        (client, server, from)
    }

    #[tokio::test]
    async fn plaintext_client_gets_plaintext_response() {
        let (mut client, server, from) = connection(b"GET / HTTP/1.1\r\n\r\n").await;
        assert!(!starts_with_tls(&server).await);
        let server_task = tokio::spawn(reject_plaintext(server, from));
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(
            response.starts_with("HTTP/1.1 400 ") && response.ends_with(HTTPS_REQUIRED_MESSAGE),
            "{response}"
        );
        drop(client);
        server_task.await.unwrap();
    }

    #[tokio::test]
    async fn tls_handshakes_are_recognized() {
        let (_client, server, _) = connection(&[22, 3, 1, 2, 0, 1]).await;
        assert!(starts_with_tls(&server).await);
        let (client, server, _) = connection(b"").await;
        drop(client);
        assert!(starts_with_tls(&server).await);
    }
}
