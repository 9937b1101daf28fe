//! Unmodified gRPC clients and Envoys, configured as in the manual, track the registry.
//!
//! `tests/system/xds/run.sh` installs them in `target/xds` and runs these tests, which are otherwise ignored. All clients
//! call the same backends continuously, so their calls reveal which endpoints they knew at any time.

mod backend;
mod caller;
mod manual;
mod secured;
mod services;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use backend::{Backend, EdgeCaseInstance};
use caller::{Caller, RecordedCall, now_us};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::{Cluster, MetricSamples, Request, free_addr, until_within};

/// Number of changes, made at random times.
const CHANGES: usize = 100;
/// The backends in the clients' zone.
const IN_ZONE: usize = 3;
/// Sentinel delay for a change that a client never received.
const LOST: Duration = Duration::MAX;
/// A change that has not reached a client after this long counts as lost.
const TIME_TO_LEARN: Duration = Duration::from_millis(500);
/// Counts the changes that a node sent promptly after applying them; 99% must be. Client reaction time is outside
/// the server's control, so it is only printed.
const SENT_WITHIN: &str = r#"rs_registry_xds_delay_seconds_bucket{le="0.05"}"#;
/// Time limit for a client to fail over to another node.
const FAILOVER_LIMIT: Duration = Duration::from_secs(20);

/// A backend being added or removed, with the times of the request and of its acknowledgment.
struct Change {
    backend: &'static str,
    is_serving: bool,
    requested_us: i64,
    acknowledged_us: i64,
}

struct XdsTest {
    cluster: Cluster,
    backends: Vec<Backend>,
    callers: Vec<Caller>,
    /// The period with no available backend, in epoch microseconds.
    outage: Range<i64>,
}

#[test]
#[ignore = "needs clients: tests/system/xds/run.sh"]
fn clients_follow_the_registry() {
    let mut run = XdsTest::start();
    run.wait_for_calls_to("a1");
    run.random_changes();
    run.assert_sent_in_time();
    run.edge_cases();
    run.own_zone_vanishes();
    run.check_empty_service_recovers();
    run.check_many_services();
    run.check_alternative_targets();
    run.check_high_concurrency();
    run.check_late_service();
    run.check_crashed_instance();
    run.nodes_are_killed();
    run.assert_no_call_failed();
}

impl XdsTest {
    fn start() -> Self {
        let port = free_addr().port();
        // One port at three addresses, because Java gets them by a DNS name.
        let cluster = Cluster::start_prepared(3, |specs| {
            for (spec, last) in specs.iter_mut().zip(1..) {
                spec.http = SocketAddr::from((Ipv4Addr::new(127, 0, 0, last), port));
            }
        });
        let backends = [("a1", "a"), ("a2", "a"), ("a3", "a"), ("b1", "b"), ("b2", "b")];
        let backends: Vec<Backend> = backends.map(|(name, zone)| Backend::start(name, zone)).into();
        let addrs = cluster.addrs();
        backends.iter().for_each(|backend| assert_eq!(backend.register(addrs[0]), 204));
        manual::assert_clients_match_manual();
        let callers = vec![
            Caller::python(&cluster),
            Caller::java(&cluster),
            Caller::go(&cluster),
            Caller::node(&cluster),
            Caller::envoy(&cluster, "Envoy", false),
            Caller::envoy(&cluster, "Envoy with delta xDS", true),
            Caller::envoy_without_ads(&cluster),
        ];
        Self { cluster, backends, callers, outage: 0..0 }
    }

    fn addr(&self, index: usize) -> SocketAddr {
        self.cluster.nodes[index].spec.http
    }

    /// Waits until each client calls this backend.
    fn wait_for_calls_to(&self, backend: &str) {
        let since = now_us();
        for caller in &self.callers {
            until_within(FAILOVER_LIMIT, &format!("{} calls {backend}", caller.name), || {
                let calls = caller.calls_since(since);
                let is_called = calls.iter().any(|call| call.result == backend);
                if is_called { Ok(()) } else { Err(format!("{:?}", calls.last())) }
            });
        }
    }

    /// Waits until each client calls these backends in turn, and no others.
    fn wait_for_calls_only_to(&self, backends: &[&str]) {
        let wanted = BTreeSet::from_iter(backends.iter().copied());
        for caller in &self.callers {
            until_within(FAILOVER_LIMIT, &format!("{} calls {wanted:?} alone", caller.name), || {
                let calls = caller.calls_since(now_us() - 200_000);
                let called: BTreeSet<&str> = calls.iter().map(|call| call.result.as_str()).collect();
                if called == wanted { Ok(()) } else { Err(format!("{called:?}")) }
            });
        }
    }

    /// Waits until no client has called this backend for a while.
    fn wait_for_no_calls_to(&self, backend: &str) {
        for caller in &self.callers {
            until_within(FAILOVER_LIMIT, &format!("{} stops calling {backend}", caller.name), || {
                let calls = caller.calls_since(now_us() - 200_000);
                let is_called = calls.is_empty() || calls.iter().any(|call| call.result == backend);
                if is_called { Err(format!("{} calls", calls.len())) } else { Ok(()) }
            });
        }
    }

    /// Adds and removes instances in the clients' zone in every possible way, through random nodes. All clients
    /// must converge.
    fn random_changes(&mut self) {
        let begin = now_us();
        let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand::random);
        println!("xds: SEED={seed}");
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let mut is_serving = [true; IN_ZONE];
        let mut is_registered = [true; IN_ZONE];
        let mut changes = Vec::new();
        while changes.len() < CHANGES {
            let index = random.random_range(0..is_serving.len());
            if is_serving[index] && is_serving.iter().filter(|it| **it).count() == 1 {
                continue;
            }
            let (backend, addr) = (&self.backends[index], self.addr(random.random_range(0..3)));
            let requested_us = now_us();
            let status = match (is_serving[index], is_registered[index]) {
                (true, _) if random.random() => {
                    is_registered[index] = false;
                    backend.cancel(addr)
                }
                (true, _) => backend.take_out_of_service(addr),
                (false, true) => backend.return_to_service(addr),
                (false, false) => {
                    is_registered[index] = true;
                    backend.register(addr)
                }
            };
            assert!((200..300).contains(&status), "{status}");
            is_serving[index] = !is_serving[index];
            let (backend, is_serving) = (backend.name, is_serving[index]);
            changes.push(Change { backend, is_serving, requested_us, acknowledged_us: now_us() });
            sleep(Duration::from_millis(*[100, 130, 170, 250].choose(&mut random).expect("a delay")));
        }
        sleep(TIME_TO_LEARN);
        let calls: Vec<Vec<RecordedCall>> =
            self.callers.iter().map(|caller| caller.calls_since(begin)).collect();
        let all = self.backends.iter().zip(is_serving);
        self.wait_for_calls_only_to(&Vec::from_iter(
            all.filter(|(_, it)| *it).map(|(backend, _)| backend.name),
        ));
        for (index, backend) in self.backends.iter().take(IN_ZONE).enumerate() {
            if !is_serving[index] && is_registered[index] {
                backend.return_to_service(self.addr(0));
            }
            backend.register(self.addr(0));
            self.wait_for_calls_to(backend.name);
        }
        for (caller, calls) in self.callers.iter().zip(&calls) {
            let delays = delays(&changes, calls);
            let lost = delays.iter().filter(|delay| **delay == LOST).count();
            let (median, p99) = (delays[delays.len() / 2], delays[(delays.len() * 99).div_ceil(100) - 1]);
            println!(
                "xds: {} applies a change after {median:?} (median), {p99:?} (p99); {lost} of {} lost",
                caller.name,
                delays.len()
            );
            assert_eq!(lost, 0, "{}: {delays:?}", caller.name);
        }
    }

    fn assert_sent_in_time(&self) {
        let (mut sent, mut in_time) = (0.0, 0.0);
        for addr in self.cluster.addrs() {
            let samples = MetricSamples::scrape(addr);
            sent += samples.sum("rs_registry_xds_delay_seconds_count");
            in_time += samples.value(SENT_WITHIN);
        }
        println!("xds: {in_time} of {sent} responses with a change were sent within 50 ms");
        assert!(sent >= CHANGES as f64, "each change is sent to all clients");
        assert!(in_time >= 0.99 * sent);
    }

    /// A registration that a client would reject must not invalidate the other endpoints.
    fn edge_cases(&self) {
        let odd =
            |id, address, of, zone, weight| EdgeCaseInstance { id, address, backend_index: of, zone, weight };
        let odds = [
            odd("host", "not.an.address", Some(0), "a", "1"),
            odd("twin", "127.0.0.1", Some(3), "b", "1"),
            odd("portless", "127.0.0.1", None, "a", "1"),
            odd("weightless", "127.0.0.1", Some(4), "b", "0"),
            odd("nowhere", "0.0.0.0", Some(0), "zone with ż and \"", "-1e9"),
        ];
        for odd in &odds {
            assert_eq!(odd.register(&self.backends, self.addr(0)), 204, "{}", odd.id);
        }
        self.backends[0].cancel(self.addr(1));
        self.wait_for_no_calls_to("a1");
        self.backends[0].register(self.addr(2));
        self.wait_for_calls_to("a1");
        for addr in self.cluster.addrs() {
            assert_eq!(MetricSamples::scrape(addr).sum("rs_registry_xds_refused_total"), 0.0, "at {addr}");
        }
        odds.iter().for_each(|odd| assert_eq!(odd.cancel(self.addr(0)), 200));
    }

    fn own_zone_vanishes(&self) {
        for backend in &self.backends[..IN_ZONE] {
            backend.take_out_of_service(self.addr(0));
        }
        let removed_us = now_us();
        self.wait_for_calls_to("b1");
        for caller in &self.callers {
            let calls = caller.calls_since(removed_us);
            let late =
                calls.iter().filter(|call| call.result.starts_with('a')).map(|call| call.start_us).max();
            let delay = late.map_or(Duration::ZERO, |late| micros(late - removed_us));
            println!("xds: {} calls the next zone after {delay:?}", caller.name);
        }
        for backend in &self.backends[..IN_ZONE] {
            backend.return_to_service(self.addr(0));
        }
        self.wait_for_calls_to("a1");
    }

    /// Kills each node in turn, so that every client loses its connection.
    fn nodes_are_killed(&mut self) {
        for index in 0..3 {
            self.cluster.nodes[index].kill();
            let begin = Instant::now();
            let survivor = self.addr((index + 1) % 3);
            until_within(FAILOVER_LIMIT, "a write", || match self.backends[0].cancel(survivor) {
                200 | 404 => Ok(()),
                status => Err(status.to_string()),
            });
            self.wait_for_no_calls_to("a1");
            println!(
                "xds: all clients have the first change after node {} was killed in {:?}",
                index + 1,
                begin.elapsed()
            );
            assert_eq!(self.backends[0].register(survivor), 204);
            self.wait_for_calls_to("a1");
            self.cluster.nodes[index].start();
            self.cluster.nodes[index].wait_ready();
        }
    }

    fn assert_no_call_failed(&self) {
        for caller in &self.callers {
            let calls = caller.calls_since(0);
            // On a slow machine, a client may time out its first call before it has any endpoints.
            let from_first = calls.iter().skip_while(|call| call.has_failed());
            let from_first = from_first.filter(|call| !self.outage.contains(&call.start_us));
            let failed: Vec<&RecordedCall> = from_first.filter(|call| call.has_failed()).collect();
            println!("xds: {} of {} calls of {} failed", failed.len(), calls.len(), caller.name);
            assert!(failed.is_empty(), "{}: {:?}", caller.name, &failed[..failed.len().min(5)]);
        }
    }
}

/// Returns how long a client took to apply each change, in ascending order.
fn delays(changes: &[Change], calls: &[RecordedCall]) -> Vec<Duration> {
    let each = changes.iter().enumerate();
    let mut delays: Vec<Duration> =
        each.filter_map(|(index, change)| delay(change, &changes[index + 1..], calls)).collect();
    delays.sort_unstable();
    delays
}

/// Returns [`LOST`] if the client had not applied the change when the backend changed again, or `None` if that
/// happened too soon to tell.
fn delay(change: &Change, later: &[Change], calls: &[RecordedCall]) -> Option<Duration> {
    // A client may receive the next change before its request is acknowledged.
    let end =
        later.iter().find(|next| next.backend == change.backend).map_or(i64::MAX, |next| next.requested_us);
    let until_end = |call: &&RecordedCall| call.start_us > change.acknowledged_us && call.start_us < end;
    let after: Vec<&RecordedCall> = calls.iter().filter(until_end).collect();
    let is_to_it = |call: &&RecordedCall| call.result == change.backend;
    let known_us = if change.is_serving {
        after.iter().copied().find(is_to_it).map(|call| call.start_us - change.acknowledged_us)
    } else {
        let last = after.iter().rposition(is_to_it);
        let calls_to_others = after.len() - last.map_or(0, |last| last + 1);
        // Available backends are called round-robin.
        (calls_to_others >= IN_ZONE)
            .then(|| last.map_or(0, |last| after[last].start_us - change.acknowledged_us))
    };
    let had_time = micros(end.saturating_sub(change.acknowledged_us)) > TIME_TO_LEARN;
    known_us.map(micros).or(had_time.then_some(LOST))
}

fn micros(us: i64) -> Duration {
    Duration::from_micros(us.unsigned_abs())
}

/// Returns the response status, or 0 if the request failed.
fn status(request: &Request, addr: SocketAddr) -> u16 {
    request.send(addr).map_or(0, |response| response.status)
}
