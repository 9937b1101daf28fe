//! Tests the Eureka clients of Armeria, Micronaut and SmallRye Stork.
//!
//! They cannot use the shared scenario, because they register the server that they run in and discover only
//! addresses. A driver takes an application name, its port and comma-separated node addresses. Its one command,
//! `see APP`, returns the ports of that application's instances.

use std::net::SocketAddr;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, free_addr, until};
use serde_json::json;

use super::application::ClientProcess;
use super::client::artifact_path;
use super::registry_view;

const APP: &str = "orders";
const APP_PATH: &str = "/apps/ORDERS";
/// Longer than the drivers' lease, so an instance that stops renewing expires within this period.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(13);

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn armeria_survives_failover() {
    assert_survives_failover("Armeria");
}

/// Such a node closes the connection of a client that waits for the HTTP/2 handshake.
#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn armeria_falls_back_to_http1_if_the_node_rejects_xds() {
    let cluster = Cluster::start_with(1, &["--max-xds-streams=0"]);
    let (mut client, port) = start("Armeria", &cluster, &cluster.addrs());
    wait_for_ports(&mut client, APP, &[port]);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn micronaut_survives_failover() {
    assert_survives_failover("Micronaut");
}

/// Stork takes a single address, and never renews its lease. It cannot discover its own registration, because it
/// registers no VIP and uses the VIP as the host name.
#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn stork_registers_and_discovers_across_a_restart() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let (mut client, _) = start("Stork", &cluster, &addrs[..1]);
    assert_eq!(registry_view::ids(addrs[0], APP_PATH), Ok(vec![APP.to_owned()]));
    register_provider(addrs[1], 9000);
    wait_for_ports(&mut client, "billing", &[9000]);
    cluster.nodes[0].kill();
    register_provider(addrs[1], 9001);
    cluster.nodes[0].start();
    wait_for_ports(&mut client, "billing", &[9000, 9001]);
    client.stop();
}

fn assert_survives_failover(framework: &str) {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let (mut client, port) = start(framework, &cluster, &addrs);
    wait_for_ports(&mut client, APP, &[port]);

    let mut ports = Vec::new();
    for (index, port) in (9000..9003).enumerate() {
        cluster.nodes[index].kill();
        let survivor = addrs[(index + 1) % 3];
        register_provider(survivor, port);
        ports.push(port);
        wait_for_ports(&mut client, "billing", &ports);
        let start = Instant::now();
        while start.elapsed() < OBSERVATION_PERIOD {
            registry_view::ids(survivor, APP_PATH).expect("the client keeps its lease");
            sleep(Duration::from_millis(100));
        }
        cluster.nodes[index].start();
        cluster.nodes[index].wait_ready();
    }

    let instance = &registry_view::ids(addrs[0], APP_PATH).expect("registered")[0];
    let instance = Document::new("ORDERS", instance);
    let lease = &instance.read().accept_json().expect(addrs[0]).value()["instance"]["leaseInfo"];
    assert_eq!(lease["durationInSecs"], 10, "a longer lease would hide missing renewals");
    assert_eq!(instance.cancel().expect(addrs[0]).status, 200);
    until("the client registers again", || registry_view::ids(addrs[0], APP_PATH));
    client.stop();
    until("the client is unlisted", || match registry_view::ids(addrs[0], APP_PATH) {
        Err(reason) if reason.ends_with("404") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.assert_states_equal();
}

/// Returns the driver and the port that it registers.
fn start(framework: &str, cluster: &Cluster, nodes: &[SocketAddr]) -> (ClientProcess, u16) {
    let built = artifact_path(&format!("frameworks/{}", framework.to_lowercase()));
    let (port, nodes) = (free_addr().port(), nodes.iter().map(SocketAddr::to_string).collect::<Vec<_>>());
    let mut command = Command::new("java");
    command.args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-Xlog:disable", "-Xlog:all=warning:stderr"]);
    command.arg("-cp").arg(format!("{0}/client.jar:{0}/lib/*", built.display()));
    command.arg(format!("client.{framework}Driver")).args([APP, &port.to_string(), &nodes.join(",")]);
    (ClientProcess::start(&mut command, cluster.scratch("client.log")), port)
}

fn register_provider(addr: SocketAddr, port: u16) {
    let document = Document::new("BILLING", &format!("billing-{port}")).lease_secs(600);
    let document = document.set("vipAddress", json!("localhost"));
    document.set("port", json!({"$": port, "@enabled": "true"})).register().retry_until(addr, &[204]);
}

fn wait_for_ports(client: &mut ClientProcess, app: &str, expected: &[u16]) {
    until(&format!("the client sees {app} at {expected:?}"), || {
        let mut ports: Vec<u16> = client.query("see", &[app])?;
        ports.sort_unstable();
        if ports == expected { Ok(()) } else { Err(format!("{ports:?}")) }
    });
}
