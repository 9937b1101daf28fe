//! Tests service calls by name through Spring Cloud LoadBalancer with default settings. It balances calls
//! across the instances known to the Eureka client and refreshes that list every 35 s.
//!
//! The caller accepts these commands in addition to the common ones:
//!
//! | command | reply |
//! | --- | --- |
//! | `call BY SERVICE COUNT` | the number of calls served by each instance, and the errors of failed calls |
//! | `node` | the URL of the node used for the last registry fetch, as a JSON string |

use std::process::Command;

use rs_registry_testkit::{Cluster, until};

use super::super::application::Application;
use super::super::load::Calls;
use super::super::program::{DEFAULT_OF_BOOT_3, DEFAULT_OF_BOOT_4, Transport, java};

const SERVICE: &str = "stock";
const INSTANCES: [&str; 2] = ["127.0.0.1:stock:1", "127.0.0.1:stock:2"];
const CALLER: &str = "127.0.0.1:shop:1";

/// The HTTP clients that Spring Cloud LoadBalancer supports.
const CALLERS: [&str; 2] = ["RestTemplate", "RestClient"];

const CALLS: u32 = 100;

/// Makes an instance register its OS-assigned port.
const AT_OWN_PORT: &str = "-Deureka.instance.non-secure-port=0";

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn spring_boot_3_shares_calls_between_instances() {
    share_calls("boot-3", DEFAULT_OF_BOOT_3, Nodes::Stay);
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn spring_boot_3_shares_calls_while_its_node_is_dead() {
    share_calls("boot-3", DEFAULT_OF_BOOT_3, Nodes::Die);
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn spring_boot_4_shares_calls_between_instances() {
    share_calls("boot-4", DEFAULT_OF_BOOT_4, Nodes::Stay);
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn spring_boot_4_shares_calls_while_its_node_is_dead() {
    share_calls("boot-4", DEFAULT_OF_BOOT_4, Nodes::Die);
}

/// Two instances split the calls evenly. When one stops, the other receives them all. No call fails.
fn share_calls(line: &str, transport: Transport, nodes: Nodes) {
    let cluster = Cluster::start(3);
    let [leaving_id, staying_id] = INSTANCES;
    let leaving = start(&cluster, SERVICE, leaving_id, java(line, transport, &[AT_OWN_PORT]));
    let staying = start(&cluster, SERVICE, staying_id, java(line, transport, &[AT_OWN_PORT]));
    let caller = start(&cluster, "shop", CALLER, java(line, transport, &["-Dspring.profiles.active=caller"]));
    let mut run = Run { cluster, caller, nodes };

    run.until_seen(&[leaving_id, staying_id]);
    run.assert_shared(&[(leaving_id, CALLS / 2), (staying_id, CALLS / 2)]);

    leaving.stop();
    run.until_seen(&[staying_id]);
    run.until_turned_to(staying_id);
    run.assert_shared(&[(staying_id, CALLS)]);

    staying.stop();
    run.caller.stop();
}

fn start(cluster: &Cluster, name: &str, id: &str, mut command: Command) -> Application {
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/")).collect();
    // A Spring application's VIP address is its name.
    command.args([name, id, name, &urls.join(","), "{}"]);
    Application::start(&mut command, cluster.scratch(&format!("{}.log", id.replace(':', "-"))))
}

/// Whether the caller's connected node is killed just before the calls.
#[derive(Clone, Copy, PartialEq)]
enum Nodes {
    Stay,
    Die,
}

struct Run {
    cluster: Cluster,
    caller: Application,
    nodes: Nodes,
}

impl Run {
    fn until_seen(&mut self, wanted: &[&str]) {
        until("the caller sees the registered instances", || {
            let mut seen: Vec<String> = self.caller.ask("see", &[SERVICE])?;
            seen.sort();
            if seen == wanted { Ok(()) } else { Err(format!("got {seen:?}, expected {wanted:?}")) }
        });
    }

    /// Waits until the load balancer has refreshed its cache and routes only to `id`.
    fn until_turned_to(&mut self, id: &str) {
        until("the load balancer routes only to the remaining instance", || {
            let calls = self.call(CALLERS[0], 2)?;
            if calls == answered(&[(id, 2)]) { Ok(()) } else { Err(format!("{calls:?}")) }
        });
    }

    fn assert_shared(&mut self, wanted: &[(&str, u32)]) {
        let dead = (self.nodes == Nodes::Die).then(|| self.kill_node_of_caller());
        for by in CALLERS {
            let calls = self.call(by, CALLS).unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(calls, answered(wanted), "calls via {by}");
        }
        if let Some(place) = dead {
            self.cluster.nodes[place].start();
            self.cluster.nodes[place].wait_ready();
        }
    }

    fn call(&mut self, by: &str, count: u32) -> Result<Calls, String> {
        self.caller.ask("call", &[by, SERVICE, &count.to_string()])
    }

    /// Kills the caller's connected node and returns its index.
    fn kill_node_of_caller(&mut self) -> usize {
        let url: String = self.caller.ask("node", &[]).unwrap_or_else(|error| panic!("{error}"));
        let place = self.cluster.addrs().iter().position(|addr| url.contains(&addr.to_string()));
        let place = place.unwrap_or_else(|| panic!("no node matches {url}"));
        self.cluster.nodes[place].kill();
        place
    }
}

fn answered(counts: &[(&str, u32)]) -> Calls {
    let answers = counts.iter().map(|(id, count)| ((*id).to_owned(), *count)).collect();
    Calls { answers, failures: Vec::new() }
}
