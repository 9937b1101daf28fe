//! A stub HTTP server that records the time of its last request.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// A server on an ephemeral port. Its thread runs until the process exits.
pub struct StubBackend {
    pub addr: SocketAddr,
    last_call: Arc<Mutex<Option<Instant>>>,
}

impl StubBackend {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("failed to bind");
        let addr = listener.local_addr().expect("failed to get the local address");
        let last_call = Arc::new(Mutex::new(None));
        let called = last_call.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Clients may disconnect at any time.
                if respond(stream).is_ok() {
                    *called.lock().expect("lock poisoned") = Some(Instant::now());
                }
            }
        });
        Self { addr, last_call }
    }

    pub fn last_call(&self) -> Option<Instant> {
        *self.last_call.lock().expect("lock poisoned")
    }
}

fn respond(mut stream: TcpStream) -> std::io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        head.push(byte[0]);
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok")
}
