//! Measures watch latency and its CPU cost with thousands of watchers.
//!
//! `WATCHERS` clients (default 10,000) each watch one of `APPS` applications (100), or all of them if
//! `APPS=0`, while `CHANGES` instances per second (100) change for `SECONDS` (20). CPU time covers only the
//! nodes, so it is meaningful on a busy machine; the latencies are not.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rs_registry_testkit::{Request, processor_time};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::client::{Call, Client};
use super::figure::{Figure, cluster, runtime, setting};
use super::fleet;

/// The JSON key that precedes the change's timestamp in an event.
const TIME: &[u8] = b"\"updated_ms\":";
/// Upper bound of the delay histogram.
const LONGEST_MS: usize = 10_000;

struct Delays {
    by_ms: Vec<AtomicU64>,
    watching: AtomicU64,
}

impl Delays {
    fn percentile(&self, percent: u64) -> usize {
        let counts: Vec<u64> = self.by_ms.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        let wanted = counts.iter().sum::<u64>() * percent / 100;
        let mut seen = 0;
        counts
            .iter()
            .position(|count| {
                seen += count;
                seen >= wanted
            })
            .unwrap_or(LONGEST_MS)
    }
}

async fn watch(addr: SocketAddr, query: String, delays: Arc<Delays>) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(addr).await?;
    let request = Request::get(&format!("/api/watch{query}")).header("Accept", "text/event-stream");
    stream.write_all(&request.bytes(addr)).await?;
    let (mut heard, mut is_watching) = (Vec::with_capacity(16 * 1024), false);
    loop {
        if stream.read_buf(&mut heard).await? == 0 {
            return Ok(());
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as usize;
        while let Some(end) = heard.windows(2).position(|end| end == b"\n\n") {
            let event = &heard[..end];
            if is_watching && let Some(at) = event.windows(TIME.len()).position(|part| part == TIME) {
                let digits = event[at + TIME.len()..].iter().take_while(|digit| digit.is_ascii_digit());
                let changed = digits.fold(0, |number, digit| number * 10 + usize::from(digit - b'0'));
                let delay = now.saturating_sub(changed).min(LONGEST_MS - 1);
                delays.by_ms[delay].fetch_add(1, Ordering::Relaxed);
            }
            if !is_watching && event.windows(10).any(|part| part == b"event: end") {
                is_watching = true;
                delays.watching.fetch_add(1, Ordering::Relaxed);
            }
            heard.drain(..end + 2);
        }
    }
}

#[test]
#[ignore = "measures"]
fn watchers() {
    let (watchers, apps) = (setting("WATCHERS", 10_000_u64), setting("APPS", 100_usize));
    let (changes, seconds) = (setting("CHANGES", 100_u32), setting("SECONDS", 20_u32));
    // Each watcher needs a file descriptor.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("raise the open file limit");
    let mut figure = Figure::begin("watchers");
    let (cluster, runtime) = (cluster(), runtime());
    let addrs = cluster.addrs();
    let documents = fleet::spring_documents("WATCHED", apps.max(1) * 100, 3600);
    fleet::register(&runtime, &addrs, &documents);
    let delays = Arc::new(Delays {
        by_ms: (0..LONGEST_MS).map(|_| AtomicU64::new(0)).collect(),
        watching: AtomicU64::new(0),
    });
    let mut streams = JoinSet::new();
    for number in 0..watchers as usize {
        let query = if apps == 0 { String::new() } else { format!("?app=WATCHED-{}", number % apps) };
        streams.spawn_on(watch(addrs[number % 3], query, delays.clone()), runtime.handle());
        if number % 500 == 499 {
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    while delays.watching.load(Ordering::Relaxed) < watchers {
        std::thread::sleep(Duration::from_millis(100));
        if let Some(ended) = streams.try_join_next() {
            panic!("a watch stream closed unexpectedly: {ended:?}");
        }
    }
    let processor = || -> Duration { cluster.nodes.iter().map(|node| processor_time(node.pid())).sum() };
    let idle = (processor(), Instant::now());
    std::thread::sleep(Duration::from_secs(5));
    let idle = (processor() - idle.0).as_secs_f64() / idle.1.elapsed().as_secs_f64();

    let (begin, used) = (Instant::now(), processor());
    runtime.block_on(async {
        let mut client = Client::new(addrs[0]);
        for number in 0..changes * seconds {
            tokio::time::sleep_until((begin + Duration::from_secs(1) * number / changes).into()).await;
            let document = &documents[number as usize * 101 % documents.len()];
            let status =
                if (number as usize / documents.len()).is_multiple_of(2) { "OUT_OF_SERVICE" } else { "DOWN" };
            let change = Call::put(&format!("{}/status?value={status}", document.path()));
            let answer = client.send(&change).await.expect("a response");
            assert_eq!(answer.status, 200);
        }
    });
    let took = begin.elapsed().as_secs_f64();
    let used = (processor() - used).as_secs_f64() / took;
    std::thread::sleep(Duration::from_secs(1));
    let events: u64 = delays.by_ms.iter().map(|count| count.load(Ordering::Relaxed)).sum();
    figure.row("watchers, applications", format!("{watchers}, {apps}"));
    figure.row("changes a second", format!("{:.0}", f64::from(changes * seconds) / took));
    figure.row("events received", events);
    figure.row("processors used by the three nodes, idle", format!("{idle:.2}"));
    figure.row("processors used by the three nodes", format!("{used:.2}"));
    for percent in [50, 99] {
        figure.row(
            format!("milliseconds until a watcher has a change, p{percent}"),
            delays.percentile(percent),
        );
    }
    figure.end();
    drop(streams);
}
