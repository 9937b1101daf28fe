//! Measures change propagation latency to unmodified Spring clients that long-poll with a 1 s fetch interval.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::{Cluster, Document, Samples, until};
use serde_json::json;

use super::application::Application;
use super::program::{DEFAULT_OF_BOOT_3, DEFAULT_OF_BOOT_4, java};

const CHANGES: usize = 100;
const SEED: u64 = 1;
/// One long poll plus the client's delay before the next. Changes are spread randomly over this cycle.
const CYCLE: Duration = Duration::from_millis(1900);
const LOOK_INTERVAL: Duration = Duration::from_millis(4);
const LOOKS: usize = 100;

/// Far above typical results, to tolerate a busy machine.
const MEAN_LIMIT: Duration = Duration::from_secs(3);
const LONGEST_LIMIT: Duration = Duration::from_secs(20);

/// Far below the roughly 100 long polls that changes typically complete in one run.
const MIN_ENDED_HOLDS: f64 = 20.0;

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn spring_learns_of_changes_within_a_second() {
    let mut run = Run::start();
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut delays = Vec::new();
    for change in 0..CHANGES {
        if change == CHANGES / 2 {
            run.kill_node_of_client();
            // Unmeasured: the clients have failed over once they see this change.
            run.change();
        }
        thread::sleep(CYCLE.mul_f64(rng.random()));
        delays.extend(run.change());
    }

    delays.sort_unstable();
    let mean = delays.iter().sum::<Duration>() / u32::try_from(delays.len()).expect("count fits in u32");
    let longest = delays[delays.len() - 1];
    println!("{CHANGES} changes, two clients: mean {mean:.2?}, max {longest:.2?}");
    assert!(mean < MEAN_LIMIT && longest < LONGEST_LIMIT, "{delays:?}");
    let ended_holds: f64 = run
        .running()
        .into_iter()
        .map(|addr| Samples::scrape(addr).value("rs_registry_holds_total{end=\"change\"}"))
        .sum();
    assert!(ended_holds > MIN_ENDED_HOLDS, "only {ended_holds} long polls were completed by a change");
}

struct Run {
    cluster: Cluster,
    clients: Vec<Application>,
    /// The instance that is alternately registered and deregistered.
    instance: Document,
    is_registered: bool,
    changes: usize,
}

impl Run {
    fn start() -> Self {
        let cluster = Cluster::start(3);
        let urls: Vec<String> =
            cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/hold-900ms/")).collect();
        let start = |(line, transport)| {
            let mut command = java(line, transport, &[]);
            command.args([line, line, line, &urls.join(","), "{}"]);
            Application::start(&mut command, cluster.scratch(&format!("{line}.log")))
        };
        let clients = [("boot-3", DEFAULT_OF_BOOT_3), ("boot-4", DEFAULT_OF_BOOT_4)].map(start).into();
        let instance = Document::new("STOCK", "stock-1").set("vipAddress", json!("stock"));
        Self { cluster, clients, instance, is_registered: false, changes: 0 }
    }

    fn running(&mut self) -> Vec<SocketAddr> {
        let nodes = self.cluster.nodes.iter_mut();
        nodes.filter_map(|node| node.is_running().then_some(node.spec.http)).collect()
    }

    /// Makes a change through one node and returns how long each client took to see it.
    fn change(&mut self) -> Vec<Duration> {
        let running = self.running();
        let addr = running[self.changes % running.len()];
        self.changes += 1;
        let request = if self.is_registered { self.instance.cancel() } else { self.instance.register() };
        let start = Instant::now();
        until("the change is accepted", || match request.send(addr) {
            // A retried deregistration gets 404 if the earlier response was lost.
            Ok(answer) if answer.status < 300 || (self.is_registered && answer.status == 404) => Ok(()),
            other => Err(format!("{other:?}")),
        });
        self.is_registered = !self.is_registered;

        let wanted = if self.is_registered { vec![self.instance.id.clone()] } else { Vec::new() };
        let mut delays = vec![None; self.clients.len()];
        until("the clients see the change", || {
            // Poll faster than `until` does, for better resolution.
            for _ in 0..LOOKS {
                for (client, delay) in self.clients.iter_mut().zip(&mut delays) {
                    if delay.is_none() && client.ask::<Vec<String>>("see", &[&self.instance.app])? == wanted {
                        *delay = Some(start.elapsed());
                    }
                }
                if let Some(delays) = delays.iter().copied().collect() {
                    return Ok(delays);
                }
                thread::sleep(LOOK_INTERVAL);
            }
            Err(format!("{delays:?}"))
        })
    }

    fn kill_node_of_client(&mut self) {
        let url: String = self.clients[0].ask("node", &[]).unwrap_or_else(|error| panic!("{error}"));
        let place = self.cluster.addrs().iter().position(|addr| url.contains(&addr.to_string()));
        self.cluster.nodes[place.unwrap_or_else(|| panic!("no node matches {url}"))].kill();
    }
}
