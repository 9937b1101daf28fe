//! Measures change propagation latency to unmodified Spring clients that long-poll with a 1 s fetch interval.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::{Cluster, Document, MetricSamples, until};
use serde_json::json;

use super::application::ClientProcess;
use super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, java};

const CHANGES: usize = 100;
const SEED: u64 = 1;
/// One long poll plus the client's delay before the next. Changes are spread randomly over this cycle.
const POLL_CYCLE: Duration = Duration::from_millis(1900);
const POLL_INTERVAL: Duration = Duration::from_millis(4);
const POLLS_PER_ATTEMPT: usize = 100;

/// Far above typical results, to tolerate a busy machine.
const MAX_MEAN_DELAY: Duration = Duration::from_secs(3);
const MAX_DELAY: Duration = Duration::from_secs(20);

/// Far below the roughly 100 long polls that changes typically complete in one run.
const MIN_WOKEN_LONG_POLLS: f64 = 20.0;

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_sees_changes_within_a_second() {
    let mut run = PropagationTest::start();
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut delays = Vec::new();
    for change in 0..CHANGES {
        if change == CHANGES / 2 {
            run.kill_connected_node();
            // Unmeasured: the clients have failed over once they see this change.
            run.change();
        }
        thread::sleep(POLL_CYCLE.mul_f64(rng.random()));
        delays.extend(run.change());
    }

    delays.sort_unstable();
    let mean = delays.iter().sum::<Duration>() / u32::try_from(delays.len()).expect("count fits in u32");
    let max = delays[delays.len() - 1];
    println!("{CHANGES} changes, two clients: mean {mean:.2?}, max {max:.2?}");
    assert!(mean < MAX_MEAN_DELAY && max < MAX_DELAY, "{delays:?}");
    let woken_long_polls: f64 = run
        .running_addrs()
        .into_iter()
        .map(|addr| MetricSamples::scrape(addr).value("rs_registry_holds_total{end=\"change\"}"))
        .sum();
    assert!(
        woken_long_polls > MIN_WOKEN_LONG_POLLS,
        "only {woken_long_polls} long polls were completed by a change"
    );
}

struct PropagationTest {
    cluster: Cluster,
    clients: Vec<ClientProcess>,
    /// The instance that is alternately registered and deregistered.
    instance: Document,
    is_registered: bool,
    changes: usize,
}

impl PropagationTest {
    fn start() -> Self {
        let cluster = Cluster::start_on_separate_hosts(3);
        let urls: Vec<String> =
            cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/hold-900ms/")).collect();
        let start = |(line, transport)| {
            let mut command = java(line, transport, &[]);
            command.args([line, line, line, &urls.join(","), "{}"]);
            ClientProcess::start(&mut command, cluster.scratch(&format!("{line}.log")))
        };
        let clients =
            [("boot-3", BOOT_3_DEFAULT_TRANSPORT), ("boot-4", BOOT_4_DEFAULT_TRANSPORT)].map(start).into();
        let instance = Document::new("STOCK", "stock-1").set("vipAddress", json!("stock"));
        Self { cluster, clients, instance, is_registered: false, changes: 0 }
    }

    fn running_addrs(&mut self) -> Vec<SocketAddr> {
        let nodes = self.cluster.nodes.iter_mut();
        nodes.filter_map(|node| node.is_running().then_some(node.spec.http)).collect()
    }

    /// Makes a change through one node and returns how long each client took to see it.
    fn change(&mut self) -> Vec<Duration> {
        let running_addrs = self.running_addrs();
        let addr = running_addrs[self.changes % running_addrs.len()];
        self.changes += 1;
        let request = if self.is_registered { self.instance.cancel() } else { self.instance.register() };
        let start = Instant::now();
        until("the change is accepted", || match request.send(addr) {
            // A retried deregistration gets 404 if the earlier response was lost.
            Ok(response) if response.status < 300 || (self.is_registered && response.status == 404) => Ok(()),
            other => Err(format!("{other:?}")),
        });
        self.is_registered = !self.is_registered;

        let expected = if self.is_registered { vec![self.instance.id.clone()] } else { Vec::new() };
        let mut delays = vec![None; self.clients.len()];
        until("the clients see the change", || {
            // Poll faster than `until` does, for better resolution.
            for _ in 0..POLLS_PER_ATTEMPT {
                for (client, delay) in self.clients.iter_mut().zip(&mut delays) {
                    if delay.is_none()
                        && client.query::<Vec<String>>("see", &[&self.instance.app])? == expected
                    {
                        *delay = Some(start.elapsed());
                    }
                }
                if let Some(delays) = delays.iter().copied().collect() {
                    return Ok(delays);
                }
                thread::sleep(POLL_INTERVAL);
            }
            Err(format!("{delays:?}"))
        })
    }

    fn kill_connected_node(&mut self) {
        let url: String = self.clients[0].query("node", &[]).unwrap_or_else(|error| panic!("{error}"));
        let index = self.cluster.addrs().iter().position(|addr| url.contains(&addr.to_string()));
        self.cluster.nodes[index.unwrap_or_else(|| panic!("no node matches {url}"))].kill();
    }
}
