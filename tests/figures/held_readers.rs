//! Compares the cost of long polling with plain polling on an idle registry, and measures the cost of reader
//! tracking. `FIGURES_READERS` sets the number of clients (default 10,000).
//!
//! Costs are CPU times, so other processes have little effect. `FIGURES_SECONDS` sets each run's duration.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry::readers::{Interest, Keeps, ReaderId, Readers, Requester};
use rs_registry_core::view::View;
use rs_registry_testkit::{
    Cluster, Document, ManyReaders, Request, processor_time, resident_kib, until, until_within,
};
use rustix::time::{ClockId, clock_gettime};

use super::figure::{Figure, cluster, runtime, setting};
use super::fleet;

const INSTANCES: usize = 1000;
/// Java clients sleep for their fetch interval after each response.
const PAUSE: Duration = Duration::from_secs(1);
const HELD: &str = "/eureka/hold-900ms/apps/delta";
const FETCH: &str = "/eureka/apps/delta";
/// Longer than any measurement, so the connections stay idle.
const IDLE: Duration = Duration::from_secs(24 * 3600);
/// The delta retains changes for three minutes.
const DELTA_REACHES: Duration = Duration::from_secs(300);
const LISTED: u32 = 1_000_000;

/// The cost of a load, summed over all nodes.
struct Cost {
    per_sec: f64,
    /// CPU usage as a percentage of one core.
    percent: f64,
    kib: u64,
}

impl Cost {
    fn micros_each(&self) -> f64 {
        self.percent * 10_000.0 / self.per_sec
    }
}

fn kib(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(|node| resident_kib(node.pid())).sum()
}

/// Starts the clients, lets each complete two reads as a warm-up, and then measures.
fn measure(cluster: &Cluster, readers: usize, path: &str, pause: Duration) -> Cost {
    let load = ManyReaders::start(&cluster.addrs(), readers, path, pause);
    until("all readers have started", || load.all_have(1));
    thread::sleep(2 * PAUSE);
    let used = || cluster.nodes.iter().map(|node| processor_time(node.pid())).sum::<Duration>();
    let (begin, answers, before) = (Instant::now(), load.answers(), used());
    thread::sleep(Duration::from_secs(setting("FIGURES_SECONDS", 20)));
    let (seconds, used) = (begin.elapsed().as_secs_f64(), used() - before);
    Cost {
        per_sec: (load.answers() - answers) as f64 / seconds,
        percent: used.as_secs_f64() / seconds * 100.0,
        kib: kib(cluster),
    }
}

/// The CPU time to record one read in the reader list, in microseconds.
fn listing_micros(readers: usize) -> f64 {
    let list = Readers::new(|| Arc::new(View::default()), false);
    let used = || {
        let time = clock_gettime(ClockId::ThreadCPUTime);
        Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or_default())
    };
    let begin = used();
    for number in 0..LISTED {
        let who = Requester {
            address: [10, 0, 0, 7].into(),
            agent: "Apache-HttpClient/5.4.4 (Java/21.0.7)",
            cookie: Some(ReaderId::from_u64(u64::from(number) % readers as u64)),
        };
        let now = tokio::time::Instant::now();
        list.begin(who, Interest::Everything, Keeps::List, now).delivered(u64::from(number), now);
    }
    (used() - begin).as_secs_f64() * 1e6 / f64::from(LISTED)
}

#[test]
#[ignore = "a measurement"]
fn held_readers() {
    let mut figure = Figure::begin("held_readers");
    let count: usize = setting("FIGURES_READERS", 10_000);
    let cluster = cluster();
    fleet::register(&runtime(), &cluster.addrs(), &fleet::spring_documents("HELD", INSTANCES, 3600));
    let renewed = Document::new("RENEWED", "i-1");
    assert_eq!(renewed.register().expect(cluster.nodes[0].spec.http).status, 204);
    until_within(DELTA_REACHES, "the delta is empty", || {
        // Log time advances only when entries are appended.
        assert_eq!(renewed.renew().expect(cluster.nodes[0].spec.http).status, 200);
        let delta = Request::get(FETCH).accept_json().expect(cluster.nodes[0].spec.http).text();
        if delta.contains("HELD-") { Err(format!("{} bytes", delta.len())) } else { Ok(()) }
    });
    let alone = kib(&cluster);
    let idle = measure(&cluster, count, FETCH, IDLE);
    let held = measure(&cluster, count, HELD, PAUSE);
    let fetching = measure(&cluster, count, FETCH, PAUSE);
    let listing = listing_micros(count);

    let row = |figure: &mut Figure, what: &str, cost: &Cost| {
        let each = cost.micros_each();
        let (per_sec, percent) = (cost.per_sec, cost.percent);
        figure.row(
            format!("{count} clients that {what}"),
            format!("{per_sec:.0} fetches/s, {percent:.1} % of one core, {each:.1} µs each"),
        );
    };
    row(&mut figure, "fetch, and pause for 1 s", &fetching);
    row(&mut figure, "are held for 0.9 s, and pause for 1 s", &held);
    let as_fetches = |per_sec: f64| fetching.micros_each() * per_sec / 10_000.0;
    figure.row(
        "held clients, beyond as many fetches without a hold",
        format!("{:.1} % of one core", held.percent - as_fetches(held.per_sec)),
    );
    figure.row(
        "held clients, beyond 10,000 fetches a second",
        format!("{:.1} % of one core", held.percent - as_fetches(10_000.0)),
    );
    let each = |cost: &Cost| cost.kib.saturating_sub(alone) as f64 / count as f64;
    figure.row("memory of an idle connection", format!("{:.1} KiB", each(&idle)));
    figure.row("memory of a held client", format!("{:.1} KiB", each(&held)));
    figure.row(
        "noting a read in the list of readers",
        format!("{listing:.2} µs, {:.1} % of a fetch", listing / fetching.micros_each() * 100.0),
    );
    figure.end();
}
