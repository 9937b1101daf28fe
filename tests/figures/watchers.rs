//! Measures watch latency and its CPU cost with thousands of watchers.
//!
//! `WATCHERS` clients (default 10,000) each watch one of `APPS` applications (100), or all of them if
//! `APPS=0`, while `CHANGES` instances per second (100) change for `SECONDS` (20). CPU time covers only the
//! nodes, so it is meaningful on a busy machine; the latencies are not.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rs_registry_testkit::{Request, cpu_time};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::client::{Client, RequestTemplate};
use super::figure::{BenchReport, cluster, runtime, setting};
use super::fleet;

/// The JSON key that precedes the change's timestamp in an event.
const TIMESTAMP_KEY: &[u8] = b"\"updated_ms\":";
/// Upper bound of the delay histogram.
const MAX_DELAY_MS: usize = 10_000;

struct DelayHistogram {
    by_ms: Vec<AtomicU64>,
    active_watchers: AtomicU64,
}

impl DelayHistogram {
    fn percentile(&self, percent: u64) -> usize {
        let counts: Vec<u64> = self.by_ms.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        let rank = counts.iter().sum::<u64>() * percent / 100;
        let mut cumulative = 0;
        counts
            .iter()
            .position(|count| {
                cumulative += count;
                cumulative >= rank
            })
            .unwrap_or(MAX_DELAY_MS)
    }
}

async fn watch(addr: SocketAddr, query: String, delays: Arc<DelayHistogram>) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(addr).await?;
    let request = Request::get(&format!("/api/watch{query}")).header("Accept", "text/event-stream");
    stream.write_all(&request.bytes(addr)).await?;
    let (mut buffer, mut is_watching) = (Vec::with_capacity(16 * 1024), false);
    loop {
        if stream.read_buf(&mut buffer).await? == 0 {
            return Ok(());
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as usize;
        while let Some(end) = buffer.windows(2).position(|end| end == b"\n\n") {
            let event = &buffer[..end];
            if is_watching
                && let Some(at) = event.windows(TIMESTAMP_KEY.len()).position(|part| part == TIMESTAMP_KEY)
            {
                let digits =
                    event[at + TIMESTAMP_KEY.len()..].iter().take_while(|digit| digit.is_ascii_digit());
                let changed_ms = digits.fold(0, |number, digit| number * 10 + usize::from(digit - b'0'));
                let delay = now.saturating_sub(changed_ms).min(MAX_DELAY_MS - 1);
                delays.by_ms[delay].fetch_add(1, Ordering::Relaxed);
            }
            if !is_watching && event.windows(10).any(|part| part == b"event: end") {
                is_watching = true;
                delays.active_watchers.fetch_add(1, Ordering::Relaxed);
            }
            buffer.drain(..end + 2);
        }
    }
}

#[test]
#[ignore = "benchmark"]
fn watchers() {
    let (watchers, apps) = (setting("WATCHERS", 10_000_u64), setting("APPS", 100_usize));
    let (changes, seconds) = (setting("CHANGES", 100_u32), setting("SECONDS", 20_u32));
    // Each watcher needs a file descriptor.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("raise the open file limit");
    let mut report = BenchReport::new("watchers");
    let (cluster, runtime) = (cluster(), runtime());
    let addrs = cluster.addrs();
    let documents = fleet::spring_documents("WATCHED", apps.max(1) * 100, 3600);
    fleet::register(&runtime, &addrs, &documents);
    let delays = Arc::new(DelayHistogram {
        by_ms: (0..MAX_DELAY_MS).map(|_| AtomicU64::new(0)).collect(),
        active_watchers: AtomicU64::new(0),
    });
    let mut streams = JoinSet::new();
    for number in 0..watchers as usize {
        let query = if apps == 0 { String::new() } else { format!("?app=WATCHED-{}", number % apps) };
        streams.spawn_on(watch(addrs[number % 3], query, delays.clone()), runtime.handle());
        if number % 500 == 499 {
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    while delays.active_watchers.load(Ordering::Relaxed) < watchers {
        std::thread::sleep(Duration::from_millis(100));
        if let Some(ended) = streams.try_join_next() {
            panic!("a watch stream closed unexpectedly: {ended:?}");
        }
    }
    let cpu_time = || -> Duration { cluster.nodes.iter().map(|node| cpu_time(node.pid())).sum() };
    let idle = (cpu_time(), Instant::now());
    std::thread::sleep(Duration::from_secs(5));
    let idle = (cpu_time() - idle.0).as_secs_f64() / idle.1.elapsed().as_secs_f64();

    let (start, used) = (Instant::now(), cpu_time());
    runtime.block_on(async {
        let mut client = Client::new(addrs[0]);
        for number in 0..changes * seconds {
            tokio::time::sleep_until((start + Duration::from_secs(1) * number / changes).into()).await;
            let document = &documents[number as usize * 101 % documents.len()];
            let status =
                if (number as usize / documents.len()).is_multiple_of(2) { "OUT_OF_SERVICE" } else { "DOWN" };
            let change = RequestTemplate::put(&format!("{}/status?value={status}", document.path()));
            let response = client.send(&change).await.expect("a response");
            assert_eq!(response.status, 200);
        }
    });
    let elapsed_secs = start.elapsed().as_secs_f64();
    let used = (cpu_time() - used).as_secs_f64() / elapsed_secs;
    std::thread::sleep(Duration::from_secs(1));
    let events: u64 = delays.by_ms.iter().map(|count| count.load(Ordering::Relaxed)).sum();
    report.row("watchers, applications", format!("{watchers}, {apps}"));
    report.row("changes a second", format!("{:.0}", f64::from(changes * seconds) / elapsed_secs));
    report.row("events received", events);
    report.row("processors used by the three nodes, idle", format!("{idle:.2}"));
    report.row("processors used by the three nodes", format!("{used:.2}"));
    for percent in [50, 99] {
        report.row(
            format!("milliseconds until a watcher has a change, p{percent}"),
            delays.percentile(percent),
        );
    }
    report.print();
    drop(streams);
}
