//! A TCP proxy that limits bandwidth.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// 1 Mbit/s.
const BYTES_PER_SECOND: f64 = 125_000.0;
const PACKET_BYTES: usize = 4096;

/// One direction of a link, shared by all connections that cross it. Unlimited until it is throttled.
#[derive(Default)]
pub struct Link {
    /// When the packets queued so far will have been transmitted; `None` while unlimited.
    busy_until: Mutex<Option<Instant>>,
    throttled_bytes: AtomicU64,
}

impl Link {
    pub fn throttle(&self) {
        *self.busy_until.lock().expect("not poisoned") = Some(Instant::now());
    }

    pub fn throttled_bytes(&self) -> u64 {
        self.throttled_bytes.load(Ordering::Relaxed)
    }

    fn transmit(&self, bytes: usize) {
        let sent_at = self.busy_until.lock().expect("not poisoned").as_mut().map(|busy_until| {
            *busy_until =
                Instant::now().max(*busy_until) + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
            *busy_until
        });
        if let Some(sent_at) = sent_at {
            thread::sleep(sent_at.saturating_duration_since(Instant::now()));
            self.throttled_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }
}

/// Stops accepting connections when it is dropped.
pub struct Proxy {
    pub to_server: Arc<Link>,
    pub from_server: Arc<Link>,
    addr: SocketAddr,
    stopped: Arc<AtomicBool>,
}

impl Proxy {
    pub fn start(addr: SocketAddr, server_addr: SocketAddr) -> Self {
        let listener = TcpListener::bind(addr).expect("the proxy's port is free");
        let proxy =
            Self { to_server: Arc::default(), from_server: Arc::default(), addr, stopped: Arc::default() };
        let (to_server, from_server) = (proxy.to_server.clone(), proxy.from_server.clone());
        let stopped = proxy.stopped.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !stopped.load(Ordering::Relaxed)) {
                // Dropping the client's connection passes on that the server is down.
                let Ok(server) = TcpStream::connect(server_addr) else { continue };
                let (client, server) = (Arc::new(client), Arc::new(server));
                spawn_relay(client.clone(), server.clone(), to_server.clone());
                spawn_relay(server, client, from_server.clone());
            }
        });
        proxy
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        // Wakes the accepting thread.
        drop(TcpStream::connect(self.addr));
    }
}

fn spawn_relay(source: Arc<TcpStream>, sink: Arc<TcpStream>, link: Arc<Link>) {
    thread::spawn(move || {
        drop(relay(&source, &sink, &link));
        drop(sink.shutdown(Shutdown::Both));
    });
}

fn relay(mut source: &TcpStream, mut sink: &TcpStream, link: &Link) -> io::Result<()> {
    sink.set_nodelay(true)?;
    let mut packet = [0; PACKET_BYTES];
    loop {
        let bytes = source.read(&mut packet)?;
        if bytes == 0 {
            return Ok(());
        }
        link.transmit(bytes);
        sink.write_all(&packet[..bytes])?;
    }
}
