//! Tests for the harness: its HTTP client, against servers with canned responses, and its port allocation.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Request, Response, exchange, free_addr, retry_on_eintr};

use super::bodies::{chunked, gzip};

/// Has the client parse these bytes as the response to a GET.
fn read(raw_response: Vec<u8>) -> std::io::Result<Response> {
    exchange(canned_server(raw_response), b"GET / HTTP/1.1\r\n\r\n", "GET", Duration::from_secs(5))
}

/// Starts a server that reads one request, responds with these bytes and closes the connection.
fn canned_server(raw_response: Vec<u8>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let addr = listener.local_addr().expect("local address");
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("accept");
        let mut request = [0; 1024];
        assert!(stream.read(&mut request).expect("read request") > 0);
        stream.write_all(&raw_response).expect("write response");
        stream.shutdown(Shutdown::Write).expect("shut down");
    });
    addr
}

#[test]
fn bodies_are_read_according_to_framing() {
    let framed = [
        b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello and more".to_vec(),
        [b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec(), chunked(b"hello", 2)].concat(),
        [b"HTTP/1.1 200 \r\nContent-Encoding: gzip\r\n\r\n".to_vec(), gzip(b"hello")].concat(),
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello".to_vec(),
    ];
    for raw_response in framed {
        let response = read(raw_response).expect("complete response");
        assert_eq!((response.status, response.text().as_str()), (200, "hello"));
    }
    let empty = read(b"HTTP/1.1 204 No Content\r\n\r\nstray".to_vec()).expect("complete response");
    assert!(empty.body.is_empty());
}

#[test]
fn truncated_or_malformed_response_is_an_error() {
    for raw_response in [
        "HTTP/1.1 200 OK\r\nContent-Le",
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhell",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        "SSH-2.0\r\n\r\n",
    ] {
        assert!(read(raw_response.into()).is_err(), "{raw_response:?}");
    }
}

#[test]
fn a_request_is_sent_byte_for_byte() {
    let addr = "127.0.0.1:1".parse().expect("valid address");
    let bytes = Request::put("/a b/../%2f?x").header("X-Odd", "é").body("12").bytes(addr);
    let text = "PUT /a b/../%2f?x HTTP/1.1\r\nHost: 127.0.0.1:1\r\nX-Odd: é\r\nContent-Length: 2\r\n\r\n12";
    assert_eq!(String::from_utf8(bytes).expect("text"), text);
}

#[test]
fn interrupted_read_is_retried() {
    let mut results = [Err(ErrorKind::Interrupted.into()), Ok(3)].into_iter();
    assert_eq!(retry_on_eintr(|| results.next().expect("unexpected third read")).expect("retry"), 3);
}

/// Harness self-test: an address from `free_addr` must be bindable immediately, or other tests become flaky.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "free_addr binds only on Linux")]
fn address_is_bindable_while_other_threads_spawn_processes() {
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        // Between fork and exec, a child process holds copies of all its parent's sockets.
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                Command::new("true").status().expect("run true");
            }
        });
        let taken = (0..5_000).map(|_| free_addr()).find(|addr| TcpListener::bind(addr).is_err());
        done.store(true, Ordering::Relaxed);
        assert_eq!(taken, None, "address already in use");
    });
}
