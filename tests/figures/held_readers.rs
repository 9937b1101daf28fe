//! Compares the cost of long polling with plain polling on an idle registry, and measures the cost of reader
//! tracking. `FIGURES_READERS` sets the number of clients (default 10,000).
//!
//! Costs are CPU times, so other processes have little effect. `FIGURES_SECONDS` sets each run's duration.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry::readers::{CacheBehavior, Interest, ReadRequester, ReaderId, ReaderTracker};
use rs_registry_core::view::View;
use rs_registry_testkit::{
    Cluster, Document, ManyReaders, Request, cpu_time, resident_kib, until, until_within,
};
use rustix::time::{ClockId, clock_gettime};

use super::figure::{BenchReport, cluster, runtime, setting};
use super::fleet;

const INSTANCES: usize = 1000;
/// Java clients sleep for their fetch interval after each response.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
const LONG_POLL_PATH: &str = "/eureka/hold-900ms/apps/delta";
const DELTA_PATH: &str = "/eureka/apps/delta";
/// Longer than any measurement, so the connections stay idle.
const IDLE_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The delta retains changes for three minutes.
const EMPTY_DELTA_TIMEOUT: Duration = Duration::from_secs(300);
const TRACKED_READS: u32 = 1_000_000;

/// The cost of a load, summed over all nodes.
struct LoadCost {
    per_sec: f64,
    /// CPU usage as a percentage of one core.
    cpu_percent: f64,
    kib: u64,
}

impl LoadCost {
    fn micros_per_fetch(&self) -> f64 {
        self.cpu_percent * 10_000.0 / self.per_sec
    }
}

fn kib(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(|node| resident_kib(node.pid())).sum()
}

/// Starts the clients, lets each complete two reads as a warm-up, and then measures.
fn measure(cluster: &Cluster, readers: usize, path: &str, interval: Duration) -> LoadCost {
    let load = ManyReaders::start(&cluster.addrs(), readers, path, interval);
    until("all readers have started", || load.all_reached(1));
    thread::sleep(2 * FETCH_INTERVAL);
    let cpu_time = || cluster.nodes.iter().map(|node| cpu_time(node.pid())).sum::<Duration>();
    let (start, responses, before) = (Instant::now(), load.responses(), cpu_time());
    thread::sleep(Duration::from_secs(setting("FIGURES_SECONDS", 20)));
    let (seconds, cpu_time) = (start.elapsed().as_secs_f64(), cpu_time() - before);
    LoadCost {
        per_sec: (load.responses() - responses) as f64 / seconds,
        cpu_percent: cpu_time.as_secs_f64() / seconds * 100.0,
        kib: kib(cluster),
    }
}

/// The CPU time to record one read in the reader list, in microseconds.
fn tracking_micros(readers: usize) -> f64 {
    let list = ReaderTracker::new(|| Arc::new(View::default()), false);
    let cpu_time = || {
        let time = clock_gettime(ClockId::ThreadCPUTime);
        Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or_default())
    };
    let start = cpu_time();
    for number in 0..TRACKED_READS {
        let requester = ReadRequester {
            address: [10, 0, 0, 7].into(),
            agent: "Apache-HttpClient/5.4.4 (Java/21.0.7)",
            cookie: Some(ReaderId::from_u64(u64::from(number) % readers as u64)),
        };
        let now = tokio::time::Instant::now();
        list.begin(requester, Interest::Everything, CacheBehavior::Caches, now)
            .delivered(u64::from(number), now);
    }
    (cpu_time() - start).as_secs_f64() * 1e6 / f64::from(TRACKED_READS)
}

#[test]
#[ignore = "benchmark"]
fn held_readers() {
    let mut report = BenchReport::new("held_readers");
    let count: usize = setting("FIGURES_READERS", 10_000);
    let cluster = cluster();
    fleet::register(&runtime(), &cluster.addrs(), &fleet::spring_documents("HELD", INSTANCES, 3600));
    let renewed = Document::new("RENEWED", "i-1");
    assert_eq!(renewed.register().expect(cluster.nodes[0].spec.http).status, 204);
    until_within(EMPTY_DELTA_TIMEOUT, "the delta is empty", || {
        // Log time advances only when entries are appended.
        assert_eq!(renewed.renew().expect(cluster.nodes[0].spec.http).status, 200);
        let delta = Request::get(DELTA_PATH).accept_json().expect(cluster.nodes[0].spec.http).text();
        if delta.contains("HELD-") { Err(format!("{} bytes", delta.len())) } else { Ok(()) }
    });
    let baseline_kib = kib(&cluster);
    let idle = measure(&cluster, count, DELTA_PATH, IDLE_INTERVAL);
    let long_polling = measure(&cluster, count, LONG_POLL_PATH, FETCH_INTERVAL);
    let polling = measure(&cluster, count, DELTA_PATH, FETCH_INTERVAL);
    let tracking = tracking_micros(count);

    let row = |report: &mut BenchReport, label: &str, cost: &LoadCost| {
        let each = cost.micros_per_fetch();
        let (per_sec, cpu_percent) = (cost.per_sec, cost.cpu_percent);
        report.row(
            format!("{count} clients that {label}"),
            format!("{per_sec:.0} fetches/s, {cpu_percent:.1} % of one core, {each:.1} µs each"),
        );
    };
    row(&mut report, "fetch, and pause for 1 s", &polling);
    row(&mut report, "are held for 0.9 s, and pause for 1 s", &long_polling);
    let polling_cpu_percent = |per_sec: f64| polling.micros_per_fetch() * per_sec / 10_000.0;
    report.row(
        "held clients, beyond as many fetches without a hold",
        format!("{:.1} % of one core", long_polling.cpu_percent - polling_cpu_percent(long_polling.per_sec)),
    );
    report.row(
        "held clients, beyond 10,000 fetches a second",
        format!("{:.1} % of one core", long_polling.cpu_percent - polling_cpu_percent(10_000.0)),
    );
    let each = |cost: &LoadCost| cost.kib.saturating_sub(baseline_kib) as f64 / count as f64;
    report.row("memory of an idle connection", format!("{:.1} KiB", each(&idle)));
    report.row("memory of a held client", format!("{:.1} KiB", each(&long_polling)));
    report.row(
        "noting a read in the list of readers",
        format!("{tracking:.2} µs, {:.1} % of a fetch", tracking / polling.micros_per_fetch() * 100.0),
    );
    report.print();
}
