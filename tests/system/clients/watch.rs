//! Tests server-sent event subscribers: the curl command from the manual, and Python's httpx-sse.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use rs_registry_testkit::{Cluster, Document, applications, until};
use serde::Deserialize;
use serde_json::Value;

use super::application::ClientProcess;
use super::client::{artifact_path, source_path};

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn documented_curl_command_streams_changes() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let orders = Document::new("ORDERS", "orders-1").lease_secs(3600);
    assert_eq!(orders.register().expect(addr).status, 204);

    let mut manual = include_str!("../../../docs/clients/watch.md").lines();
    let command = manual.find(|line| line.starts_with("curl -N ")).expect("a command in the manual");
    let command = command.replace("node1:8761", &addr.to_string());
    let command = format!("exec {command} --silent --noproxy '*'");
    let child = Command::new("sh").args(["-c", &command]).stdout(Stdio::piped()).spawn();
    let mut curl = KillOnDrop(child.expect("failed to start curl"));
    let lines = BufReader::new(curl.0.stdout.take().expect("a piped stdout")).lines();
    let mut lines = lines.map(|line| line.expect("UTF-8"));
    let mut next = |name: &str| {
        let event = format!("event: {name}");
        assert!(lines.any(|line| line == event), "no {event}");
        let data = lines.find_map(|line| line.strip_prefix("data: ").map(str::to_owned)).expect("data");
        serde_json::from_str::<Value>(&data).expect("JSON")
    };
    assert_eq!(next("snapshot")["instances"][0]["id"], "orders-1");
    next("end");
    assert_eq!(orders.cancel().expect(addr).status, 200);
    assert_eq!(next("delete")["id"], "orders-1");
}

#[derive(Debug, Deserialize)]
struct SubscriberState {
    statuses: BTreeMap<String, String>,
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn httpx_sse_misses_no_changes_across_node_failures() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let mut command = Command::new(artifact_path("python/bin/python"));
    command.arg(source_path("python/watch.py"));
    command.args(addrs.iter().map(|addr| format!("http://{addr}/api/watch")));
    let register = |id: &str, index: usize| {
        let document = Document::new("ORDERS", id).lease_secs(3600);
        document.register().retry_until(addrs[index], &[204]);
    };
    register("a", 0);
    let mut client = ClientProcess::start(&mut command, cluster.scratch("watch.log"));
    let until_current = |client: &mut ClientProcess, index: usize| {
        until("the client's state matches the node's", || {
            let expected = applications(addrs[index]).into_iter().flat_map(|(app, instances)| {
                let status = |instance: &Value| instance["status"].as_str().expect("a status").to_owned();
                instances.into_iter().map(move |(id, instance)| (format!("{app}/{id}"), status(&instance)))
            });
            let (expected, seen) =
                (expected.collect::<BTreeMap<_, _>>(), client.query::<SubscriberState>("see", &[])?);
            if seen.statuses == expected {
                Ok(())
            } else {
                Err(format!("got {seen:?}, expected {expected:?}"))
            }
        })
    };
    until_current(&mut client, 0);
    for (killed, node) in cluster.nodes.iter_mut().enumerate() {
        // The client is either connected to this node or has not yet cycled back to it.
        node.kill();
        let other = (killed + 1) % 3;
        register(&format!("while-{killed}-is-away"), other);
        assert_eq!(Document::new("ORDERS", "a").cancel().expect(addrs[other]).status, 200);
        until_current(&mut client, other);
        register("a", other);
        node.start();
        node.wait_ready();
        until_current(&mut client, other);
    }
    client.stop();
}
