//! Runs a chaos trial: keeps a cluster under load, injects the test's faults, and checks the invariants.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::{Cluster, Document, NodeSpec, Request, TestDir, client_runtime, env_value, until};
use tokio::runtime::Runtime;

use super::checker::{self, RegistrationTimes};
use super::load::{self, LEASES, RenewalLoad};
use super::recorder::TrialRecorder;
use super::topology::{self, node_count};
use super::{LEASE, LEASE_SECS};

/// Instances registered before each fault and never renewed.
const DEAD_PER_FAULT: usize = 5;

pub struct Trial {
    name: String,
    // Declared before `cluster` so that the clients stop before the nodes.
    runtime: Runtime,
    pub cluster: Cluster,
    rng: StdRng,
    load: RenewalLoad,
    recorder: Arc<TrialRecorder>,
    registered: Arc<RegistrationTimes>,
    dead: Vec<Document>,
    faults: usize,
}

impl Trial {
    pub fn start(name: &str) -> Self {
        Self::start_prepared(name, node_count(), |_| {})
    }

    /// Like [`Trial::start`], with a custom cluster size.
    pub fn start_sized(name: &str, size: u64) -> Self {
        Self::start_prepared(name, size, |_| {})
    }

    /// Like [`Trial::start`], but lets `prepare` modify the node specs first.
    pub fn start_prepared(name: &str, size: u64, prepare: impl FnOnce(&mut [NodeSpec])) -> Self {
        let seed = seed();
        // Start with a newline, because the test runner prints the test name without one.
        println!("\nchaos: {name}: SEED={seed}");
        let cluster = Cluster::start_in(self::directory(name, seed), size, |specs| {
            for spec in specs.iter_mut() {
                spec.environment.push(("RS_REGISTRY_SELF_PRESERVATION".to_owned(), "false".to_owned()));
            }
            topology::assign_versions(specs);
            prepare(specs);
        });
        let runtime = client_runtime();
        let addrs = cluster.addrs();
        let recorder = Arc::new(TrialRecorder::new());
        let context = runtime.enter();
        let load = RenewalLoad::start(&addrs, recorder.clone(), seed);
        wait_for_renewals(&load, &recorder, Instant::now());
        let registered = Arc::new(initial_registrations(addrs[0]));
        checker::start(&addrs, &registered, &recorder);
        drop(context);
        let rng = StdRng::seed_from_u64(seed);
        let (dead, faults) = (Vec::new(), 0);
        Self { name: name.to_owned(), runtime, cluster, rng, load, recorder, registered, dead, faults }
    }

    /// Registers a few instances that are never renewed and calls `inject` after a random delay. Then waits
    /// until every client has renewed its lease and the dead instances have expired on every node.
    pub fn with_fault<T>(&mut self, inject: impl FnOnce(&mut Self) -> T) -> T {
        topology::restore_leader_version(&mut self.cluster);
        thread::sleep(LEASE.mul_f32(self.rng.random::<f32>() / 4.0));
        self.register_dead();
        self.faults += 1;
        let injected = inject(self);
        self.recover();
        injected
    }

    /// Lets one node reject reads. By docs/reference/semantics.md, "a node that knows of newer data elsewhere" does.
    pub fn expect_stale_node(&self, index: usize) {
        self.recorder.stale_node.set(self.cluster.addrs()[index]).expect("only one stale node");
    }

    /// Holds the current fault for `duration` while the load continues.
    pub fn hold(&self, duration: Duration) {
        thread::sleep(duration);
        self.recorder.assert_no_violations();
    }

    /// Waits until every client has renewed its lease again.
    pub fn wait_for_renewals(&self) {
        wait_for_renewals(&self.load, &self.recorder, Instant::now());
    }

    /// Waits until a node other than `old` is the leader, and returns its index.
    pub fn wait_for_new_leader(&mut self, old: usize) -> usize {
        let nodes = &self.cluster.nodes;
        until("a new leader is elected", || {
            let is_leader = |index: &usize| nodes[*index].view().is_ok_and(|view| view.is_leader());
            let others = (0..nodes.len()).filter(|index| *index != old);
            others.into_iter().find(is_leader).ok_or_else(|| "no new leader".to_owned())
        })
    }

    /// Picks a random instance that the load keeps renewing.
    pub fn live_document(&mut self) -> Document {
        load::document(self.rng.random_range(0..LEASES))
    }

    /// Asserts that no node ever lost a live lease and that all nodes have the same state. Prints a summary.
    pub fn finish(mut self) {
        // First, because these say when each lease was lost.
        self.recorder.assert_no_violations();
        for addr in self.cluster.addrs() {
            let actual = self.shown(addr);
            assert!(actual == *self.registered, "{addr} differs from the initial registrations: {actual:?}");
        }
        self.recorder.assert_no_violations();
        self.runtime.shutdown_background();
        self.cluster.assert_states_equal();
        println!(
            "chaos: {}: {} fault{}, {} leases, {} renewals, {} reads, 0 false expiries; {} dead leases ended; {}",
            self.name,
            self.faults,
            if self.faults == 1 { "" } else { "s" },
            format_count(LEASES as u64),
            format_count(self.recorder.renewals()),
            format_count(self.recorder.reads()),
            self.faults * DEAD_PER_FAULT,
            self.recorder.latency_summary(),
        );
    }

    fn shown(&self, addr: SocketAddr) -> RegistrationTimes {
        let response = Request::get("/eureka/apps").accept_json().expect(addr);
        checker::registered(&response.body, |id| self.registered.contains_key(id)).expect("a valid body")
    }

    fn register_dead(&mut self) {
        let leader = self.cluster.leader();
        let addr = self.cluster.addrs()[leader];
        for number in 0..DEAD_PER_FAULT {
            let id = format!("dead-{}-{number}", self.faults);
            let document = Document::new("DEAD", &id).lease_secs(LEASE_SECS);
            assert_eq!(document.register().expect(addr).status, 204, "{id}");
            self.dead.push(document);
        }
    }

    fn recover(&mut self) {
        self.wait_for_renewals();
        for document in self.dead.drain(..) {
            for addr in self.cluster.addrs() {
                until(&format!("{} expires at {addr}", document.id), || {
                    self.recorder.assert_no_violations();
                    match document.read().send(addr).map_err(|error| error.to_string())?.status {
                        404 => Ok(()),
                        status => Err(format!("got status {status}")),
                    }
                });
            }
        }
        self.recorder.assert_no_violations();
    }
}

fn wait_for_renewals(load: &RenewalLoad, recorder: &TrialRecorder, since: Instant) {
    until("every client has renewed its lease", || {
        recorder.assert_no_violations();
        match load.unrenewed_since(since) {
            0 => Ok(()),
            unrenewed => Err(format!("{unrenewed} not renewed")),
        }
    });
}

fn initial_registrations(addr: SocketAddr) -> RegistrationTimes {
    let response = Request::get("/eureka/apps?consistency=linearizable").accept_json().expect(addr);
    let registered = checker::registered(&response.body, |_| true).expect("a valid body");
    assert_eq!(registered.len(), LEASES);
    registered
}

/// Formats a number with thousands separators.
pub fn format_count(number: u64) -> String {
    let digits = number.to_string();
    let mut formatted = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            formatted.push(',');
        }
        formatted.push(digit);
    }
    formatted
}

/// Returns the seed from the `SEED` environment variable, or a random one.
pub fn seed() -> u64 {
    env_value("SEED").unwrap_or_else(|| rand::random::<u32>().into())
}

/// Creates `target/chaos/NAME-SEED` for the nodes' logs and data. It is retained if the test fails.
pub fn directory(name: &str, seed: u64) -> TestDir {
    let words = name.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let directory = TestDir::named("chaos", &format!("{}-{seed}", words.join("-")));
    let file = directory.path().join("seed");
    fs::write(&file, format!("{seed}\n")).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    directory
}
