//! Third-party DNS clients: proxies that discover their backends, forwarding resolvers, and `dig`.
//!
//! `tests/system/dns/run.sh` installs them and runs these tests, which are otherwise ignored. Pass a filter such as
//! `proxies::` to run one module.

mod dig;
mod load_balancer;
mod proxies;
mod resolvers;

use std::net::SocketAddr;
use std::process::Command;

use rs_registry_testkit::{ChildProcess, Cluster, Document, TestDir, free_addr};
use serde_json::json;

/// Starts a node with DNS enabled, and returns it with its DNS address.
fn node(flags: &[&str]) -> (Cluster, SocketAddr) {
    let dns = free_addr();
    let addr = dns.to_string();
    (Cluster::start_with(1, &[&["--dns-addr", &addr], flags].concat()), dns)
}

/// Registers an instance with this address.
fn register(cluster: &Cluster, app: &str, id: &str, addr: SocketAddr) -> Document {
    let port = json!({"$": addr.port(), "@enabled": "true"});
    let document = Document::new(app, id).set("ipAddr", json!(addr.ip().to_string())).set("port", port);
    assert_eq!(document.register().expect(cluster.addrs()[0]).status, 204);
    document
}

/// Starts a third-party server in a temporary directory, with `config` written to a file named `config`.
fn start_server(name: &str, arguments: &[&str], config: &str) -> (ChildProcess, TestDir) {
    let dir = TestDir::temporary();
    std::fs::write(dir.path().join("config"), config).expect("failed to write the config file");
    let mut command = Command::new(name);
    command.args(arguments).current_dir(dir.path()).env("HOME", dir.path());
    let process = ChildProcess::spawn(&mut command, dir.path().join(format!("{name}.log")));
    (process.unwrap_or_else(|error| panic!("{name}: {error}; use tests/system/dns/run.sh")), dir)
}
