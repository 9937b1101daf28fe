//! An instance of the service under test, which registers, renews its lease and serves requests.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rs_registry_testkit::{Document, Request};
use serde_json::json;

/// Eureka's defaults.
const RENEWAL_SECS: u64 = 30;
const LEASE_SECS: u64 = 90;

pub struct Instance {
    document: Document,
    registry: SocketAddr,
    port: u16,
    is_stopping: Arc<AtomicBool>,
    server_thread: JoinHandle<()>,
    /// Dropping this stops the renewals.
    stop_renewals: Sender<()>,
    renewal_thread: JoinHandle<()>,
}

impl Instance {
    /// Starts listening and registers as `UP`.
    pub fn start(registry: SocketAddr, service: &str, id: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("failed to bind");
        let port = listener.local_addr().expect("failed to get the local address").port();
        let document = Document::new(&service.to_uppercase(), id)
            .set("hostName", json!("127.0.0.1"))
            .set("ipAddr", json!("127.0.0.1"))
            .set("vipAddress", json!(service))
            .set("port", json!({"$": port, "@enabled": "true"}))
            .set("leaseInfo", json!({"renewalIntervalInSecs": RENEWAL_SECS, "durationInSecs": LEASE_SECS}));
        let is_stopping = Arc::new(AtomicBool::new(false));
        let (body, stop_flag) = (id.to_owned(), Arc::clone(&is_stopping));
        let server_thread = thread::spawn(move || serve(&listener, &body, &stop_flag));
        write(registry, &document.register());

        let (stop_renewals, stop_rx) = mpsc::channel();
        let renewal = document.renew();
        let renewal_thread = thread::spawn(move || {
            while stop_rx.recv_timeout(Duration::from_secs(RENEWAL_SECS)) == Err(RecvTimeoutError::Timeout) {
                write(registry, &renewal);
            }
        });
        Self { document, registry, port, is_stopping, server_thread, stop_renewals, renewal_thread }
    }

    pub fn id(&self) -> &str {
        &self.document.id
    }

    /// Mimics Spring's shutdown on SIGTERM: deregisters, then closes the port.
    pub fn stop(self) {
        drop(self.stop_renewals);
        self.renewal_thread.join().expect("renewal thread panicked");
        write(self.registry, &self.document.cancel());
        self.is_stopping.store(true, Ordering::Relaxed);
        // Unblock the server thread's `accept`.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
        self.server_thread.join().expect("server thread panicked");
    }
}

/// Retries a write until it succeeds, as clients do. On a busy machine the cluster may briefly lack a leader.
fn write(registry: SocketAddr, request: &Request) {
    request.retry_until(registry, &[200, 204]);
}

/// Responds to each request with the instance ID, one request per connection.
fn serve(listener: &TcpListener, id: &str, is_stopping: &AtomicBool) {
    while let Ok((stream, _)) = listener.accept() {
        if is_stopping.load(Ordering::Relaxed) {
            return;
        }
        if let Err(error) = respond(&stream, id) {
            eprintln!("{id}: failed to serve a request: {error}");
        }
    }
}

fn respond(mut stream: &TcpStream, id: &str) -> io::Result<()> {
    let mut head = BufReader::new(stream).lines();
    while head.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
    write!(
        stream,
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{id}",
        id.len()
    )
}
