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

use super::super::application::ClientProcess;
use super::super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, Transport, java};
use super::super::load::CallResults;

const SERVICE: &str = "stock";
const INSTANCES: [&str; 2] = ["127.0.0.1:stock:1", "127.0.0.1:stock:2"];
const CALLER: &str = "127.0.0.1:shop:1";

/// The HTTP clients that Spring Cloud LoadBalancer supports.
const HTTP_CLIENTS: [&str; 2] = ["RestTemplate", "RestClient"];

const CALLS: u32 = 100;

/// Makes an instance register its OS-assigned port.
const REGISTER_EPHEMERAL_PORT: &str = "-Deureka.instance.non-secure-port=0";

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_3_balances_calls_across_instances() {
    run_load_balancing_scenario("boot-3", BOOT_3_DEFAULT_TRANSPORT, NodeFault::None);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_3_balances_calls_while_its_node_is_down() {
    run_load_balancing_scenario("boot-3", BOOT_3_DEFAULT_TRANSPORT, NodeFault::Kill);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_4_balances_calls_across_instances() {
    run_load_balancing_scenario("boot-4", BOOT_4_DEFAULT_TRANSPORT, NodeFault::None);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_4_balances_calls_while_its_node_is_down() {
    run_load_balancing_scenario("boot-4", BOOT_4_DEFAULT_TRANSPORT, NodeFault::Kill);
}

/// Two instances split the calls evenly. When one stops, the other receives them all. No call fails.
fn run_load_balancing_scenario(line: &str, transport: Transport, fault: NodeFault) {
    let cluster = Cluster::start(3);
    let [leaving_id, staying_id] = INSTANCES;
    let leaving = start(&cluster, SERVICE, leaving_id, java(line, transport, &[REGISTER_EPHEMERAL_PORT]));
    let staying = start(&cluster, SERVICE, staying_id, java(line, transport, &[REGISTER_EPHEMERAL_PORT]));
    let caller = start(&cluster, "shop", CALLER, java(line, transport, &["-Dspring.profiles.active=caller"]));
    let mut run = LoadBalancingTest { cluster, caller, fault };

    run.wait_for_instances(&[leaving_id, staying_id]);
    run.assert_call_distribution(&[(leaving_id, CALLS / 2), (staying_id, CALLS / 2)]);

    leaving.stop();
    run.wait_for_instances(&[staying_id]);
    run.wait_until_routed_to(staying_id);
    run.assert_call_distribution(&[(staying_id, CALLS)]);

    staying.stop();
    run.caller.stop();
}

fn start(cluster: &Cluster, name: &str, id: &str, mut command: Command) -> ClientProcess {
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/")).collect();
    // A Spring application's VIP address is its name.
    command.args([name, id, name, &urls.join(","), "{}"]);
    ClientProcess::start(&mut command, cluster.scratch(&format!("{}.log", id.replace(':', "-"))))
}

/// Whether the caller's connected node is killed just before the calls.
#[derive(Clone, Copy, PartialEq)]
enum NodeFault {
    None,
    Kill,
}

struct LoadBalancingTest {
    cluster: Cluster,
    caller: ClientProcess,
    fault: NodeFault,
}

impl LoadBalancingTest {
    fn wait_for_instances(&mut self, expected: &[&str]) {
        until("the caller sees the registered instances", || {
            let mut seen: Vec<String> = self.caller.query("see", &[SERVICE])?;
            seen.sort();
            if seen == expected { Ok(()) } else { Err(format!("got {seen:?}, expected {expected:?}")) }
        });
    }

    /// Waits until the load balancer has refreshed its cache and routes only to `id`.
    fn wait_until_routed_to(&mut self, id: &str) {
        until("the load balancer routes only to the remaining instance", || {
            let calls = self.call(HTTP_CLIENTS[0], 2)?;
            if calls == successful_calls(&[(id, 2)]) { Ok(()) } else { Err(format!("{calls:?}")) }
        });
    }

    fn assert_call_distribution(&mut self, expected: &[(&str, u32)]) {
        let dead = (self.fault == NodeFault::Kill).then(|| self.kill_connected_node());
        for http_client in HTTP_CLIENTS {
            let calls = self.call(http_client, CALLS).unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(calls, successful_calls(expected), "calls via {http_client}");
        }
        if let Some(index) = dead {
            self.cluster.nodes[index].start();
            self.cluster.nodes[index].wait_ready();
        }
    }

    fn call(&mut self, http_client: &str, count: u32) -> Result<CallResults, String> {
        self.caller.query("call", &[http_client, SERVICE, &count.to_string()])
    }

    /// Kills the caller's connected node and returns its index.
    fn kill_connected_node(&mut self) -> usize {
        let url: String = self.caller.query("node", &[]).unwrap_or_else(|error| panic!("{error}"));
        let index = self.cluster.addrs().iter().position(|addr| url.contains(&addr.to_string()));
        let index = index.unwrap_or_else(|| panic!("no node matches {url}"));
        self.cluster.nodes[index].kill();
        index
    }
}

fn successful_calls(counts: &[(&str, u32)]) -> CallResults {
    let answers = counts.iter().map(|(id, count)| ((*id).to_owned(), *count)).collect();
    CallResults { answers, failures: Vec::new() }
}
