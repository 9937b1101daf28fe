//! What one change costs through each interface of a single node.
//!
//! `BENCH_INSTANCES` sets the number of Spring instances (default 50,000), and `BENCH_APP_SIZE` how many each
//! application has (100). A call follows a change of one instance, so it finds the other instances' encodings cached.
//! Every new interface belongs here.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use rs_registry_testkit::webhook::WebhookReceiver;
use rs_registry_testkit::{Cluster, Document, Request, env_value, peak_resident_kib, run_ok, until};
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::clients::{LONG_LEASE_SECS, register, spring_instance};
use super::readers::subscribe;
use super::report;
use crate::common::{format_number, median};

/// The application that changes.
const APP: &str = "APP-0";
const ROUNDS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(120);
/// A node reuses its last evaluation of the alerts for almost this long.
const EVALUATION_AGE: Duration = Duration::from_secs(1);

/// The path of each call, and whether it accepts gzip.
const CALLS: [(&str, bool); 17] = [
    ("/eureka/apps", true),
    ("/eureka/apps/delta", true),
    ("/eureka/apps/APP-0", true),
    ("/eureka/vips/app-0", true),
    ("/api/prometheus", true),
    ("/eureka/apps", false),
    ("/eureka/apps/APP-0", false),
    ("/api/prometheus", false),
    ("/api/prometheus?zone=zone-1", false),
    ("/api/instances?q=10-2-0-77.pods", false),
    ("/api/instances", false),
    ("/api/alerts", false),
    ("/api/applications", false),
    ("/api/applications/APP-0", false),
    ("/api/watch", false),
    ("/metrics", false),
    ("/api/backup", false),
];

struct Bench {
    addr: SocketAddr,
    pid: u32,
    app_size: usize,
    changes: usize,
}

pub fn interfaces(cluster: &mut Cluster, runtime: &Runtime) {
    let instances: usize = env_value("BENCH_INSTANCES").unwrap_or(50_000);
    let app_size = env_value("BENCH_APP_SIZE").unwrap_or(100).min(instances);
    let node = &cluster.nodes[0];
    let mut bench = Bench { addr: node.spec.http, pid: node.pid(), app_size, changes: 0 };
    let documents: Vec<Document> = (0..instances).map(|number| bench.document(number)).collect();
    register(runtime, &[bench.addr], &documents);
    report(
        format!("{instances} instances, {app_size} per application"),
        "node CPU; elapsed; first call's CPU",
    );
    for (path, accepts_gzip) in CALLS {
        bench.measure_call(path, accepts_gzip);
    }
    report("peak RSS", format!("{} MiB", peak_resident_kib(bench.pid) / 1024));
    bench.measure_commands(cluster);
    bench.measure_subscribers(cluster, runtime);
}

impl Bench {
    fn document(&self, number: usize) -> Document {
        spring_instance(&format!("APP-{}", number / self.app_size), number, LONG_LEASE_SECS)
    }

    /// Moves an instance of [`APP`] to a new port, which every interface shows.
    fn change(&mut self) {
        self.changes += 1;
        let port = json!({"$": 9000 + self.changes, "@enabled": "true"});
        let document = self.document(self.changes * 997 % self.app_size).set("port", port);
        assert_eq!(document.register().expect(self.addr).status, 204);
    }

    /// Reports the medians of `work`, without its first round, which fills the caches.
    fn measure(&mut self, label: &str, prepare: impl Fn(&mut Self), mut work: impl FnMut(&mut Self)) {
        let mut cpu_ms = Vec::new();
        let mut elapsed_ms = Vec::new();
        for _ in 0..=ROUNDS {
            prepare(self);
            let cost = Cost::of(self.pid, || work(self));
            cpu_ms.push(cost.cpu_ms);
            elapsed_ms.push(cost.elapsed_ms);
        }
        let [cpu, elapsed] =
            [&cpu_ms, &elapsed_ms].map(|ms| format_number(median(&ms[1..]).expect("rounds")));
        report(label, format!("{cpu} ms; {elapsed} ms; {} ms", format_number(cpu_ms[0])));
    }

    fn measure_call(&mut self, path: &str, accepts_gzip: bool) {
        let encoding = if accepts_gzip { "gzip" } else { "identity" };
        let request =
            Request::get(path).accept_json().header("Accept-Encoding", encoding).read_timeout(TIMEOUT);
        let evaluates_alerts = matches!(path, "/api/alerts" | "/api/applications");
        let prepare = |bench: &mut Self| {
            if evaluates_alerts {
                thread::sleep(EVALUATION_AGE);
            }
            bench.change();
        };
        let call = |bench: &mut Self| assert_eq!(request.expect(bench.addr).status, 200, "{path}");
        self.measure(&format!("GET {path}, {encoding}"), prepare, call);
    }

    /// The elapsed time includes the work of the command itself.
    fn measure_commands(&mut self, cluster: &Cluster) {
        let url = format!("http://{}", self.addr);
        let run = |line: &str| run_ok(&line.split(' ').collect::<Vec<_>>());
        for command in ["get", "get -o json", "get apps"] {
            self.measure(command, Self::change, |_| drop(run(&format!("{command} --urls {url}"))));
        }
        let once = |label: &str, pid: u32, line: &str| {
            let Cost { cpu_ms, elapsed_ms } = Cost::of(pid, || drop(run(line)));
            report(label, format!("{} ms; {} ms", format_number(cpu_ms), format_number(elapsed_ms)));
        };
        // Beyond 10,000 instances, a command must select fewer.
        if self.app_size <= 30_000 {
            let selector = format!("{APP} --match zone=zone-1 --urls {url}");
            once("drain of a zone", self.pid, &format!("drain {selector} --settle 0s --known-callers"));
            once("put-status of that zone", self.pid, &format!("put-status {selector} remove"));
        }
        let backup = cluster.scratch("backup").display().to_string();
        once("backup", self.pid, &format!("backup --out {backup} --urls {url}"));
        let restored = cluster.scratch("restored").display().to_string();
        let node = format!("--data-dir {restored} --node-id 1 --initial-cluster 1=127.0.0.1:1");
        once("restore", self.pid, &format!("restore --in {backup} {node} --same-name"));
        let target = Cluster::start_prepared(1, |specs| specs[0].configure_for_benchmark());
        let import = format!("import --from {url}/eureka --to http://{}", target.addrs()[0]);
        once("import, with the CPU of its target", target.nodes[0].pid(), &import);
    }

    /// A subscriber is sent the change, so these include the registration.
    fn measure_subscribers(&mut self, cluster: &mut Cluster, runtime: &Runtime) {
        self.measure("a change without subscribers", |_| {}, Self::change);

        let watch = |bench: &Self, query: &str| {
            let request = Request::get(&format!("/api/watch?app={APP}{query}")).read_timeout(TIMEOUT);
            request.expect(bench.addr).value()["position"].as_str().expect("a position").to_owned()
        };
        let mut position = watch(self, "");
        self.measure(
            "a change and a watcher's poll",
            |_| {},
            |bench| {
                bench.change();
                position = watch(bench, &format!("&position={position}"));
            },
        );

        let (arrived, mut arrivals) = mpsc::unbounded_channel();
        let subscription = runtime.spawn(subscribe(self.addr, APP, 0, arrived));
        arrivals.blocking_recv().expect("the initial endpoints");
        self.measure(
            "a change and its xDS endpoints",
            |_| {},
            |bench| {
                bench.change();
                arrivals.blocking_recv().expect("the changed endpoints");
            },
        );
        subscription.abort();

        let receiver = WebhookReceiver::start(0);
        let config = cluster.scratch("webhook.toml");
        fs::write(&config, format!("[[webhook]]\nurl = \"http://{}/\"\n", receiver.addr))
            .expect("a config file");
        let node = &mut cluster.nodes[0];
        node.spec.extra_flags.extend(["--config".to_owned(), config.display().to_string()]);
        node.restart();
        node.wait_ready();
        self.pid = node.pid();
        let deliveries = || receiver.requests.lock().expect("lock poisoned").len();
        self.measure(
            "a change and its webhook",
            |_| thread::sleep(EVALUATION_AGE),
            |bench| {
                let before = deliveries();
                bench.change();
                until("the change is delivered", || {
                    if deliveries() > before { Ok(()) } else { Err(String::new()) }
                });
            },
        );
    }
}

struct Cost {
    cpu_ms: f64,
    elapsed_ms: f64,
}

impl Cost {
    fn of(pid: u32, work: impl FnOnce()) -> Self {
        let before = thread_cpu_ns(pid);
        let start = Instant::now();
        work();
        let elapsed_ms = start.elapsed().as_secs_f64() * 1e3;
        let after = thread_cpu_ns(pid);
        let cpu_ns: u64 = after.iter().map(|(thread, ns)| ns - before.get(thread).unwrap_or(&0)).sum();
        Self { cpu_ms: cpu_ns as f64 / 1e6, elapsed_ms }
    }
}

/// The CPU time of each thread. The process's own total has a resolution of 10 ms.
fn thread_cpu_ns(pid: u32) -> BTreeMap<String, u64> {
    let read = |thread: &Path| -> Option<u64> {
        fs::read_to_string(thread.join("schedstat")).ok()?.split(' ').next()?.parse().ok()
    };
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the node's threads").flatten();
    threads
        .filter_map(|thread| Some((thread.file_name().into_string().ok()?, read(&thread.path())?)))
        .collect()
}
