//! A small node with a full quota survives every kind of request.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::arbitrary::noise;
use rs_registry_testkit::{
    Cluster, Document, MetricSamples, Request, Timers, env_value, free_addr, peak_resident_kib, status_kib,
    until,
};
use serde_json::{Value, json};

use super::LEASE_SECS;
use crate::dns;
use crate::xds::XdsClient;

/// A unit test of the server checks that this has every route.
const ROUTES: &str = include_str!("../../../src/http/routing/expected_routes.txt");
/// The paths in [`ROUTES`] that contain one of these are other spellings of a route.
const ALIAS_MARKERS: [&str; 8] = ["%", ";", "//", "/v1/", "/v2/", "/hold-", "/lane-", "/with-lanes/"];
const MEMORY_MIB: u32 = 128;
/// `ulimit -d` also counts thread stacks. This limit gives the same default quota.
const DATA_LIMIT_MIB: u32 = 256;
const QUOTA_MIB: u32 = 32;
const WRITERS: usize = 48;
/// A client that stops reading a smaller response retains nothing, because the socket buffers take it.
const MIN_LARGE_RESPONSE_BYTES: usize = 100_000;
const STREAM_DURATION: Duration = Duration::from_secs(1);
const HEADER_VARIANTS: [&str; 4] = [
    "Accept: application/json\r\n",
    "Accept: application/xml\r\n",
    "Accept: application/json\r\nAccept-Encoding: gzip\r\n",
    "Accept: application/xml, text/event-stream\r\nAccept-Encoding: gzip\r\n",
];

/// Returns the metadata of an instance, by its number.
type Shape = fn(usize) -> Value;

fn ordinary(_: usize) -> Value {
    json!({"management.port": "8081"})
}

fn many_keys(number: usize) -> Value {
    (0..200).map(|key| (format!("f{key}"), json!((number + key).to_string()))).collect()
}

fn incompressible(number: usize) -> Value {
    json!({"token": noise(number as u64, 60_000)})
}

fn document(shape: Shape, number: usize) -> Document {
    let address = Ipv4Addr::from_bits(0x7f01_0001 + number as u32);
    Document::new("RUNAWAY", &format!("job-{number}"))
        .lease_secs(LEASE_SECS)
        .set("ipAddr", json!(address))
        .set("vipAddress", json!("runaway"))
        .set("secureVipAddress", json!("runaway"))
        .set("metadata", shape(number))
}

/// Calls `write` concurrently with the numbers from `first`, until it returns false. Returns the first unused number.
fn write_until_rejected(first: usize, write: impl Fn(usize) -> bool + Sync) -> usize {
    let next = AtomicUsize::new(first);
    thread::scope(|scope| {
        for _ in 0..WRITERS {
            scope.spawn(|| while write(next.fetch_add(1, Ordering::Relaxed)) {});
        }
    });
    next.into_inner()
}

/// Fills the quota, and then the allowance for removed instances. Returns a registered instance.
fn fill(addr: SocketAddr, shape: Shape) -> Document {
    let register = |number| match document(shape, number).register().expect_available(addr).status {
        204 => true,
        409 => false,
        other => panic!("registration {number} got {other}"),
    };
    let count = write_until_rejected(0, register);
    write_until_rejected(0, |number| {
        document(shape, number).cancel().expect_available(addr);
        number < count
    });
    let first = count + WRITERS;
    write_until_rejected(first, register);
    let used = MetricSamples::scrape(addr).value("rs_registry_quota_used_bytes");
    assert!(used > 0.75 * f64::from(QUOTA_MIB << 20), "only {used} bytes are used");
    document(shape, first)
}

/// The method and the path of each route. In a path, `A` stands for an application, and `i` for any other parameter.
fn routes() -> Vec<(&'static str, &'static str)> {
    let mut routes = Vec::new();
    for line in ROUTES.lines() {
        let Some((path, rest)) = line.split_once(" (") else { continue };
        if ALIAS_MARKERS.iter().any(|marker| path.contains(marker)) {
            continue;
        }
        let (allowed, _) = rest.split_once(')').expect("a list of methods");
        let methods = allowed.split(", ").filter(|method| !["HEAD", "OPTIONS"].contains(method));
        routes.extend(methods.map(|method| (method, path)));
    }
    assert!(routes.contains(&("PUT", "/eureka/apps/A/i")), "{routes:?}");
    routes
}

/// One request for each method of each route. Reads are sent in every format, and writes name an unknown instance.
fn requests(instance_id: &str) -> Vec<String> {
    let mut requests = Vec::new();
    for (method, route) in routes() {
        let is_read = method == "GET";
        let segments = route.split('/').map(|segment| match segment {
            "A" => "RUNAWAY",
            "i" if route.contains("vips/") => "runaway",
            "i" if is_read => instance_id,
            "i" => "unknown",
            literal => literal,
        });
        let path = segments.collect::<Vec<_>>().join("/");
        for headers in &HEADER_VARIANTS[..if is_read { HEADER_VARIANTS.len() } else { 1 }] {
            requests.push(format!(
                "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 0\r\n{headers}\r\n"
            ));
        }
    }
    requests
}

fn send(addr: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(addr).expect("the node is running");
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// Reads a whole response, or the start of an event stream, and returns its length.
fn read_response(mut stream: TcpStream, request: &str) -> usize {
    let mut buffer = vec![0; 64 << 10];
    let mut total = stream.read(&mut buffer).expect(request);
    let head = String::from_utf8_lossy(&buffer[..total]).into_owned();
    assert!(head.starts_with("HTTP/1.1 ") && !head.starts_with("HTTP/1.1 500"), "{request} got {head:?}");
    let is_endless = head.contains("content-type: text/event-stream");
    if is_endless {
        stream.set_read_timeout(Some(STREAM_DURATION)).unwrap();
    }
    let start = Instant::now();
    while !is_endless || start.elapsed() < STREAM_DURATION {
        match stream.read(&mut buffer) {
            Ok(0) => break,
            Ok(bytes) => total += bytes,
            Err(error) if is_endless && error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => panic!("{request}: {error}"),
        }
    }
    total
}

/// Sends all requests concurrently, and returns those that have large responses.
fn call_concurrently(addr: SocketAddr, requests: &[String]) -> Vec<String> {
    let lengths: Vec<usize> = thread::scope(|scope| {
        let start = |request| scope.spawn(move || read_response(send(addr, request), request));
        let clients: Vec<_> = requests.iter().map(String::as_str).map(start).collect();
        clients.into_iter().map(|client| client.join().expect("a response")).collect()
    });
    let large = requests.iter().zip(lengths).filter(|(_, length)| *length >= MIN_LARGE_RESPONSE_BYTES);
    large.map(|(request, _)| request.clone()).collect()
}

/// `MEMORY_CGROUP` names a directory in which the test can limit the node as a container runtime does.
fn limiting_command() -> Vec<String> {
    let Some(cgroup) = env_value::<String>("MEMORY_CGROUP") else {
        return vec!["prlimit".to_owned(), "--core=0".to_owned(), format!("--data={}", DATA_LIMIT_MIB << 20)];
    };
    let bytes = MEMORY_MIB << 20;
    let script = format!(
        "cd {cgroup} && for file in memory.max memory.limit_in_bytes; do [ ! -e $file ] || echo {bytes} >$file; done \
         && echo $$ >cgroup.procs && exec \"$@\""
    );
    ["sh", "-c", &script, "sh"].map(str::to_owned).to_vec()
}

/// The highest RSS so far, without the binary's own pages, which the kernel can drop.
fn peak_private_mib(pid: u32) -> u64 {
    (peak_resident_kib(pid) - status_kib(pid, "RssFile:")) / 1024
}

/// Each round changes the registry, so its slow clients retain another version.
fn survives(name: &str, shape: Shape, rounds: usize) {
    let dns_addr = free_addr();
    let mut cluster = Cluster::start_prepared(1, |specs| {
        specs[0].timers = Timers::Production;
        specs[0].wrapper = limiting_command();
        specs[0].extra_flags = vec![format!("--dns-addr={dns_addr}")];
    });
    let addr = cluster.addrs()[0];
    assert_eq!(MetricSamples::scrape(addr).value("rs_registry_quota_bytes"), f64::from(QUOTA_MIB << 20));
    let instance = fill(addr, shape);
    let requests = requests(&instance.id);

    let mut slow_clients = Vec::new();
    let mut envoys = Vec::new();
    for round in 0..rounds {
        let status = if round % 2 == 0 { "OUT_OF_SERVICE" } else { "UP" };
        let change = Request::put(&format!("{}/status?value={status}", instance.path()));
        assert_eq!(change.expect_available(addr).status, 200, "{name}, round {round}");
        envoys.push(XdsClient::open_as("envoy", addr, "RUNAWAY", &Default::default()).expect("a stream"));
        dns::send_tcp(dns_addr, &dns::query("runaway.eureka.internal")).expect("a DNS response");
        for request in call_concurrently(addr, &requests) {
            slow_clients.push(send(addr, &request));
        }
        assert_eq!(instance.renew().expect(addr).status, 200, "{name}, round {round}");
    }
    assert!(slow_clients.len() > 4 * rounds, "{name}: only {} slow clients", slow_clients.len());
    let peak_mib = peak_private_mib(cluster.nodes[0].pid());
    println!("{name}: {} slow clients, {peak_mib} MiB at the peak", slow_clients.len());
    assert!(peak_mib < MEMORY_MIB.into(), "{name}: {peak_mib} MiB");

    drop(slow_clients);
    for path in ["/eureka/apps", "/eureka/apps/delta", "/eureka/apps/RUNAWAY", "/eureka/vips/runaway"] {
        until("reads succeed again", || match Request::get(path).accept_json().expect(addr).status {
            200 => Ok(()),
            other => Err(format!("{name}: {path} got {other}")),
        });
    }
    assert!(cluster.nodes[0].is_running(), "{name}");
}

#[test]
#[ignore = "needs an optimized server"]
fn memory_limit_holds() {
    survives("incompressible", incompressible, 8);
    survives("many keys", many_keys, 2);
    survives("ordinary", ordinary, 2);
}
