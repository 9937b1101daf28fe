//! Tests against mock servers that reply with canned bytes.

use std::io::Write;
use std::time::SystemTime;

use flate2::Compression;
use flate2::write::GzEncoder;
use rs_registry_testkit::test_ca::TestCa;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::tls::crypto_provider;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: usize = 1000;

fn client() -> HttpClient {
    HttpClient::new(None, TIMEOUT).expect("create client")
}

/// Starts a server that replies to the first request on each connection with `response`, then closes the
/// connection. The returned channel yields the raw requests.
async fn mock_server(response: Vec<u8>) -> (ServerUrl, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let address = listener.local_addr().expect("local address");
    let (requests, received) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 4096];
            let read = stream.read(&mut request).await.expect("read request");
            let _ = requests.send(String::from_utf8_lossy(&request[..read]).into_owned());
            // The client may close the connection early once it hits its size limit.
            let _ = stream.write_all(&response).await;
        }
    });
    (format!("http://user:pw@{address}/eureka/").parse().expect("valid URL"), received)
}

fn ok(headers: &str, body: &[u8]) -> Vec<u8> {
    let head =
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n", body.len());
    [head.as_bytes(), body].concat()
}

fn gzipped(body: &[u8]) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(body).expect("compress");
    gzip.finish().expect("compress")
}

async fn get(url: &ServerUrl) -> Result<ClientResponse, HttpClientError> {
    let request = ClientRequest::new(Method::GET, url, "/apps/").accept_gzip();
    client().send(request, TIMEOUT, MAX_BYTES).await
}

#[tokio::test]
async fn request_uses_base_path_and_credentials_from_url() {
    let (url, mut requests) = mock_server(ok("x-a: b\r\n", b"{}")).await;
    let request = ClientRequest::new(Method::POST, &url, "/batch/?x=1").body("application/json", "[1]");
    let request = request.header(HeaderName::from_static("x-registry-import"), "true");
    let response = client().send(request, TIMEOUT, MAX_BYTES).await.expect("request failed");
    assert_eq!((response.status, &response.body[..]), (StatusCode::OK, &b"{}"[..]));
    assert_eq!(response.headers.get("x-a").expect("missing header"), "b");
    let request = requests.recv().await.expect("no request received");
    assert!(request.starts_with("POST /eureka/batch/?x=1 HTTP/1.1\r\n"), "{request}");
    for line in [
        "authorization: Basic dXNlcjpwdw==\r\n",
        "content-type: application/json\r\n",
        "x-registry-import: true\r\n",
        "content-length: 3\r\n",
    ] {
        assert!(request.contains(line), "{request}");
    }
    assert!(request.ends_with("\r\n\r\n[1]") && !request.contains("accept-encoding"), "{request}");
}

#[tokio::test]
async fn error_status_is_returned_as_ok() {
    let (url, _requests) =
        mock_server(b"HTTP/1.1 503 No\r\nconnection: close\r\ncontent-length: 0\r\n\r\n".to_vec()).await;
    assert_eq!(get(&url).await.expect("request failed").status, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn status_is_returned_despite_oversized_or_truncated_body() {
    let long = "x".repeat(3 * MAX_BYTES);
    for (status, length, body) in [
        (StatusCode::OK, 2, "ok"),
        (StatusCode::OK, 3 * MAX_BYTES, &*long),
        (StatusCode::BAD_GATEWAY, 3 * MAX_BYTES, &long),
        (StatusCode::BAD_GATEWAY, 100, "truncated"),
    ] {
        let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        let (url, _requests) = mock_server([head.as_bytes(), body.as_bytes()].concat()).await;
        let request = ClientRequest::new(Method::POST, &url, "/").body("application/json", "[]");
        assert_eq!(
            client().status(request, TIMEOUT, MAX_BYTES).await.expect("request failed").status,
            status
        );
    }
}

#[tokio::test]
async fn decompresses_gzip_responses() {
    let (url, mut requests) = mock_server(ok("content-encoding: gzip\r\n", &gzipped(b"hello"))).await;
    assert_eq!(&get(&url).await.expect("request failed").body[..], b"hello");
    assert!(requests.recv().await.expect("no request received").contains("accept-encoding: gzip\r\n"));
    let (url, _requests) = mock_server(ok("content-encoding: gzip\r\n", b"hello")).await;
    let error = get(&url).await.expect_err("body is not gzip");
    assert!(matches!(error, HttpClientError::Gzip { .. }), "{error:?}");
    let (url, _requests) = mock_server(ok("content-encoding: gzip\r\n", b"")).await;
    assert!(get(&url).await.expect("request failed").body.is_empty());
}

#[tokio::test]
async fn size_limit_applies_before_and_after_decompression() {
    let body = vec![b'x'; MAX_BYTES];
    for response in [ok("", &body), ok("content-encoding: gzip\r\n", &gzipped(&body))] {
        let (url, _requests) = mock_server(response).await;
        assert_eq!(get(&url).await.expect("request failed").body.len(), MAX_BYTES);
    }
    let body = vec![b'x'; MAX_BYTES + 1];
    let unbounded = [&b"HTTP/1.1 200 OK\r\n\r\n"[..], &body[..]].concat();
    for response in [ok("", &body), ok("content-encoding: gzip\r\n", &gzipped(&body)), unbounded] {
        let (url, _requests) = mock_server(response).await;
        let error = get(&url).await.expect_err("body exceeds the limit");
        assert!(matches!(error, HttpClientError::TooLarge { max_bytes: MAX_BYTES, .. }), "{error:?}");
    }
}

#[tokio::test]
async fn incomplete_response_is_an_error() {
    for response in ["", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhello"] {
        let (url, _requests) = mock_server(response.as_bytes().to_vec()).await;
        let error = get(&url).await.expect_err(response);
        assert!(matches!(error, HttpClientError::ConnectionClosed { .. }), "{error:?}");
        assert_eq!(
            error.to_string(),
            format!("{} closed the connection before the response was complete; try again", url.authority())
        );
    }
    let closed = TcpListener::bind("127.0.0.1:0").await.expect("bind").local_addr().expect("local address");
    let error = get(&format!("http://u:secret@{closed}").parse().expect("valid URL"))
        .await
        .expect_err("port is closed");
    assert!(matches!(error, HttpClientError::Connect { .. }), "{error:?}");
    assert_eq!(
        error.to_string(),
        format!("cannot reach {closed}; check that it is running and that the URL is correct")
    );
    assert!(format!("{:#}", anyhow::Error::new(error)).contains("correct: Connection refused"));
}

#[tokio::test]
async fn reports_http_https_mismatch() {
    // The TLS alert that a server sends in response to a plaintext request.
    let (url, _requests) = mock_server(vec![21, 3, 3, 0, 2, 2, 10]).await;
    let error = get(&url).await.expect_err("response is not HTTP").to_string();
    assert_eq!(
        error,
        format!(
            "{} did not send an HTTP response; if it speaks HTTPS, use https:// in its URL",
            url.authority()
        )
    );

    let (url, _requests) = mock_server(ok("", b"")).await;
    let dir = tempfile::tempdir().expect("create temp dir");
    let file = dir.path().join("ca.pem");
    std::fs::write(&file, TestCa::new().pem()).expect("write CA file");
    let client = HttpClient::new(Some(&file), TIMEOUT).expect("create client");
    let url: ServerUrl = format!("https://{}", url.authority()).parse().expect("valid URL");
    let error = client
        .send(ClientRequest::new(Method::GET, &url, "/"), TIMEOUT, MAX_BYTES)
        .await
        .expect_err("server has no TLS");
    assert_eq!(
        error.to_string(),
        format!("{} speaks HTTP, not HTTPS; use http:// in its URL", url.authority())
    );
}

#[tokio::test]
async fn distinguishes_expired_certificate_from_name_mismatch() {
    let (authority, dir) = (TestCa::new(), tempfile::tempdir().expect("create temp dir"));
    let ca_file = dir.path().join("ca.pem");
    std::fs::write(&ca_file, authority.pem()).expect("write CA file");
    let yesterday = SystemTime::now() - Duration::from_secs(24 * 3600);
    for (issued, expected) in [
        (authority.issue_until("127.0.0.1", yesterday), "GMT and is no longer accepted: replace it"),
        (authority.issue("elsewhere"), "failed TLS verification; use a host name that it covers"),
    ] {
        let cert = CertificateDer::from_pem_slice(issued.cert.as_bytes()).expect("parse certificate");
        let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("parse key");
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|config| config.with_no_client_auth().with_single_cert(vec![cert], key));
        let tls = TlsAcceptor::from(Arc::new(config.expect("valid TLS config")));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let url = format!("https://{}", listener.local_addr().expect("local address"));
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.expect("accept");
            assert!(tls.accept(stream).await.is_err(), "client should reject the certificate");
        });
        let client = HttpClient::new(Some(&ca_file), TIMEOUT).expect("create client");
        let url = url.parse().expect("valid URL");
        let request = ClientRequest::new(Method::GET, &url, "/");
        let error =
            client.send(request, TIMEOUT, MAX_BYTES).await.expect_err("certificate is invalid").to_string();
        assert!(error.starts_with("the certificate of 127.0.0.1:") && error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn times_out_without_a_response() {
    // The kernel completes the TCP handshake, but the listener never accepts or responds.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let url: ServerUrl =
        format!("http://{}", listener.local_addr().expect("local address")).parse().expect("valid URL");
    let short_timeout = Duration::from_millis(20);
    let error = client()
        .send(ClientRequest::new(Method::GET, &url, "/"), short_timeout, MAX_BYTES)
        .await
        .expect_err("late");
    assert_eq!(error.to_string(), format!("{} did not respond within 0.02 s", url.authority()));
}

#[tokio::test]
async fn ca_file_is_loaded_eagerly() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let file = dir.path().join("ca.pem");
    let error = HttpClient::new(Some(&file), TIMEOUT).expect_err("CA file is missing");
    assert!(error.to_string().starts_with(&format!("cannot read CA file {}", file.display())), "{error}");
    std::fs::write(&file, "nothing").expect("write CA file");
    let error = HttpClient::new(Some(&file), TIMEOUT).expect_err("CA file has no certificates");
    assert!(matches!(error, HttpClientError::InvalidCaFile(_)), "{error:?}");
    std::fs::write(&file, TestCa::new().pem()).expect("write CA file");
    let client = HttpClient::new(Some(&file), TIMEOUT).expect("create client");
    client
        .preload_roots(&["https://registry".parse().expect("valid URL")])
        .expect("system roots are not needed");
}

/// Starts a proxy that accepts one request or tunnel and serves it itself. Returns its URL and the first request.
async fn mock_proxy(tls: Option<TlsAcceptor>) -> (ProxyUrl, tokio::task::JoinHandle<String>) {
    async fn exchange(mut stream: impl AsyncReadExt + AsyncWriteExt + Unpin, response: &[u8]) -> String {
        let mut request = vec![0; 4096];
        let read = stream.read(&mut request).await.expect("read request");
        stream.write_all(response).await.expect("write response");
        stream.flush().await.expect("flush");
        String::from_utf8_lossy(&request[..read]).into_owned()
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let url = format!("http://user:pw@{}", listener.local_addr().expect("local address"));
    let connect = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("accept");
        let Some(tls) = tls else { return exchange(stream, &ok("", b"")).await };
        let connect = exchange(&mut stream, b"HTTP/1.1 200 OK\r\n\r\n").await;
        let request = exchange(tls.accept(stream).await.expect("handshake"), &ok("", b"")).await;
        assert!(request.starts_with("GET /hook ") && !request.contains("dXNlcjpwdw"), "{request}");
        connect
    });
    (url.parse().expect("valid URL"), connect)
}

#[tokio::test]
async fn a_proxy_forwards_http_and_tunnels_https() {
    let (authority, dir) = (TestCa::new(), tempfile::tempdir().expect("create temp dir"));
    let (ca_file, issued) = (dir.path().join("ca.pem"), authority.issue("hooks.invalid"));
    std::fs::write(&ca_file, authority.pem()).expect("write CA file");
    let cert = CertificateDer::from_pem_slice(issued.cert.as_bytes()).expect("parse certificate");
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("parse key");
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|config| config.with_no_client_auth().with_single_cert(vec![cert], key));
    let tls = TlsAcceptor::from(Arc::new(config.expect("valid TLS config")));
    for (url, line) in [
        ("http://hooks.invalid:81", "GET http://hooks.invalid:81/hook "),
        ("https://hooks.invalid", "CONNECT hooks.invalid:443 "),
    ] {
        let url: ServerUrl = url.parse().expect("valid URL");
        let (proxy, connect) = mock_proxy(url.is_https().then(|| tls.clone())).await;
        let client = HttpClient::with_proxy(Some(&ca_file), TIMEOUT, Some(proxy)).expect("create client");
        let response =
            client.status(ClientRequest::new(Method::GET, &url, "/hook"), TIMEOUT, MAX_BYTES).await;
        assert_eq!(response.expect("request failed").status, StatusCode::OK);
        let connect = connect.await.expect("proxy failed");
        assert!(connect.starts_with(line), "{connect}");
        assert!(connect.to_lowercase().contains("proxy-authorization: basic dxnlcjpwdw==\r\n"), "{connect}");
    }
}

#[tokio::test]
async fn proxy_failure_names_the_proxy_without_its_credentials() {
    let (proxy, _requests) =
        mock_server(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n".to_vec()).await;
    let proxy_url = format!("http://user:hunter2@{}", proxy.authority()).parse().expect("valid URL");
    let client = HttpClient::with_proxy(None, TIMEOUT, Some(proxy_url)).expect("create client");
    let url = "https://hooks.invalid".parse().expect("valid URL");
    let error = client
        .status(ClientRequest::new(Method::GET, &url, "/"), TIMEOUT, MAX_BYTES)
        .await
        .expect_err("proxy rejects the tunnel");
    let text = format!("{error} {error:?} {client:?}");
    assert!(
        text.starts_with(&format!("cannot reach hooks.invalid through proxy {}", proxy.authority())),
        "{text}"
    );
    assert!(
        text.contains("authorization required") && !text.contains("hunter2") && !text.contains("dXNlc"),
        "{text}"
    );
    for invalid in ["proxy:3128", "https://proxy", "socks5://proxy", "http://proxy/path"] {
        assert_eq!(invalid.parse::<ProxyUrl>(), Err(ProxyUrlError), "{invalid}");
    }
}
