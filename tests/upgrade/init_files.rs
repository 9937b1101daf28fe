//! A rolling upgrade of a secured cluster whose files the previous release's `init` wrote.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use rs_registry_testkit::{RELEASED, SERVER, ServerProcess, TestDir};

const REGISTRY: &str = r#"{"applications": {"application": [{"name": "ORDERS", "instance": [{
    "instanceId": "orders-1", "app": "ORDERS", "hostName": "orders", "ipAddr": "127.0.0.1", "status": "UP",
    "dataCenterInfo": {"name": "MyOwn"}, "leaseInfo": {"durationInSecs": 600}}]}]}}"#;

/// Runs a shell script in `dir`, with `$RS_REGISTRY` set to `binary`, and returns its stdout.
fn run_script(dir: &Path, binary: &str, script: &str) -> String {
    let mut command = Command::new("bash");
    let output = command.args(["-ec", script]).current_dir(dir).env("RS_REGISTRY", binary).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn cluster_from_the_released_init_upgrades_without_drift() {
    let test_dir = TestDir::temporary();
    let dir = test_dir.path();
    let subnet = rs_registry_testkit::own_subnet();
    let hosts = [1, 2, 3].map(|number| format!("127.94.{subnet}.{number}"));
    let serve = |binary: &str, host: &str| {
        let mut command = Command::new(binary);
        command.arg("serve").arg("--config").arg(dir.join(host).join("node.toml"));
        command.arg("--initial-registry").arg(dir.join("apps.json"));
        let http: SocketAddr = format!("{host}:8761").parse().unwrap();
        ServerProcess::spawn(&mut command, http, dir.join(format!("{host}.log")))
    };
    let cli =
        |arguments: &str| run_script(dir, &SERVER, &format!(". operator/env; $RS_REGISTRY {arguments}"));
    let init = format!("$RS_REGISTRY init {} --probe-networks 127.94.{subnet}.0/24", hosts.join(" "));
    run_script(dir, &RELEASED, &init);
    fs::write(dir.join("apps.json"), REGISTRY).unwrap();
    let mut nodes = Vec::from(hosts.each_ref().map(|host| serve(&RELEASED, host)));
    cli("cluster wait-healthy");

    for host in &hosts {
        cli(&format!("config check --config {host}/node.toml"));
        drop(nodes.remove(0));
        nodes.push(serve(&SERVER, host));
        cli("cluster wait-healthy");
        let status = cli("cluster status");
        assert!(!status.contains("differs from"), "{status}");
        assert!(cli("get ORDERS").contains("orders-1"));
    }
}
