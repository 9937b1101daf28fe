//! Warnings about a node's own certificates: near expiry, host name mismatch, and remote rejection.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rs_registry_testkit::certificates::{Files, HOST, trusting};
use rs_registry_testkit::test_ca::{Authority, Issued};
use rs_registry_testkit::{Cluster, Connection, Node, Samples, until};

const LIMIT: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn write(files: &Files, issued: &Issued) {
    fs::write(&files.cert, &issued.cert).expect("write certificate");
    fs::write(&files.key, &issued.key).expect("write key");
}

/// Starts a node with this peer certificate.
fn node(authority: &Authority, issued: &Issued, dir: &Path) -> Cluster {
    let files = Files { cert: dir.join("cert.pem"), key: dir.join("key.pem") };
    write(&files, issued);
    let ca_file = dir.join("ca.pem");
    fs::write(&ca_file, authority.pem()).expect("write CA certificate");
    Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--peer-tls-cert-file", "--peer-tls-key-file");
        specs[0].extra_flags.extend(["--peer-tls-ca-file".to_owned(), ca_file.display().to_string()]);
    })
}

fn until_said(node: &Node, what: &str) {
    until(&format!("the log contains {what:?}"), || {
        if node.log().contains(what) { Ok(()) } else { Err("not logged yet".to_owned()) }
    });
}

#[test]
fn a_certificate_that_expires_soon_is_logged() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let now = SystemTime::now();
    let authority = Authority::until(now + 40 * DAY);
    let cluster = node(&authority, &authority.issue_until(HOST, now + 20 * DAY), dir.path());
    let samples = Samples::scrape(cluster.addrs()[0]);
    let days_left = |purpose: &str| {
        let end =
            samples.value(&format!("rs_registry_certificate_end_time_seconds{{purpose=\"{purpose}\"}}"));
        let now = now.duration_since(SystemTime::UNIX_EPOCH).expect("time is after the epoch");
        ((end - now.as_secs_f64()) / DAY.as_secs_f64()).round()
    };
    assert_eq!((days_left("peers"), days_left("peers_authority")), (20.0, 40.0));
    until_said(&cluster.nodes[0], "the certificate for peers in ");
    assert!(!cluster.nodes[0].log().contains("the peer CA certificate"), "too early");
    assert!(!cluster.nodes[0].log().contains("will reject this node's certificate"));
}

#[test]
fn a_certificate_for_another_host_is_logged_at_the_start_and_when_it_is_refused() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let authority = Authority::new();
    let cluster = node(&authority, &authority.issue("node1.internal"), dir.path());
    let node = &cluster.nodes[0];
    until_said(node, "peers will reject this node's certificate in ");
    assert!(node.log().contains("node1.internal"), "log should name the certificate's host");
    drop(Connection::open_tls(node.spec.peer, LIMIT, &trusting(&authority)).err().expect("TLS error"));
    until_said(node, "another node rejected this node's certificate (peer_tls_cert_file)");
}

#[test]
fn an_expired_certificate_that_clients_refuse_is_logged() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let authority = Authority::new();
    let files = Files { cert: dir.path().join("cert.pem"), key: dir.path().join("key.pem") };
    write(&files, &authority.issue_until(HOST, SystemTime::now() + DAY));
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials.tls = Some(trusting(&authority));
    });
    let node = &cluster.nodes[0];
    write(&files, &authority.issue_until(HOST, SystemTime::now() - DAY));
    until_said(node, "reloaded client port certificates");
    drop(Connection::open_tls(node.spec.http, LIMIT, &trusting(&authority)).err().expect("TLS error"));
    until_said(node, "a client rejected this node's certificate (tls_cert_file): it has expired");
}
