//! Without authentication, a node only listens on loopback unless `insecure` is set.

use std::io::Read;
use std::process::Stdio;

use rs_registry_testkit::{Cluster, NodeSpec, free_addr, until};

#[test]
fn unsecured_node_rejects_non_loopback_address() {
    let cluster = Cluster::start(1);
    let mut spec = NodeSpec {
        http: free_addr(),
        peer: free_addr(),
        data_dir: cluster.scratch("exposed"),
        ..cluster.nodes[0].spec.clone()
    };
    spec.initial_cluster = format!("1={}", spec.peer);
    spec.http.set_ip([0, 0, 0, 0].into());
    let message = startup_error(&spec);
    assert!(message.contains("http_addr: 0.0.0.0:") && message.contains("auth_file"), "{message}");

    spec.http.set_ip([127, 0, 0, 1].into());
    spec.peer.set_ip([0, 0, 0, 0].into());
    spec.initial_cluster = format!("1={}", spec.peer);
    let message = startup_error(&spec);
    assert!(message.contains("peer_addr: 0.0.0.0:") && message.contains("peer_tls_ca_file"), "{message}");
}

#[test]
fn insecure_setting_allows_non_loopback_address() {
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].http.set_ip([0, 0, 0, 0].into());
        specs[0].environment = vec![("RS_REGISTRY_INSECURE".to_owned(), "true".to_owned())];
    });
    assert!(cluster.nodes[0].log().contains("insecure is set"), "missing warning");
}

/// Starts a node that must fail at startup and returns its error message.
fn startup_error(spec: &NodeSpec) -> String {
    let child = spec.command().stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut child = child.expect("spawn server");
    let exit_status = until("the server exits", || match child.try_wait().expect("poll child") {
        Some(status) => Ok(status),
        None => Err("still running".to_owned()),
    });
    assert_eq!(exit_status.code(), Some(1), "{exit_status}");
    let mut message = String::new();
    child.stderr.take().expect("piped stderr").read_to_string(&mut message).expect("read stderr");
    message
}
