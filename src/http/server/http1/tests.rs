use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http_body_util::Full;
use tokio::io::{AsyncReadExt, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::*;
use crate::http::server::client_stream::lingering;

const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const HOLD: Duration = Duration::from_secs(30);
const PIPE_BYTES: usize = 1024;
const LARGE_BODY_BYTES: usize = 20 * PIPE_BYTES;
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// A connection to a server that responds with the request's URI and `x-echo` header, without reading its body.
struct Client {
    stream: DuplexStream,
    stop: watch::Sender<()>,
    server: JoinHandle<hyper::Result<()>>,
    completed: Arc<AtomicUsize>,
}

impl Client {
    fn connect() -> Self {
        let (stream, server) = duplex(PIPE_BYTES);
        let (stop, stopped) = watch::channel(());
        let completed = Arc::new(AtomicUsize::new(0));
        let counter = completed.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let counter = counter.clone();
            async move {
                if request.uri().path().contains("hold-") {
                    sleep(HOLD).await;
                }
                let echo = request.headers().get("x-echo").map_or("", |value| value.to_str().unwrap());
                let padding = if request.uri() == "/large" { LARGE_BODY_BYTES } else { 0 };
                let body = format!("{}[{}{echo}]", "x".repeat(padding), request.uri());
                counter.fetch_add(1, Ordering::Relaxed);
                Ok(Response::new(Full::new(Bytes::from(body))))
            }
        });
        let settings = Http1Settings { keep_alive: true, head_timeout: HEAD_TIMEOUT };
        let input = ReadAhead::default();
        let mut connection =
            Http1Connection::new(lingering(server), input, Instant::now(), service, settings, stopped);
        Self { stream, stop, server: tokio::spawn(async move { connection.serve().await }), completed }
    }

    async fn send(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.unwrap();
    }

    async fn get(&mut self, path: &str) {
        self.send(&format!("GET {path} HTTP/1.1\r\n\r\n")).await;
    }

    /// Reads up to the end of the next response's body.
    async fn response(&mut self) -> String {
        let mut response = String::new();
        while !response.ends_with(']') {
            response.push(self.stream.read_u8().await.unwrap().into());
        }
        response
    }

    /// Reads until the server closes the connection.
    async fn rest(&mut self) -> String {
        let mut rest = String::new();
        self.stream.read_to_string(&mut rest).await.unwrap();
        rest
    }
}

#[tokio::test(start_paused = true)]
async fn request_may_be_split_by_a_pause_at_any_byte() {
    let request = "GET /a HTTP/1.1\r\nx-echo: 1\r\n\r\n";
    let mut client = Client::connect();
    for pause in [Duration::ZERO, SUSPEND_DELAY, LONG_PAUSE] {
        for split in 0..request.len() {
            client.send(&request[..split]).await;
            sleep(pause).await;
            client.send(&request[split..]).await;
            assert!(client.response().await.ends_with("[/a1]"), "{pause:?} at {split}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn idle_connection_closes_after_the_head_timeout() {
    let mut client = Client::connect();
    sleep(HEAD_TIMEOUT / 2).await;
    client.get("/a").await;
    client.response().await;
    let start = Instant::now();
    assert_eq!(client.rest().await, "");
    assert_eq!(start.elapsed(), HEAD_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn slow_head_does_not_extend_the_timeout() {
    for pause in [SUSPEND_DELAY / 2, LONG_PAUSE] {
        let (mut client, start) = (Client::connect(), Instant::now());
        while start.elapsed() < 2 * HEAD_TIMEOUT && client.stream.write_all(b"G").await.is_ok() {
            sleep(pause).await;
        }
        assert!((HEAD_TIMEOUT..=HEAD_TIMEOUT + pause).contains(&start.elapsed()), "{:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn head_limit_applies_across_suspensions() {
    let mut client = Client::connect();
    client.send("GET /a HTTP/1.1\r\nx-echo: ").await;
    for _ in 0..2 {
        sleep(LONG_PAUSE).await;
        client.send(&"x".repeat(MAX_HEAD_BYTES / 2)).await;
    }
    assert!(client.rest().await.starts_with("HTTP/1.1 431 "));
}

#[tokio::test(start_paused = true)]
async fn malformed_request_is_rejected_with_a_lingering_close() {
    let mut client = Client::connect();
    // After this pause, the connection is suspended as soon as it waits for a head.
    sleep(LONG_PAUSE).await;
    client.send("not http\r\n\r\n").await;
    for _ in 0..10 {
        sleep(SUSPEND_DELAY).await;
        client.send("more").await;
    }
    assert_eq!(client.rest().await.matches("HTTP/1.1 400 ").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn response_to_a_slow_reader_is_not_truncated() {
    // hyper drains this body after the response is buffered, and then waits for a head while it is writing.
    let unread_body = "POST /large HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n";
    let requests = ["GET /large HTTP/1.1\r\n\r\n", unread_body];
    let mut client = Client::connect();
    for request in requests.iter().chain(&requests) {
        client.send(request).await;
        sleep(LONG_PAUSE).await;
        assert!(client.response().await.len() > LARGE_BODY_BYTES);
    }
}

#[tokio::test(start_paused = true)]
async fn long_poll_outlasts_the_head_timeout_and_keeps_the_connection() {
    let mut client = Client::connect();
    for _ in 0..2 {
        let start = Instant::now();
        client.send("GET /hold-1?q HTTP/1.1\r\nx-echo: 1\r\n\r\n").await;
        assert!(client.response().await.ends_with("[/hold-1?q1]"));
        assert_eq!(start.elapsed(), HOLD);
    }
    assert_eq!(client.completed.load(Ordering::Relaxed), 2, "placeholders must not reach the service");
}

#[tokio::test(start_paused = true)]
async fn long_poll_has_the_same_framing_as_other_requests() {
    for head in
        ["HTTP/1.0", "HTTP/1.0\r\nconnection: keep-alive", "HTTP/1.1\r\nConnection: Close", "HTTP/1.1"]
    {
        let mut outcomes = Vec::new();
        for path in ["/hold-1", "/direct"] {
            let mut client = Client::connect();
            client.send(&format!("GET {path} {head}\r\n\r\n")).await;
            let response = client.response().await.replace(path, "");
            let lines: Vec<_> = response.lines().filter(|line| !line.starts_with("date:")).collect();
            outcomes.push((lines.join("\n"), timeout(LONG_PAUSE, client.rest()).await.is_ok()));
        }
        assert_eq!(outcomes[0], outcomes[1], "{head}");
    }
}

#[tokio::test(start_paused = true)]
async fn pipelined_requests_around_long_polls_keep_their_order() {
    let paths = ["/large", "/hold-1", "/hold-2", "/a"];
    for pause in [Duration::ZERO, LONG_PAUSE] {
        let mut client = Client::connect();
        for path in paths {
            client.get(path).await;
            sleep(pause).await;
        }
        for path in paths {
            assert!(client.response().await.ends_with(&format!("[{path}]")), "{path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn disconnect_cancels_a_long_poll() {
    let mut client = Client::connect();
    client.get("/hold-1").await;
    sleep(LONG_PAUSE).await;
    drop(client.stream);
    client.server.await.unwrap().unwrap();
    assert_eq!(client.completed.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn shutdown_closes_idle_connections() {
    for idle in [Duration::ZERO, LONG_PAUSE] {
        let mut client = Client::connect();
        client.get("/a").await;
        client.response().await;
        sleep(idle).await;
        let start = Instant::now();
        client.stop.send_replace(());
        assert_eq!(client.rest().await, "");
        assert_eq!(start.elapsed(), Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_requests_in_flight() {
    for (path, is_simultaneous) in
        [("/hold-1", false), ("/hold-1", true), ("/large", false), ("/large", true)]
    {
        let mut client = Client::connect();
        client.get(path).await;
        if !is_simultaneous {
            sleep(LONG_PAUSE).await;
        }
        client.stop.send_replace(());
        assert!(timeout(LONG_PAUSE, client.stop.closed()).await.is_err());
        assert!(client.response().await.ends_with(&format!("[{path}]")));
        assert_eq!(timeout(LONG_PAUSE, client.rest()).await.as_deref(), Ok(""));
        client.stop.closed().await;
    }
}
