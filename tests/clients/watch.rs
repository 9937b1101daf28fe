//! Tests server-sent event subscribers: the curl command from the manual, and Python's httpx-sse.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use rs_registry_testkit::{Cluster, Document, applications, until};
use serde::Deserialize;
use serde_json::Value;

use super::application::Application;
use super::client::{built, source};

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn curl_follows_changes_by_the_command_of_the_manual() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let orders = Document::new("ORDERS", "orders-1").lease_secs(3600);
    assert_eq!(orders.register().expect(addr).status, 204);

    let mut manual = include_str!("../../docs/watch.md").lines();
    let command = manual.find(|line| line.starts_with("curl -N ")).expect("a command in the manual");
    let command = command.replace("node1:8761", &addr.to_string());
    let command = format!("exec {command} --silent --noproxy '*'");
    let child = Command::new("sh").args(["-c", &command]).stdout(Stdio::piped()).spawn();
    let mut curl = Killed(child.expect("failed to start curl"));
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
struct Seen {
    statuses: BTreeMap<String, String>,
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn httpx_sse_misses_nothing_while_its_nodes_are_killed() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let mut command = Command::new(built("python/bin/python"));
    command.arg(source("python/watch.py"));
    command.args(addrs.iter().map(|addr| format!("http://{addr}/api/watch")));
    let register = |id: &str, at: usize| {
        let document = Document::new("ORDERS", id).lease_secs(3600);
        until("an instance is registered", || match document.register().send(addrs[at]) {
            Ok(answer) if answer.status == 204 => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    register("a", 0);
    let mut client = Application::start(&mut command, cluster.scratch("watch.log"));
    let until_current = |client: &mut Application, at: usize| {
        until("the client's state matches the node's", || {
            let shown = applications(addrs[at]).into_iter().flat_map(|(app, instances)| {
                let status = |it: &Value| it["status"].as_str().expect("a status").to_owned();
                instances.into_iter().map(move |(id, it)| (format!("{app}/{id}"), status(&it)))
            });
            let (shown, seen) = (shown.collect::<BTreeMap<_, _>>(), client.ask::<Seen>("see", &[])?);
            if seen.statuses == shown { Ok(()) } else { Err(format!("got {seen:?}, expected {shown:?}")) }
        })
    };
    until_current(&mut client, 0);
    for killed in 0..3 {
        // The client is either connected to this node or has not yet cycled back to it.
        cluster.nodes[killed].kill();
        let other = (killed + 1) % 3;
        register(&format!("while-{killed}-is-away"), other);
        assert_eq!(Document::new("ORDERS", "a").cancel().expect(addrs[other]).status, 200);
        until_current(&mut client, other);
        register("a", other);
        cluster.nodes[killed].start();
        cluster.nodes[killed].wait_ready();
        until_current(&mut client, other);
    }
    client.stop();
}
