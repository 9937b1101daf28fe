//! Mutual TLS between nodes. Peers without a certificate from the cluster's CA are rejected.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rs_registry_testkit::certificates::{Files, trusting};
use rs_registry_testkit::test_ca::Authority;
use rs_registry_testkit::{Cluster, Connection, Document, Node, NodeSpec, free_addr, until};
use rustls::ClientConfig;

const LIMIT: Duration = Duration::from_secs(10);

/// Returns the flags for a node whose certificate is issued by `ca` and that trusts `ca_file`.
fn flags(authority: &Authority, ca_file: &Path, dir: &Path, name: &str) -> Vec<String> {
    let files = Files::issued(authority, dir, name);
    let mut flags = files.flags("--peer-tls-cert-file", "--peer-tls-key-file");
    flags.extend(["--peer-tls-ca-file".to_owned(), ca_file.display().to_string()]);
    flags
}

fn ca_file(authority: &Authority, dir: &Path, name: &str) -> PathBuf {
    let file = dir.join(name);
    fs::write(&file, authority.pem()).expect("write CA certificate");
    file
}

/// Starts three nodes with certificates issued by `ca`.
fn cluster(authority: &Authority, dir: &Path) -> Cluster {
    let ca_file = ca_file(authority, dir, "ca.pem");
    Cluster::start_prepared(3, |specs| {
        for spec in specs {
            spec.extra_flags = flags(authority, &ca_file, dir, &format!("node-{}", spec.id));
        }
    })
}

#[test]
fn nodes_with_certificates_form_a_cluster_also_after_they_are_renewed() {
    let (authority, dir) = (Authority::new(), tempfile::tempdir().expect("create temp dir"));
    let mut cluster = cluster(&authority, dir.path());
    let document = Document::new("MTLS", "i-1");
    for addr in cluster.addrs() {
        assert_eq!(document.register().expect(addr).status, 204);
    }
    cluster.assert_states_equal();

    for spec in cluster.nodes.iter().map(|node| &node.spec) {
        Files::issued(&authority, dir.path(), &format!("node-{}", spec.id));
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
fn peers_without_a_certificate_of_the_authority_are_refused() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let dir = tempfile::tempdir().expect("create temp dir");
    let cluster = cluster(&authority, dir.path());
    let spec = &cluster.nodes[0].spec;
    assert_closed(&mut Connection::open(spec.peer, LIMIT).expect("connect"), "without TLS");
    assert_refused(spec, &trusting(&authority), "without a certificate");
    let foreign = Files::issued(&stranger, dir.path(), "foreign");
    assert_refused(spec, &foreign.shown_to(&authority), "with a certificate from another CA");

    // Control: the same bytes are accepted with a valid certificate.
    let own = Files::issued(&authority, dir.path(), "own");
    let mut connection = Connection::open_tls(spec.peer, LIMIT, &own.shown_to(&authority)).expect("TLS");
    connection.send(PREFACE).expect("send preface");
    assert!(connection.read(&mut [0]).is_ok_and(|read| read == 1), "valid peer got no response");
}

#[test]
fn a_node_of_another_authority_cannot_join_and_one_without_tls_cannot_either() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let dir = tempfile::tempdir().expect("create temp dir");
    let mut cluster = cluster(&authority, dir.path());
    let term = cluster.settled()[0].term;
    cluster.nodes[2].kill();
    let real = cluster.nodes[2].spec.clone();
    let foreign_ca = ca_file(&authority, dir.path(), "foreign-ca.pem");
    for extra_flags in [flags(&stranger, &foreign_ca, dir.path(), "stranger"), Vec::new()] {
        let spec =
            NodeSpec { http: free_addr(), extra_flags, log_file: cluster.scratch("log"), ..real.clone() };
        let before = refusals(&cluster);
        let mut intruder = Node::spawn(spec);
        until("the members reject the node", || match (intruder.view(), refusals(&cluster) - before) {
            (Ok(_), refused) if refused > 2 => Ok(()),
            told => Err(format!("{told:?}")),
        });
        assert_eq!(intruder.view().expect("cluster view").leader_id, None);
        intruder.kill();
    }
    assert_eq!(cluster.settled()[0].term, term, "intruder triggered an election");
}

/// Counts the rejected connections logged by the first two nodes.
fn refusals(cluster: &Cluster) -> usize {
    let told = |node: &Node| node.log().matches("rejected connection on the peer port").count();
    cluster.nodes[..2].iter().map(told).sum()
}

/// The HTTP/2 connection preface and an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// In TLS 1.3, a client only learns on its first read that its certificate was rejected.
fn assert_refused(spec: &NodeSpec, tls: &Arc<ClientConfig>, how: &str) {
    if let Ok(mut connection) = Connection::open_tls(spec.peer, LIMIT, tls) {
        assert_closed(&mut connection, how);
    }
}

fn assert_closed(connection: &mut Connection, how: &str) {
    let sent = connection.send(PREFACE);
    let read = sent.and_then(|()| connection.read_to_end(&mut Vec::new()));
    let timed_out = |error: &std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
    assert!(!read.as_ref().is_err_and(timed_out), "peer {how} was not disconnected");
    if let Ok(read) = read {
        // Allow for a TLS alert, which a plaintext peer reads as data.
        assert!(read <= 7, "peer {how} received {read} bytes");
    }
}
