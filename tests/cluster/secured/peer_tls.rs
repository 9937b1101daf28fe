//! Mutual TLS between nodes. Peers without a certificate from the cluster's CA are rejected.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::{Cluster, Connection, Document, Node, NodeSpec, TestDir, Timers, free_addr, until};
use rustls::ClientConfig;

const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the flags for a node whose certificate is issued by `ca` and that trusts `ca_file`.
fn flags(ca: &TestCa, ca_file: &Path, dir: &Path, name: &str) -> Vec<String> {
    let files = CertFiles::issue(ca, dir, name);
    let mut flags = files.flags("--peer-tls-cert-file", "--peer-tls-key-file");
    flags.extend(["--peer-tls-ca-file".to_owned(), ca_file.display().to_string()]);
    flags
}

fn ca_file(ca: &TestCa, dir: &Path, name: &str) -> PathBuf {
    let file = dir.join(name);
    fs::write(&file, ca.pem()).expect("write CA certificate");
    file
}

/// Starts three nodes with certificates issued by `ca`.
fn cluster(ca: &TestCa, dir: &Path) -> Cluster {
    let ca_file = ca_file(ca, dir, "ca.pem");
    Cluster::start_prepared(3, |specs| {
        for spec in specs {
            spec.extra_flags = flags(ca, &ca_file, dir, &format!("node-{}", spec.id));
        }
    })
}

#[test]
fn mtls_cluster_survives_certificate_rotation() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let mut cluster = cluster(&ca, dir.path());
    let document = Document::new("MTLS", "i-1");
    for addr in cluster.addrs() {
        assert_eq!(document.register().expect(addr).status, 204);
    }
    cluster.assert_states_equal();

    for spec in cluster.nodes.iter().map(|node| &node.spec) {
        CertFiles::issue(&ca, dir.path(), &format!("node-{}", spec.id));
    }
    until("every node has reloaded its certificate", || {
        if cluster.nodes.iter().all(|node| node.log().contains("reloaded peer certificates")) {
            Ok(())
        } else {
            Err("not yet".to_owned())
        }
    });
    // Restart a node to force new connections, which use the new certificates.
    cluster.nodes[0].restart();
    cluster.leader();
    assert_eq!(document.renew().expect(cluster.addrs()[0]).status, 200);
    cluster.assert_states_equal();
}

#[test]
fn peers_without_trusted_certificate_are_rejected() {
    let (ca, other_ca) = (TestCa::new(), TestCa::new());
    let dir = TestDir::temporary();
    let cluster = cluster(&ca, dir.path());
    let spec = &cluster.nodes[0].spec;
    assert_closed(&mut Connection::open(spec.peer, IO_TIMEOUT).expect("connect"), "without TLS");
    assert_rejected(spec, &tls_client_config(&ca), "without a certificate");
    let foreign = CertFiles::issue(&other_ca, dir.path(), "foreign");
    assert_rejected(spec, &foreign.mtls_client_config(&ca), "with a certificate from another CA");

    // Control: the same bytes are accepted with a valid certificate.
    let trusted = CertFiles::issue(&ca, dir.path(), "own");
    let mut connection =
        Connection::open_tls(spec.peer, IO_TIMEOUT, &trusted.mtls_client_config(&ca)).expect("TLS");
    connection.send(PREFACE).expect("send preface");
    assert!(connection.read(&mut [0]).is_ok_and(|read| read == 1), "valid peer got no response");
}

#[test]
fn node_with_wrong_ca_or_no_tls_cannot_join() {
    let (ca, other_ca) = (TestCa::new(), TestCa::new());
    let dir = TestDir::temporary();
    let mut cluster = cluster(&ca, dir.path());
    cluster.nodes[2].kill();
    cluster.leader();
    rs_registry_testkit::steps::register(&cluster.nodes[0], "ORDERS", "missed");
    let member = cluster.wait_converged().remove(0);
    let real = cluster.nodes[2].spec.clone();
    let foreign_ca = ca_file(&ca, dir.path(), "foreign-ca.pem");
    for extra_flags in [flags(&other_ca, &foreign_ca, dir.path(), "stranger"), Vec::new()] {
        // Its data names the leader until its first election timeout.
        let spec = NodeSpec {
            http: free_addr(),
            extra_flags,
            log_file: cluster.scratch("log"),
            timers: Timers::Production,
            ..real.clone()
        };
        let before = rejection_count(&cluster);
        let mut intruder = Node::spawn(spec);
        until("the members reject the node", || {
            match (intruder.view(), rejection_count(&cluster) - before) {
                (Ok(_), rejected) if rejected > 2 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        until("the node has no leader", || match intruder.view()?.leader_id {
            None => Ok(()),
            Some(id) => Err(format!("it follows node {id}")),
        });
        let view = intruder.view().expect("cluster view");
        assert!(view.last_log_index < member.last_log_index, "the node received entries: {view:?}");
        intruder.kill();
    }
    assert_eq!(cluster.wait_converged()[0].term, member.term, "intruder triggered an election");
}

/// Counts the rejected connections logged by the first two nodes.
fn rejection_count(cluster: &Cluster) -> usize {
    let count_in_log = |node: &Node| node.log().matches("rejected connection on the peer port").count();
    cluster.nodes[..2].iter().map(count_in_log).sum()
}

/// The HTTP/2 connection preface and an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// In TLS 1.3, a client only learns on its first read that its certificate was rejected.
pub(super) fn assert_rejected(spec: &NodeSpec, tls: &Arc<ClientConfig>, description: &str) {
    if let Ok(mut connection) = Connection::open_tls(spec.peer, IO_TIMEOUT, tls) {
        assert_closed(&mut connection, description);
    }
}

fn assert_closed(connection: &mut Connection, description: &str) {
    let sent = connection.send(PREFACE);
    let read = sent.and_then(|()| connection.read_to_end(&mut Vec::new()));
    let timed_out = |error: &std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
    assert!(!read.as_ref().is_err_and(timed_out), "peer {description} was not disconnected");
    if let Ok(read) = read {
        // Allow for a TLS alert, which a plaintext peer reads as data.
        assert!(read <= 7, "peer {description} received {read} bytes");
    }
}
