//! HTTP connection handling: pipelining, early responses, errors, keep-alive and bodyless responses.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, exchange, retry_on_eintr};

use super::bodies::{chunked, gzip};

/// Well above any expected response time.
const IO_TIMEOUT: Duration = Duration::from_secs(20);
const CLOSING_REQUEST: &[u8] = b"GET /livez HTTP/1.1\r\nHost: n\r\nConnection: close\r\n\r\n";

#[test]
fn response_is_not_delayed_by_partial_pipelined_request() {
    let cluster = Cluster::start(1);
    let mut stream = connect(cluster.addrs()[0]);
    stream.write_all(b"GET /livez HTTP/1.1\r\nHost: n\r\n\r\nGET /liv").expect("send 1.5 requests");
    let mut response = Vec::new();
    while !response.ends_with(b"ok\n") {
        let mut buffer = [0; 256];
        let read = retry_on_eintr(|| stream.read(&mut buffer)).expect("read first response");
        assert!(read > 0, "closed without a full response: {:?}", String::from_utf8_lossy(&response));
        response.extend_from_slice(&buffer[..read]);
    }
    stream.write_all(&CLOSING_REQUEST[8..]).expect("finish second request");
    let mut rest = String::new();
    stream.read_to_string(&mut rest).expect("read second response");
    assert!(rest.starts_with("HTTP/1.1 200"), "{rest}");
}

#[test]
fn malformed_request_heads_get_error_responses() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let many: String = (0..500).map(|number| format!("h{number}: v\r\n")).collect();
    let heads = [
        ("many headers", format!("GET /livez HTTP/1.1\r\n{many}\r\n"), 431),
        ("a long header", format!("GET /livez HTTP/1.1\r\nh: {}\r\n\r\n", "v".repeat(300_000)), 431),
        ("a long path", format!("GET /{} HTTP/1.1\r\n\r\n", "v".repeat(70_000)), 414),
        ("two lengths", two_lengths(), 400),
        ("no HTTP", "HELO example.org\r\n\r\n".to_owned(), 400),
    ];
    for (case, head, status) in heads {
        let response = exchange(addr, head.as_bytes(), "GET", IO_TIMEOUT);
        let response = response.unwrap_or_else(|error| panic!("{case}: {error}"));
        assert_eq!(response.status, status, "{case}");
        assert!(response.body.is_empty(), "{case}: {response:?}");
    }
}

fn two_lengths() -> String {
    "POST /eureka/apps/A HTTP/1.1\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\n{}".to_owned()
}

#[test]
fn client_still_sending_can_read_early_rejection() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let length = 8 << 20;
    let body = vec![b' '; length];
    let head = |framing: &str| {
        format!("POST /eureka/apps/A HTTP/1.1\r\nContent-Type: application/json\r\n{framing}\r\n\r\n")
    };
    let framed = [
        (head(&format!("Content-Length: {length}")), body.clone()),
        (head("Transfer-Encoding: chunked"), chunked(&body, 64 << 10)),
    ];
    for (head, body) in framed {
        let mut stream = connect(addr);
        stream.write_all(head.as_bytes()).expect("send head");
        // The client sends its entire body despite the early response, which a TCP reset would discard.
        stream.write_all(&body).expect("server should drain the body");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("read response without a reset");
        assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    }
}

#[test]
fn a_connection_stays_open_after_errors() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let post = || Request::post("/eureka/apps/ERRORS");
    let cases = [
        (404, Request::get("/eureka/apps/ERRORS")),
        (404, Request::new("HEAD", "/eureka/apps/ERRORS")),
        (400, post().json("{")),
        (415, post().header("Content-Type", "text/plain").body("some text")),
        (406, Request::get("/eureka/apps").header("Accept", "image/png")),
        (405, Request::new("PATCH", "/eureka/apps").body("some text")),
        (405, Request::post("/livez").body("some text")),
        (304, Request::get("/eureka/apps").header("If-None-Match", "*")),
        (304, Request::get("/eureka/apps").header("If-None-Match", "*").header("Accept-Encoding", "gzip")),
        (304, Request::new("HEAD", "/eureka/apps").header("If-None-Match", "*")),
    ];
    for (status, request) in cases {
        let mut stream = connect(addr);
        let bytes = [request.bytes(addr), CLOSING_REQUEST.to_vec()].concat();
        stream.write_all(&bytes).expect("send requests");
        let mut responses = String::new();
        stream.read_to_string(&mut responses).expect("read responses");
        assert!(responses.starts_with(&format!("HTTP/1.1 {status} ")), "{request:?}: {responses}");
        assert!(responses.contains("HTTP/1.1 200 OK\r\n"), "{request:?}: {responses}");
    }
}

#[test]
fn a_304_has_no_body_and_no_wrong_content_length() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for method in ["GET", "HEAD"] {
        let read = |tag: &str| Request::new(method, "/eureka/apps").header("If-None-Match", tag).expect(addr);
        let full = read("\"another\"");
        assert_eq!(full.status, 200, "{method}");
        let tag = full.header("etag").expect("ETag header");
        let response = read(tag);
        assert_eq!((response.status, response.header("etag")), (304, Some(tag)), "{method}");
        assert_eq!(response.header("content-length"), None, "{method}");
    }
}

#[test]
fn a_405_lists_the_allowed_methods() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for (method, path, allowed) in [
        ("POST", "/eureka/apps", "GET"),
        ("DELETE", "/eureka/apps/A", "POST"),
        ("POST", "/eureka/apps/A/i-1", "PUT"),
        ("GET", "/eureka/apps/A/i-1/status", "PUT"),
        ("PUT", "/eureka/peerreplication/batch/", "POST"),
        ("DELETE", "/api/cluster", "GET"),
    ] {
        let response = Request::new(method, path).expect(addr);
        assert_eq!(response.status, 405, "{method} {path}");
        let allow = response.header("allow").unwrap_or_default();
        assert!(allow.split(',').any(|one| one.trim() == allowed), "{method} {path}: {allow}");
        assert!(!allow.split(',').any(|one| one.trim() == method), "{method} {path}: {allow}");
    }
}

#[test]
fn content_encodings_are_case_insensitive_and_x_gzip_is_gzip() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let send = |encoding: &str, body: Vec<u8>| {
        let document = Document::new("ENCODED", encoding);
        let post = Request::post(&document.app_path()).header("Content-Type", "application/json");
        post.header("Content-Encoding", encoding).body(body).expect(addr).status
    };
    let json = |encoding: &str| Document::new("ENCODED", encoding).json().into_bytes();
    for plain in ["identity", "Identity", "UTF-8", "utf8"] {
        assert_eq!(send(plain, json(plain)), 204, "{plain}");
    }
    for compressed in ["gzip", "GZIP", "x-gzip"] {
        assert_eq!(send(compressed, gzip(&json(compressed))), 204, "{compressed}");
    }
    for unknown in ["deflate", "br", "gzip, gzip"] {
        assert_eq!(send(unknown, json(unknown)), 415, "{unknown}");
    }
}

fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).expect("connect");
    stream.set_read_timeout(Some(IO_TIMEOUT)).expect("set read timeout");
    stream.set_write_timeout(Some(IO_TIMEOUT)).expect("set write timeout");
    stream
}
