//! Uses libfaketime to step a running node's wall clock forward or backward by an hour.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use rs_registry_testkit::{Cluster, Document, NodeSpec, Request, until};
use serde_json::Value;

use super::topology::node_count;
use super::trial::Trial;

const HOUR_MS: i64 = 60 * 60 * 1000;
/// Tolerance for reported timestamps; much smaller than any jump.
const TOLERANCE_MS: i64 = 10 * 60 * 1000;
/// Delay between the two registrations whose timestamps are compared.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(1500);
/// Allows for rounding. Well below the 150 ms by which slewing shortens [`SAMPLE_INTERVAL`].
const SLEW_TOLERANCE_MS: i64 = 20;

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_clock_jumps_backward_and_forward() {
    let name = "wall clock of the leader, 1 h back and 1 h ahead";
    let (mut trial, clocks) = start(name);
    trial.with_fault(|trial| {
        let leader = trial.cluster.leader();
        clocks.set(leader, -1);
        assert_slewed(&trial.cluster);
    });
    trial.with_fault(|trial| {
        let leader = trial.cluster.leader();
        clocks.set(leader, 1);
        assert_ahead(trial, 1);
    });
    trial.with_fault(|trial| {
        let leader = trial.cluster.leader();
        clocks.set(leader, 0);
        assert_slewed(&trial.cluster);
    });
    trial.finish();
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn follower_clock_jumps_before_it_becomes_leader() {
    let name = "wall clock of a follower, which then leads";
    let (mut trial, clocks) = start(name);
    // The first new leader's clock is ahead of log time; the second one's is behind it.
    for hours in [1, -1] {
        trial.with_fault(|trial| {
            let leader = trial.cluster.leader();
            (0..trial.cluster.nodes.len())
                .filter(|index| *index != leader)
                .for_each(|index| clocks.set(index, hours));
            trial.cluster.nodes[leader].kill();
            trial.wait_for_new_leader(leader);
            match hours {
                1 => assert_ahead(trial, hours),
                _ => assert_slewed(&trial.cluster),
            }
            trial.cluster.nodes[leader].start();
            trial.cluster.nodes[leader].wait_ready();
        });
    }
    trial.finish();
}

#[test]
#[ignore = "needs libfaketime: tests/system/chaos/run.sh"]
fn renewals_reach_another_site_after_a_forward_jump() {
    let site = Cluster::start(1);
    let site_addr = site.addrs()[0];
    let (home, clocks) = single_node(&["--eureka-peer", &format!("http://{site_addr}/eureka/")]);
    jump_forward_and_back(&home, &clocks);

    let document = Document::new("ORDERS", "orders-1");
    assert_eq!(document.register().expect(home.addrs()[0]).status, 204);
    let mut last_seen_ms = None;
    for _ in 0..4 {
        last_seen_ms = until("the other site receives the registration or renewal", || {
            let response = document.read().accept_json().expect(site_addr);
            let instance = (response.status == 200).then(|| response.value()).ok_or("not registered")?;
            let renewed_ms = instance["instance"]["leaseInfo"]["lastRenewalTimestamp"].as_i64();
            if renewed_ms > last_seen_ms { Ok(renewed_ms) } else { Err(format!("renewed at {renewed_ms:?}")) }
        });
        assert_eq!(document.renew().expect(home.addrs()[0]).status, 200);
    }
}

#[test]
#[ignore = "needs libfaketime: tests/system/chaos/run.sh"]
fn log_time_keeps_advancing_after_a_forward_jump_and_a_restart() {
    let (mut cluster, clocks) = single_node(&[]);
    jump_forward_and_back(&cluster, &clocks);
    assert_slewed(&cluster);
    assert!(cluster.nodes[0].log().contains("log time is ahead of the wall clock"));

    let before_ms = registered_ms(&cluster);
    cluster.nodes[0].kill();
    cluster.start_nodes();
    assert!(registered_ms(&cluster) >= before_ms);
    assert_slewed(&cluster);
}

#[test]
#[ignore = "needs libfaketime: tests/system/chaos/run.sh"]
fn default_last_dirty_timestamp_is_not_in_the_future_after_a_forward_jump() {
    let (cluster, clocks) = single_node(&[]);
    jump_forward_and_back(&cluster, &clocks);
    let instance = register_probe(&cluster);
    let dirty_ms: i64 = instance["lastDirtyTimestamp"].as_str().expect("a string").parse().expect("millis");
    assert!((dirty_ms - real_time_ms()).abs() < TOLERANCE_MS, "{instance}");
}

#[test]
#[ignore = "needs libfaketime: tests/system/chaos/run.sh"]
fn only_a_caller_that_missed_a_replacement_makes_a_full_fetch() {
    let (mut cluster, clocks) = single_node(&[]);
    let addr = cluster.addrs()[0];
    let [old, new] = ["old", "new"].map(|id| Document::new("ORDERS", id).lease_secs(3600));
    old.register().expect_eventually(addr, 204);
    let mut cut_off = CookieClient::new(addr, "/eureka");
    let mut polling = CookieClient::new(addr, "/eureka");
    let mut filtered = CookieClient::new(addr, "/eureka/only-BILLING");
    cut_off.hashcode("apps");
    new.register().expect_eventually(addr, 204);
    old.cancel().expect_eventually(addr, 200);
    polling.hashcode("apps");
    filtered.hashcode("apps");
    clocks.set(0, 1);
    new.renew().expect_eventually(addr, 200);
    cluster.nodes[0].terminate();
    cluster.start_nodes();

    assert_eq!(polling.hashcode("apps/delta"), "UP_1_");
    assert_eq!(filtered.hashcode("apps/delta"), "");
    let mut reconnected = CookieClient::new(addr, "/eureka");
    assert_eq!(reconnected.hashcode("apps/delta"), "UP_1_", "it may be a client that ignores cookies");
    for client in [&mut cut_off, &mut reconnected] {
        let hashcodes = ["apps/delta", "apps/delta", "apps", "apps/delta"].map(|page| client.hashcode(page));
        assert_eq!(hashcodes, ["UP_1_UNKNOWN_0_", "UP_1_UNKNOWN_0_", "UP_1_", "UP_1_"]);
    }
}

struct CookieClient {
    addr: SocketAddr,
    base_path: &'static str,
    cookie: String,
}

impl CookieClient {
    fn new(addr: SocketAddr, base_path: &'static str) -> Self {
        Self { addr, base_path, cookie: "other=1".to_owned() }
    }

    fn hashcode(&mut self, page: &str) -> Value {
        let request = Request::get(&format!("{}/{page}", self.base_path)).accept_json();
        let response = request.header("Cookie", &self.cookie).expect(self.addr);
        if let Some(cookie) = response.header("Set-Cookie").and_then(|header| header.split(';').next()) {
            self.cookie = cookie.to_owned();
        }
        response.value()["applications"]["apps__hashcode"].clone()
    }
}

/// Starts a one-node cluster without load, whose wall clock the test controls.
fn single_node(flags: &[&str]) -> (Cluster, FakeClocks) {
    let clocks = FakeClocks { dir: tempfile::tempdir().expect("a temporary directory") };
    clocks.set(0, 0);
    let cluster = Cluster::start_prepared(1, |specs| {
        clocks.install(0, &mut specs[0]);
        specs[0].extra_flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
    });
    // The cluster ID is assigned only after the storage format upgrade.
    until("the cluster has an id", || {
        let status = Request::get("/api/cluster").expect(cluster.addrs()[0]).value();
        if status["cluster_id"].is_string() { Ok(()) } else { Err(status.to_string()) }
    });
    (cluster, clocks)
}

/// Leaves the log time of a one-node cluster an hour ahead of its wall clock.
fn jump_forward_and_back(cluster: &Cluster, clocks: &FakeClocks) {
    clocks.set(0, 1);
    assert!(registered_ms(cluster) > real_time_ms() + HOUR_MS - TOLERANCE_MS, "the clock did not jump");
    clocks.set(0, 0);
}

/// Fake wall clocks, one file per node. libfaketime rereads the file on every clock call.
struct FakeClocks {
    // Dropping this deletes the files.
    dir: tempfile::TempDir,
}

impl FakeClocks {
    fn file(dir: &Path, index: usize) -> PathBuf {
        dir.join(format!("clock-{index}"))
    }

    /// Configures a node to read its wall clock from the clock file at `index`.
    fn install(&self, index: usize, spec: &mut NodeSpec) {
        spec.fake_wall_clock(&Self::file(self.dir.path(), index));
    }

    /// Sets a node's clock to the real time plus `hours`.
    fn set(&self, index: usize, hours: i64) {
        // Replace the file atomically so that the node never reads a partial write.
        let next = self.dir.path().join("next");
        fs::write(&next, format!("{hours:+}h\n")).expect("write the clock file");
        fs::rename(next, Self::file(self.dir.path(), index)).expect("replace the clock file");
    }
}

fn start(name: &str) -> (Trial, FakeClocks) {
    let clocks = FakeClocks { dir: tempfile::tempdir().expect("a temporary directory") };
    (0..node_count() as usize).for_each(|index| clocks.set(index, 0));
    let prepare = |specs: &mut [NodeSpec]| {
        for (index, spec) in specs.iter_mut().enumerate() {
            clocks.install(index, spec);
        }
    };
    (Trial::start_prepared(name, node_count(), prepare), clocks)
}

/// Asserts that client-visible timestamps are `hours` ahead of the real time.
fn assert_ahead(trial: &mut Trial, hours: i64) {
    let ahead_ms = registered_ms(&trial.cluster) - real_time_ms();
    let expected_ms = hours * HOUR_MS;
    assert!(
        (ahead_ms - expected_ms).abs() < TOLERANCE_MS,
        "ahead by {ahead_ms} ms instead of {expected_ms} ms"
    );
}

/// Checks that log time advances at 90% of real time, as it must while it is ahead of the leader's wall clock.
fn assert_slewed(cluster: &Cluster) {
    let outer = Instant::now();
    let before_ms = registered_ms(cluster);
    let inner = Instant::now();
    thread::sleep(SAMPLE_INTERVAL);
    let min_elapsed = inner.elapsed();
    let advanced_ms = registered_ms(cluster) - before_ms;
    let slewed_ms = |elapsed: Duration| elapsed.as_millis() as i64 * 9 / 10;
    let expected =
        slewed_ms(min_elapsed) - SLEW_TOLERANCE_MS..=slewed_ms(outer.elapsed()) + SLEW_TOLERANCE_MS;
    assert!(expected.contains(&advanced_ms), "log time advanced by {advanced_ms} ms, expected {expected:?}");
}

/// Registers an instance and returns its client-visible registration timestamp.
fn registered_ms(cluster: &Cluster) -> i64 {
    register_probe(cluster)["leaseInfo"]["registrationTimestamp"].as_i64().expect("a timestamp")
}

/// Registers an instance without a `lastDirtyTimestamp` and reads it back.
fn register_probe(cluster: &Cluster) -> Value {
    let document = Document::new("CLOCK", "i-1");
    let addrs = cluster.addrs();
    until("an instance is registered and read", || {
        for addr in &addrs {
            let registered = document.register().send(*addr).is_ok_and(|response| response.status == 204);
            if !registered {
                continue;
            }
            let mut body = Request::get(&document.path()).accept_json().expect(*addr).value();
            assert_eq!(document.cancel().expect(*addr).status, 200);
            return Ok(body["instance"].take());
        }
        Err("no node accepted the registration".to_owned())
    })
}

fn real_time_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_millis() as i64
}
