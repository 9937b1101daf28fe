use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_core::view::View;

use super::*;
use crate::readers::{CacheBehavior, ReadRequester, ReaderQuery, ReaderTracker};

const STEP: Duration = Duration::from_millis(50);
const INTERVAL_STEPS: u32 = 100;
const CHANGE: u64 = 2;
const REQUESTER: ReadRequester<'static> = ReadRequester {
    address: std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 9)),
    agent: "Steeltoe",
    cookie: None,
};

/// One of several identical callers at one address.
#[derive(Debug, Clone, Default)]
struct Process {
    first_step: u32,
    /// It loses its cookie and moves to the next node before each fetch whose number is a multiple of this.
    session_fetches: u32,
    /// It fetches nothing from this step on.
    hangs_at: Option<u32>,
    node: usize,
    cookie: Option<ReaderId>,
    index: u64,
    fetched_at: u32,
}

impl Process {
    fn advance(&mut self, nodes: &[ReaderTracker], step: u32, index: u64, now: Instant) {
        let Some(age) = step.checked_sub(self.first_step) else { return };
        if age % INTERVAL_STEPS != 0 || self.hangs_at.is_some_and(|hangs_at| step >= hangs_at) {
            return;
        }
        if (age / INTERVAL_STEPS).is_multiple_of(self.session_fetches) {
            self.cookie = None;
            self.node = (self.node + 1) % nodes.len();
        }
        let behavior = if age == 0 { CacheBehavior::FillsCache } else { CacheBehavior::HasCache };
        let requester = ReadRequester { cookie: self.cookie, ..REQUESTER };
        let reading = nodes[self.node].begin(requester, Interest::Everything, behavior, now);
        self.cookie = self.cookie.or(reading.new_cookie());
        reading.delivered(index, now);
        self.index = index;
        self.fetched_at = step;
    }
}

fn has_pending_readers(nodes: &[ReaderTracker], lost: &mut LostCookies, now: Instant) -> bool {
    let behind: Vec<_> =
        nodes.iter().flat_map(|node| node.behind(CHANGE, now)).map(|reader| (1, reader)).collect();
    let mut reported = ClusterReaders { total: behind.len(), behind, ..ClusterReaders::default() };
    if !late_readers(&reported, now).is_empty() {
        let fetches = |node: &ReaderTracker| node.fetches_of([REQUESTER.id()], &ReaderQuery::default(), now);
        let clients = ReadersAtAddresses {
            readers: nodes.iter().flat_map(|node| node.list(now)).collect(),
            without_cookie: nodes.iter().flat_map(fetches).collect(),
        };
        lost.recognize(&clients, now);
    }
    lost.apply(&mut reported, CHANGE);
    reported.total > 0
}

/// Runs a drain from `change_step`, and returns the step at which it has no caller left to wait for.
fn drain(processes: &mut [Process], change_step: u32) -> u32 {
    let nodes: [ReaderTracker; 3] =
        std::array::from_fn(|_| ReaderTracker::new(|| Arc::new(View::default()), false));
    let start = Instant::now();
    let mut lost = LostCookies::default();
    for step in 0..change_step + 20 * INTERVAL_STEPS {
        let now = start + STEP * step;
        let index = if step < change_step { 1 } else { CHANGE };
        for process in processes.iter_mut() {
            process.advance(&nodes, step, index, now);
        }
        if step >= change_step && !has_pending_readers(&nodes, &mut lost, now) {
            return step;
        }
    }
    panic!("the drain never ends: {processes:?}");
}

#[test]
fn drain_ends_soon_after_callers_have_fetched_without_their_cookies() {
    for count in [1, 4] {
        let caller = |number| Process { first_step: 6 * number, session_fetches: 4, ..Process::default() };
        let mut processes: Vec<Process> = (0..count).map(caller).collect();
        // Each caller's next fetch is its ninth, which starts a session.
        let ended = drain(&mut processes, 7 * INTERVAL_STEPS + 50);
        let last_fetch = 8 * INTERVAL_STEPS + 6 * (count - 1);
        assert!((last_fetch..last_fetch + INTERVAL_STEPS / 4).contains(&ended), "{count} callers: {ended}");
    }
}

#[test]
fn new_process_does_not_confirm_for_one_that_hangs() {
    let hanging = Process { session_fetches: 99, hangs_at: Some(450), ..Process::default() };
    let new = Process { first_step: 500, session_fetches: 99, ..Process::default() };
    assert!(drain(&mut [hanging, new], 450) > 600);
}

#[test]
fn drain_never_confirms_for_a_caller_that_has_not_fetched() {
    for seed in 0..400 {
        let mut rng = StdRng::seed_from_u64(seed);
        let change_step = rng.random_range(600..1200);
        let mut processes = Vec::new();
        for _ in 0..rng.random_range(1..=6) {
            let first_step = rng.random_range(0..change_step - 2 * INTERVAL_STEPS);
            let hangs_at = rng.random_bool(0.3).then(|| change_step - 20 + rng.random_range(0..160));
            let session_fetches = rng.random_range(2..6);
            processes.push(Process { first_step, session_fetches, hangs_at, ..Process::default() });
        }
        let ended = drain(&mut processes, change_step);
        for process in &processes {
            let has_expired = ended >= process.fetched_at + 2 * INTERVAL_STEPS;
            assert!(process.index == CHANGE || has_expired, "seed {seed}: ended at {ended}: {process:?}");
        }
        if processes.iter().all(|process| process.hangs_at.is_none()) {
            assert!(ended <= change_step + 2 * INTERVAL_STEPS + 1, "seed {seed}: ended at {ended}");
        }
    }
}
