//! Compares lease lifetimes with Eureka's in real time. A client that renews on schedule keeps its lease on both servers
//! or on neither, and a dead instance is never listed here for longer than on Eureka.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document};
use serde_json::json;

use super::reference::ReferenceServer;

/// Renewal interval, lease duration and the effective lease on rs-registry, in seconds. These are the columns of the
/// table in `docs/reference/semantics.md`; those with a 30 s interval are scaled down.
const LEASES: [(u64, u64, u64); 7] = [
    (3, 9, 9), // 30/90
    (5, 5, 10),
    (5, 10, 15),
    (1, 2, 3),
    (3, 4, 8), // 30/40
    (3, 2, 4),
    (6, 2, 2), // 30/10
];
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Covers the expiry tick, the commit and polling. Below one second, so that it cannot hide a wrong lease.
const TOLERANCE: Duration = Duration::from_millis(900);

#[derive(Debug)]
struct Observation {
    /// Whether the instance stayed registered while its client renewed on schedule.
    survived: bool,
    /// From the last successful renewal until the instance was no longer listed.
    lifetime: Duration,
}

#[test]
#[ignore = "needs a Eureka server: tests/system/differential/run.sh"]
fn leases_survive_as_on_eureka_and_never_last_longer() {
    let cluster = Cluster::start_with(1, &["--self-preservation=false", "--lease-tick-ms=100"]);
    // The default of 60 s would only add a random delay to Eureka's lifetimes.
    let eviction = ["--eureka.server.eviction-interval-timer-in-ms=100"];
    let reference = ReferenceServer::start_with(cluster.scratch("reference.log"), &eviction);
    let servers = [cluster.addrs()[0], reference.addr];
    servers.into_iter().for_each(warm_up);

    let observations = thread::scope(|scope| {
        let clients = LEASES.map(|(interval, duration, _)| {
            servers.map(|addr| scope.spawn(move || observe(addr, interval, duration)))
        });
        clients.map(|pair| pair.map(|client| client.join().expect("a client")))
    });
    println!("{observations:#?}");
    for ((interval, duration, effective), [ours, eureka]) in LEASES.into_iter().zip(observations) {
        let context = format!("{interval}/{duration}: rs-registry {ours:?}, Eureka {eureka:?}");
        let survives = interval < effective;
        assert_eq!((ours.survived, eureka.survived), (survives, survives), "{context}");
        assert!(ours.lifetime.abs_diff(Duration::from_secs(effective)) <= TOLERANCE, "{context}");
        assert!(ours.lifetime <= eureka.lifetime + TOLERANCE, "{context}");
    }
}

/// Eureka loads classes on its first requests, which would distort the shortest leases.
fn warm_up(addr: SocketAddr) {
    let document = Document::new("WARM-UP", "warm-up");
    for request in
        [document.register(), document.renew(), document.read(), document.cancel(), document.read()]
    {
        request.expect(addr);
    }
}

/// Renews on schedule for longer than twice the duration, then stops and waits for the lease to expire.
fn observe(addr: SocketAddr, interval_secs: u64, duration_secs: u64) -> Observation {
    let name = format!("lease-{interval_secs}-{duration_secs}");
    let document = Document::new(&name.to_uppercase(), &name)
        .set("ipAddr", json!(format!("10.0.{interval_secs}.{duration_secs}")))
        .set("leaseInfo", json!({"renewalIntervalInSecs": interval_secs, "durationInSecs": duration_secs}));
    let (interval, duration) = (Duration::from_secs(interval_secs), Duration::from_secs(duration_secs));
    assert_eq!(document.register().expect(addr).status, 204, "{name} at {addr}");
    // Eureka doubles a lease only once it has been renewed.
    assert_eq!(document.renew().expect(addr).status, 200, "{name} at {addr}");

    let start = Instant::now();
    let (mut renewed, mut is_renewing) = (start, true);
    loop {
        match document.read().expect(addr).status {
            200 => {}
            404 => return Observation { survived: !is_renewing, lifetime: renewed.elapsed() },
            status => panic!("reading {name} at {addr}: {status}"),
        }
        if is_renewing && renewed.elapsed() >= interval && document.renew().expect(addr).status == 200 {
            renewed = Instant::now();
            is_renewing = start.elapsed() <= 2 * duration;
        }
        assert!(renewed.elapsed() < 3 * duration + 10 * TOLERANCE, "{name} does not expire at {addr}");
        thread::sleep(POLL_INTERVAL);
    }
}
