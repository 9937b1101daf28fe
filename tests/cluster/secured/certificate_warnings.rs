//! Warnings and startup errors about certificates and unprotected ports.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use rs_registry_testkit::test_ca::{CertFiles, HOST, IssuedCert, TestCa, tls_client_config};
use rs_registry_testkit::{Cluster, Connection, MetricSamples, NodeSpec, TestDir, free_addr, until};

const IO_TIMEOUT: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn write_cert(files: &CertFiles, issued: &IssuedCert) {
    fs::write(&files.cert, &issued.cert).expect("write certificate");
    fs::write(&files.key, &issued.key).expect("write key");
}

/// Starts a node with this peer certificate.
fn node(ca: &TestCa, issued: &IssuedCert, dir: &Path) -> Cluster {
    let files = CertFiles { cert: dir.join("cert.pem"), key: dir.join("key.pem") };
    write_cert(&files, issued);
    let ca_file = dir.join("ca.pem");
    fs::write(&ca_file, ca.pem()).expect("write CA certificate");
    Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--peer-tls-cert-file", "--peer-tls-key-file");
        specs[0].extra_flags.extend(["--peer-tls-ca-file".to_owned(), ca_file.display().to_string()]);
    })
}

#[test]
fn certificate_near_expiry_is_logged() {
    let dir = TestDir::temporary();
    let now = SystemTime::now();
    let ca = TestCa::expiring_at(now + 40 * DAY);
    let cluster = node(&ca, &ca.issue_until(HOST, now + 20 * DAY), dir.path());
    let samples = MetricSamples::scrape(cluster.addrs()[0]);
    let days_left = |purpose: &str| {
        let expiry =
            samples.value(&format!("rs_registry_certificate_end_time_seconds{{purpose=\"{purpose}\"}}"));
        let now = now.duration_since(SystemTime::UNIX_EPOCH).expect("time is after the epoch");
        ((expiry - now.as_secs_f64()) / DAY.as_secs_f64()).round()
    };
    assert_eq!((days_left("peers"), days_left("peers_authority")), (20.0, 40.0));
    cluster.nodes[0].wait_for_log("the certificate for peers in ");
    assert!(!cluster.nodes[0].log().contains("the peer CA certificate"), "too early");
    assert!(!cluster.nodes[0].log().contains("will reject this node's certificate"));
}

#[test]
fn host_mismatch_is_logged_at_startup_and_on_rejection() {
    let dir = TestDir::temporary();
    let ca = TestCa::new();
    let cluster = node(&ca, &ca.issue("node1.internal"), dir.path());
    let node = &cluster.nodes[0];
    node.wait_for_log("peers will reject this node's certificate in ");
    assert!(node.log().contains("node1.internal"), "log should name the certificate's host");
    drop(Connection::open_tls(node.spec.peer, IO_TIMEOUT, &tls_client_config(&ca)).err().expect("TLS error"));
    node.wait_for_log("another node rejected this node's certificate (peer_tls_cert_file)");
}

#[test]
fn expired_certificate_rejected_by_client_is_logged() {
    let dir = TestDir::temporary();
    let ca = TestCa::new();
    let files = CertFiles { cert: dir.path().join("cert.pem"), key: dir.path().join("key.pem") };
    write_cert(&files, &ca.issue_until(HOST, SystemTime::now() - DAY));
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials.tls = Some(tls_client_config(&ca));
    });
    let node = &mut cluster.nodes[0];
    node.start();
    node.wait_for_log("\"serving\"");
    drop(Connection::open_tls(node.spec.http, IO_TIMEOUT, &tls_client_config(&ca)).err().expect("TLS error"));
    node.wait_for_log("a client rejected this node's certificate (tls_cert_file): it has expired");
}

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
