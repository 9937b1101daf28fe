//! Checks that proxies route to `UP` instances and stop routing to deregistered ones.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{ChildProcess, Document, Request, TestDir, free_addr, until};

use super::{node, register, start_server};

/// How long an instance may still receive requests after it deregisters.
const MAX_REMOVAL_DELAY: Duration = Duration::from_millis(1500);

/// More than the 10 records that fit in a 512-byte response.
const INSTANCES: usize = 14;

/// `start(listen, dns)` must start a proxy on `listen` that discovers `ORDERS` through the DNS server `dns`.
fn assert_proxy_tracks_registry(start: impl FnOnce(SocketAddr, SocketAddr) -> (ChildProcess, TestDir)) {
    let (cluster, dns) = node(&[]);
    let servers: Vec<StubBackend> = (0..INSTANCES).map(|_| StubBackend::start()).collect();
    let instances: Vec<Document> = servers
        .iter()
        .enumerate()
        .map(|(number, server)| register(&cluster, "ORDERS", &format!("orders-{number}"), server.addr))
        .collect();
    let proxy = free_addr();
    let _process = start(proxy, dns);
    let call = || Request::get("/").send(proxy).map_err(|error| error.to_string());
    until("every instance is called", || {
        let response = call()?;
        let uncalled = servers.iter().filter(|server| server.last_call().is_none()).count();
        if uncalled == 0 { Ok(()) } else { Err(format!("{uncalled} not called; status {}", response.status)) }
    });

    assert_eq!(instances[0].cancel().expect(cluster.addrs()[0]).status, 200);
    let deregistered_at = Instant::now();
    while deregistered_at.elapsed() < MAX_REMOVAL_DELAY * 2 {
        assert_eq!(
            call().map(|response| response.status),
            Ok(200),
            "the deregistered instance is still serving"
        );
        thread::sleep(Duration::from_millis(2));
    }
    let last_call = servers[0].last_call().expect("a call").saturating_duration_since(deregistered_at);
    println!("last call {last_call:?} after deregistration");
    assert!(last_call < MAX_REMOVAL_DELAY, "{last_call:?}");
    let others =
        servers[1..].iter().filter_map(StubBackend::last_call).filter(|call| *call > deregistered_at);
    assert_eq!(others.count(), INSTANCES - 1, "all remaining instances should receive requests");
}

#[test]
#[ignore = "needs tools that tests/system/dns/run.sh installs"]
fn documented_haproxy_config_tracks_the_registry() {
    assert_proxy_tracks_registry(|proxy, dns| {
        let manual = include_str!("../../../docs/clients/dns.md");
        let section = manual.split("```haproxy\n").nth(1).and_then(|rest| rest.split("```").next());
        let section = section.expect("a config in the manual").replace("127.0.0.1:8600", &dns.to_string());
        let config = format!(
            "defaults\n  mode http\n  timeout connect 1s\n  timeout client 5s\n  timeout server 5s\n\n{section}\n\
             frontend http\n  bind {proxy}\n  default_backend orders\n"
        );
        start_server("haproxy", &["-db", "-f", "config"], &config)
    });
}

#[test]
#[ignore = "needs tools that tests/system/dns/run.sh installs"]
fn documented_caddy_config_tracks_the_registry() {
    assert_proxy_tracks_registry(|proxy, dns| {
        let manual = include_str!("../../../docs/clients/dns.md");
        let section = manual.split("```caddyfile\n").nth(1).and_then(|rest| rest.split("```").next());
        let section = section.expect("a config in the manual").replace("127.0.0.1:8600", &dns.to_string());
        let section = section.replace("http://orders.example.org", &format!("http://{proxy}"));
        let config = format!(
            "{{\n  admin off\n  auto_https off\n  persist_config off\n  default_bind 127.0.0.1\n}}\n{section}"
        );
        start_server("caddy", &["run", "--adapter", "caddyfile", "--config", "config"], &config)
    });
}

/// An HTTP server that records the time of its last request. Its thread runs until the process exits.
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
