//! Fuzz test: a node survives thousands of random and mutated requests.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::golden::{self, GROUPS};
use rs_registry_testkit::{Applications, Cluster, Document, Request, applications};

const THREADS: u64 = 4;
const REQUESTS_PER_THREAD: usize = 1_000;
/// Fixed so that failures are reproducible.
const SEED: u64 = 0x5EED;

#[test]
fn node_survives_random_and_mutated_requests() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let canary = Document::new("CANARY", "untouched-by-any-recorded-request");
    assert_eq!(canary.register().expect(addr).status, 204);
    let recorded: Vec<Vec<u8>> = GROUPS
        .into_iter()
        .flat_map(golden::load)
        .map(|step| step.request_bytes())
        .filter(|bytes| bytes.len() < 4096)
        .collect();
    thread::scope(|scope| {
        for thread in 0..THREADS {
            let recorded = &recorded;
            scope.spawn(move || {
                let mut rng = StdRng::seed_from_u64(SEED + thread);
                for _ in 0..REQUESTS_PER_THREAD {
                    send(&random_request(&mut rng, recorded), addr);
                }
            });
        }
    });
    assert!(cluster.nodes[0].is_running(), "node exited");
    assert_eq!(Request::get("/livez").expect(addr).status, 200);
    assert_eq!(canary.renew().expect(addr).status, 200);
    let before = stable_registry(addr);
    assert!(before["CANARY"].contains_key(&canary.id));
    cluster.nodes[0].restart();
    assert_eq!(stable_registry(addr), before, "the registry differs after a restart");
}

/// Returns the registry without its time-dependent parts: renewal timestamps, and any instances with a lease
/// under one minute that the fuzzer registered.
fn stable_registry(addr: SocketAddr) -> Applications {
    let mut all = applications(addr);
    for instances in all.values_mut() {
        instances.retain(|_, instance| {
            instance["leaseInfo"]["lastRenewalTimestamp"].take();
            instance["leaseInfo"]["durationInSecs"].as_u64() >= Some(60)
        });
    }
    all.retain(|_, instances| !instances.is_empty());
    all
}

fn random_request(rng: &mut StdRng, recorded: &[Vec<u8>]) -> Vec<u8> {
    if rng.random_range(0..5) == 0 {
        let length = rng.random_range(0..400);
        return (0..length).map(|_| rng.random::<u8>()).collect();
    }
    let mut bytes = recorded[rng.random_range(0..recorded.len())].clone();
    for _ in 0..rng.random_range(1..5) {
        mutate(&mut bytes, rng);
    }
    bytes
}

/// Applies one mutation: flip a bit, replace or remove a byte, truncate, duplicate, or insert a token.
fn mutate(bytes: &mut Vec<u8>, rng: &mut StdRng) {
    const SPECIAL_TOKENS: [&[u8]; 10] = [
        b"\0",
        b"%00",
        b"%",
        b"\r\n",
        b"\"",
        b"<",
        b"&#xFFFFFFFF;",
        b"-99999999999999999999",
        b"[[[[",
        b"\xff\xfe",
    ];
    if bytes.is_empty() {
        return;
    }
    let at = rng.random_range(0..bytes.len());
    match rng.random_range(0..6) {
        0 => bytes[at] ^= 1 << rng.random_range(0..8),
        1 => bytes[at] = rng.random(),
        2 => bytes.truncate(at),
        3 => {
            bytes.remove(at);
        }
        4 => {
            let end = (at + rng.random_range(1..64)).min(bytes.len());
            let piece = bytes[at..end].to_vec();
            bytes.splice(at..at, piece);
        }
        _ => {
            let piece = SPECIAL_TOKENS[rng.random_range(0..SPECIAL_TOKENS.len())];
            bytes.splice(at..at, piece.iter().copied());
        }
    }
}

/// Sends raw bytes and accepts any response or a closed connection. The node must not hang.
fn send(bytes: &[u8], addr: SocketAddr) {
    let mut stream = TcpStream::connect(addr).expect("connect");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("set read timeout");
    // The node may reject the request and close the connection before everything is written.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    let mut response = Vec::new();
    if let Err(error) = stream.read_to_end(&mut response) {
        let hung = matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut);
        assert!(!hung, "connection hung after {:?}", String::from_utf8_lossy(bytes));
    }
}
