//! Without authentication, a node only listens on loopback unless `insecure` is set.

use std::io::Read;
use std::process::Stdio;

use rs_registry_testkit::{Cluster, NodeSpec, free_addr, until};

#[test]
fn a_node_does_not_listen_beyond_loopback_unsecured() {
    let cluster = Cluster::start(1);
    let mut spec = NodeSpec {
        http: free_addr(),
        peer: free_addr(),
        data_dir: cluster.scratch("exposed"),
        ..cluster.nodes[0].spec.clone()
    };
    spec.initial_cluster = format!("1={}", spec.peer);
    spec.http.set_ip([0, 0, 0, 0].into());
    let message = refusal(&spec);
    assert!(message.contains("http_addr: 0.0.0.0:") && message.contains("auth_file"), "{message}");

    spec.http.set_ip([127, 0, 0, 1].into());
    spec.peer.set_ip([0, 0, 0, 0].into());
    spec.initial_cluster = format!("1={}", spec.peer);
    let message = refusal(&spec);
    assert!(message.contains("peer_addr: 0.0.0.0:") && message.contains("peer_tls_ca_file"), "{message}");
}

#[test]
fn a_node_listens_beyond_loopback_with_the_setting_insecure() {
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].http.set_ip([0, 0, 0, 0].into());
        specs[0].environment = vec![("RS_REGISTRY_INSECURE".to_owned(), "true".to_owned())];
    });
    assert!(cluster.nodes[0].log().contains("insecure is set"), "missing warning");
}

/// Starts a node that must fail at startup and returns its error message.
fn refusal(spec: &NodeSpec) -> String {
    let child = spec.command().stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut child = child.expect("spawn server");
    let ended = until("the server exits", || match child.try_wait().expect("poll child") {
        Some(status) => Ok(status),
        None => Err("still running".to_owned()),
    });
    assert_eq!(ended.code(), Some(1), "{ended}");
    let mut message = String::new();
    child.stderr.take().expect("piped stderr").read_to_string(&mut message).expect("read stderr");
    message
}
