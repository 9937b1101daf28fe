//! The address that `run` registers when it reaches a node over loopback.

#![cfg(target_os = "linux")]

use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::{env, fs};

use rs_registry_testkit::{ChildProcess, Cluster, Document, SERVER, TestDir, free_addr, until};

const IN_NAMESPACE_ENV: &str = "TEST_IN_NETWORK_NAMESPACE";
const TEST_NAME: &str = "run_addresses::address_is_external_only_if_node_and_service_listen_beyond_loopback";

fn ip(arguments: &str) {
    let output = Command::new("ip").args(arguments.split(' ')).output().expect("this test needs ip");
    assert!(output.status.success(), "ip {arguments}: {output:?}");
}

/// Starts a node that listens on `listen_ip`, and that the harness reaches over loopback.
fn start_node(listen_ip: &str) -> Cluster {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 1, |_| {});
    let node = &mut cluster.nodes[0];
    let loopback = node.spec.http;
    node.spec.http.set_ip(listen_ip.parse().unwrap());
    node.spec.extra_flags.push("--insecure".to_owned());
    node.start();
    node.spec.http = loopback;
    node.wait_ready();
    cluster
}

/// A listening service, and the `run` process beside it.
struct Sidecar {
    listeners: Vec<TcpListener>,
    port: u16,
    node: SocketAddr,
    run: ChildProcess,
}

impl Sidecar {
    /// `other_urls` is appended to the node's URL.
    fn start(cluster: &Cluster, listen_ips: &[&str], other_urls: &str, flags: &[&str]) -> Self {
        let port = free_addr().port();
        let node = cluster.addrs()[0];
        let listeners = listen_ips.iter().map(|ip| TcpListener::bind((*ip, port)).unwrap()).collect();
        let mut command = Command::new(&*SERVER);
        command.args(["run", "--app=orders", "--check-interval=500ms"]).args(flags);
        command.args([
            format!("--id={port}"),
            format!("--port={port}"),
            format!("--urls=http://{node}{other_urls}"),
        ]);
        let run = ChildProcess::spawn(&mut command, cluster.scratch(&format!("{port}.log"))).unwrap();
        Self { listeners, port, node, run }
    }

    /// Waits for the status, and returns the registered address.
    fn address_when(&self, status: &str) -> String {
        until(&format!("the service is {status}"), || {
            let response = Document::new("ORDERS", &self.port.to_string()).read().expect(self.node);
            if response.status != 200 || response.value()["instance"]["status"] != status {
                return Err(response.text());
            }
            let instance = &response.value()["instance"];
            assert_eq!(instance["hostName"], instance["ipAddr"]);
            Ok(instance["ipAddr"].as_str().unwrap().to_owned())
        })
    }

    #[track_caller]
    fn assert_reachable_at(&self, expected: &str) {
        assert_eq!(self.address_when("UP"), expected);
        TcpStream::connect((expected.parse::<IpAddr>().unwrap(), self.port)).expect("the service accepts");
    }
}

#[test]
#[ignore = "needs ip, and permission to create user and network namespaces"]
fn address_is_external_only_if_node_and_service_listen_beyond_loopback() {
    if env::var_os(IN_NAMESPACE_ENV).is_none() {
        let output = Command::new("unshare")
            .args(["--user", "--map-root-user", "--net"])
            .arg(env::current_exe().unwrap())
            .args(["--exact", TEST_NAME, "--ignored"])
            .env(IN_NAMESPACE_ENV, "true")
            .env("PATH", env::var("PATH").unwrap() + ":/usr/sbin")
            .output()
            .expect("this test needs unshare");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(stdout.contains("ok. 1 passed"), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
        return;
    }
    ip("link set lo up");
    let open = start_node("::");
    let beside_open_node = |listen_ips: &[&str]| Sidecar::start(&open, listen_ips, "", &[]);
    beside_open_node(&["0.0.0.0"]).assert_reachable_at("127.0.0.1");

    ip("link add eth0 up type veth peer name eth1");
    ip("link set eth1 up");
    ip("address add 10.2.0.7/24 dev eth0");
    until("the link is up", || {
        let links = Command::new("ip").args(["link", "show"]).output().unwrap();
        let links = String::from_utf8(links.stdout).unwrap();
        (links.matches("state UP").count() == 2).then_some(()).ok_or(links)
    });
    beside_open_node(&["0.0.0.0"]).assert_reachable_at("10.2.0.7");

    ip("address add 10.1.0.7/24 dev eth1");
    let ambiguous = beside_open_node(&["0.0.0.0"]);
    until("run requires --ip", || {
        let log = fs::read_to_string(&ambiguous.run.log_file).unwrap();
        (log.contains("10.1.0.7, 10.2.0.7") && log.contains("pass --ip")).then_some(()).ok_or(log)
    });
    ip("route add default via 10.2.0.1");
    ambiguous.assert_reachable_at("10.2.0.7");
    beside_open_node(&["::"]).assert_reachable_at("10.2.0.7");
    beside_open_node(&["127.0.0.1", "10.1.0.7"]).assert_reachable_at("10.1.0.7");
    Sidecar::start(&open, &["0.0.0.0"], ",http://10.1.0.8:8761", &[]).assert_reachable_at("10.1.0.7");

    beside_open_node(&["127.0.0.1"]).assert_reachable_at("127.0.0.1");
    for flag in ["--ip=127.0.0.1", "--host=127.0.0.1"] {
        Sidecar::start(&open, &["0.0.0.0"], "", &[flag]).assert_reachable_at("127.0.0.1");
    }
    let local = start_node("127.0.0.1");
    Sidecar::start(&local, &["0.0.0.0"], "", &[]).assert_reachable_at("127.0.0.1");

    // The address outlasts the listener, and follows a new one.
    let mut restarted = beside_open_node(&["0.0.0.0"]);
    restarted.assert_reachable_at("10.2.0.7");
    restarted.listeners.clear();
    assert_eq!(restarted.address_when("DOWN"), "10.2.0.7");
    restarted.listeners.push(TcpListener::bind(("127.0.0.1", restarted.port)).unwrap());
    restarted.assert_reachable_at("127.0.0.1");
}
