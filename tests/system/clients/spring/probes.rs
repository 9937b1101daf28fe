//! Probes hide a killed Spring service before its heartbeat is late, and leave a graceful shutdown alone.

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rs_registry_testkit::dev::DevCluster;
use rs_registry_testkit::{
    Cluster, MetricSamples, Request, TestDir, repository_root, run_ok, until, until_within,
};

use super::super::application::ClientProcess;
use super::super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, Transport, java};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn boot_3_is_hidden_when_killed_and_deregisters_when_stopped() {
    assert_kill_and_shutdown_differ("boot-3", BOOT_3_DEFAULT_TRANSPORT);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn boot_4_is_hidden_when_killed_and_deregisters_when_stopped() {
    assert_kill_and_shutdown_differ("boot-4", BOOT_4_DEFAULT_TRANSPORT);
}

/// Follows the README: the demo, and an application with its properties and default intervals.
#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn instance_beside_the_demo_is_hidden_within_three_seconds() {
    let dev = DevCluster::start("--demo");
    let addr = dev.addrs().next().unwrap();
    let readme = fs::read_to_string(repository_root().join("README.md")).unwrap();
    let urls = readme.lines().find_map(|line| line.strip_prefix("eureka.client.service-url.defaultZone="));
    let mut urls = urls.unwrap().to_owned();
    for (port, addr) in (8761..).zip(dev.addrs()) {
        urls = urls.replace(&format!("127.0.0.1:{port}/"), &format!("{addr}/"));
    }
    let logs = TestDir::temporary();
    let [killed, _survivors @ ..] = ["orders-1", "orders-2", "orders-3"].map(|id| {
        let settings = ["-Deureka.instance.non-secure-port=0", "-Dtest.default-intervals=true"];
        let mut command = java("boot-4", BOOT_4_DEFAULT_TRANSPORT, &settings);
        command.args(["orders", id, "orders", &urls, "{}"]);
        ClientProcess::start(&mut command, logs.path().join(format!("{id}.log")))
    });
    wait_for_heartbeat("orders-1", addr);
    wait_for_heartbeat("orders-1", addr);

    let killed_at = Instant::now();
    drop(killed);
    wait_for_mark("orders-1", addr);
    let delay = killed_at.elapsed();
    println!("hidden {delay:.1?} after the kill");
    assert!(delay < Duration::from_secs(3), "{delay:?}");
    assert_eq!(status("orders-2", addr), "UP");
}

fn assert_kill_and_shutdown_differ(line: &str, transport: Transport) {
    let mut cluster = Cluster::start(3);
    let addr = cluster.addrs()[cluster.follower()];
    let start = |id: &str| {
        let mut command = java(line, transport, &["-Deureka.instance.non-secure-port=0"]);
        command.env("RENEWAL_SECS", RENEWAL_INTERVAL.as_secs().to_string()).env("LEASE_SECS", "600");
        command.args(["orders", id, "orders", &format!("http://{addr}/eureka/"), "{}"]);
        ClientProcess::start(&mut command, cluster.scratch(&format!("{id}.log")))
    };
    let [stopped, killed, _witness] = ["stopped", "killed", "witness"].map(start);
    until("the node has its baselines", || {
        let baselines = MetricSamples::scrape(addr).value("rs_registry_probe_instances_with_baseline");
        if baselines == 3.0 { Ok(()) } else { Err(baselines.to_string()) }
    });
    wait_for_heartbeat("killed", addr);
    wait_for_heartbeat("killed", addr);
    let describe = |id: &str| run_ok(&["describe", "ORDERS", id, &format!("--urls=http://{addr}")]);

    stopped.stop();
    wait_for_heartbeat("killed", addr);
    assert!(describe("stopped").contains(": deregistered"), "{}", describe("stopped"));

    let killed_at = Instant::now();
    drop(killed);
    wait_for_mark("killed", addr);
    let delay = killed_at.elapsed();
    println!("{line}: hidden {delay:.1?} after the kill");
    assert!(delay < RENEWAL_INTERVAL, "{delay:?}");
    assert!(describe("killed").contains("probe: connection refused"), "{}", describe("killed"));
}

fn status(id: &str, addr: SocketAddr) -> String {
    Request::get(&format!("/api/instances/ORDERS/{id}")).expect(addr).value()["status"]
        .as_str()
        .unwrap()
        .to_owned()
}

fn wait_for_mark(id: &str, addr: SocketAddr) {
    until("the instance is marked", || {
        let status = status(id, addr);
        if status == "UNKNOWN" { Ok(()) } else { Err(status) }
    });
}

fn wait_for_heartbeat(id: &str, addr: SocketAddr) {
    let renewed_ms = || {
        Request::get(&format!("/api/instances/ORDERS/{id}")).expect(addr).value()["lease"]["renewed_ms"]
            .take()
    };
    let previous = renewed_ms();
    until_within(6 * RENEWAL_INTERVAL, "a heartbeat", || {
        if renewed_ms() == previous { Err(previous.to_string()) } else { Ok(()) }
    });
}
