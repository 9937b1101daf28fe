//! Which certificates each port and command accepts, and the cause that it reports for the others.

use std::fs;
use std::process::Command;
use std::sync::Arc;

use rs_registry_testkit::test_ca::{CaMarking, HOST, IssuedCert, TestCa, tls_client_config};
use rs_registry_testkit::{Cluster, Credentials, Document, Request, SERVER, TestDir, run_err};
use rustls::ClientConfig;
use tonic::Code;

use super::identities::whoami;
use super::misconfiguration::{add_file, add_peer_tls};
use super::peer_tls::assert_rejected;
use crate::xds::{XdsClient, XdsConnectOptions};

const NOT_A_CA: &str = "was issued by a certificate that is not a CA";
const SELF_SIGNED: &str = "is self-signed and is not in the CA file";
const SHA1: &str = "has a SHA-1 signature";
const CA_WARNING: &str = "client certificate is a trusted CA";

/// Starts a node with a client port certificate and further files. The harness need not trust the certificate.
fn start_node(issued: &IssuedCert, files: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 1, |_| {});
    let node = &mut cluster.nodes[0];
    add_file(&mut node.spec, "tls-cert-file", &issued.cert);
    add_file(&mut node.spec, "tls-key-file", &issued.key);
    for (flag, contents) in files {
        add_file(&mut node.spec, flag, contents);
    }
    node.spec.extra_flags.push("--insecure".to_owned());
    node.start();
    node.wait_for_log("\"serving\"");
    cluster
}

fn start_with_client_cas(server_ca: &TestCa, client_cas: &str) -> Cluster {
    let rules =
        "[[certificate]]\nmatch = '*'\nrole = 'read'\n[[certificate]]\nmatch = 'operator'\nrole = 'admin'\n";
    start_node(&server_ca.issue(HOST), &[("tls-client-ca-file", client_cas), ("auth-file", rules)])
}

fn presenting(issued: &IssuedCert, server_ca: &TestCa) -> Credentials {
    Credentials { authorization: None, tls: Some(issued.client_config(server_ca)) }
}

fn issue_sha1(ca: &TestCa) -> IssuedCert {
    let issued = ca.issue(HOST);
    IssuedCert { cert: ca.reissue_as_sha1(&issued.cert), ..issued }
}

#[test]
fn self_signed_client_cannot_issue_another_identity() {
    let server_ca = TestCa::new();
    for marking in [CaMarking::False, CaMarking::Absent, CaMarking::TrueWithoutKeyCertSign] {
        let reports = TestCa::self_signed("reports", marking);
        let cluster = start_with_client_cas(&server_ca, &reports.pem());
        let addr = cluster.addrs()[0];
        assert_eq!(whoami(addr, &presenting(&reports.own_cert(), &server_ca)), "certificate reports read");
        let issued = reports.issue("operator");
        let outcome = whoami(addr, &presenting(&issued, &server_ca));
        assert!(outcome.starts_with("401") && outcome.contains(NOT_A_CA), "{marking:?}: {outcome}");

        // A node that is still starting closes xDS connections before it authenticates them.
        Request::get("/readyz")
            .with(&presenting(&reports.own_cert(), &server_ca))
            .expect_eventually(addr, 200);
        let mut tls = ClientConfig::clone(&issued.client_config(&server_ca));
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let options = XdsConnectOptions { tls: Some(Arc::new(tls)), authorization: None };
        let stream = XdsClient::open(addr, "orders", &options);
        assert_eq!(stream.err().map(|status| status.code()), Some(Code::Unauthenticated));
        cluster.nodes[0].wait_for_log(NOT_A_CA);
        assert!(!cluster.nodes[0].log().contains(CA_WARNING), "{marking:?}");
    }
}

#[test]
fn client_that_is_a_trusted_ca_is_rejected_and_logged_once() {
    let server_ca = TestCa::new();
    let reports = TestCa::self_signed("reports", CaMarking::True);
    let cluster = start_with_client_cas(&server_ca, &reports.pem());
    let node = &cluster.nodes[0];
    for _ in 0..3 {
        let outcome = whoami(node.spec.http, &presenting(&reports.own_cert(), &server_ca));
        assert!(outcome.starts_with("401 rejected; the client certificate has the key of a CA"), "{outcome}");
    }
    assert_eq!(
        whoami(node.spec.http, &presenting(&reports.issue("orders"), &server_ca)),
        "certificate orders read"
    );
    node.wait_for_log("\"who\":\"orders\"");
    assert_eq!(node.log().matches(CA_WARNING).count(), 1);
    assert!(node.log().contains("\"names\":\"reports\""));
}

#[test]
fn rejected_client_certificates_report_their_cause() {
    let server_ca = TestCa::new();
    let ca = TestCa::new();
    let cluster = start_with_client_cas(&server_ca, &ca.reissue_as_version_1(&ca.pem()));
    let node = &cluster.nodes[0];
    let mut version_1 = ca.issue_client("orders", &[], None);
    version_1.cert = ca.reissue_as_version_1(&version_1.cert);
    for _ in 0..3 {
        let request = Request::get("/api/whoami").with(&presenting(&version_1, &server_ca));
        assert!(request.send(node.spec.http).is_err());
    }
    for (issued, expected) in [
        (ca.issue("orders"), "certificate orders read"),
        (TestCa::self_signed("orders", CaMarking::True).own_cert(), SELF_SIGNED),
        (TestCa::self_signed("orders", CaMarking::False).own_cert(), SELF_SIGNED),
        (ca.intermediate().own_cert(), "is marked as a CA"),
        (issue_sha1(&ca), SHA1),
    ] {
        let outcome = whoami(node.spec.http, &presenting(&issued, &server_ca));
        assert!(outcome.contains(expected), "{expected}: {outcome}");
    }
    node.wait_for_log(SHA1);
    assert_eq!(node.log().matches("the client certificate is X.509 version 1").count(), 1);
}

#[test]
fn nodes_can_share_a_self_signed_certificate_that_issues_no_other() {
    for marking in [CaMarking::False, CaMarking::Absent, CaMarking::True] {
        let shared = TestCa::self_signed(HOST, marking);
        let cluster = Cluster::start_prepared(2, |specs| {
            specs.iter_mut().for_each(|spec| add_peer_tls(spec, &shared, &shared.own_cert()));
        });
        let node = &cluster.nodes[0];
        Document::new("ORDERS", "o-1").register().expect_eventually(node.spec.http, 204);
        if marking != CaMarking::True {
            assert_rejected(&node.spec, &shared.issue(HOST).client_config(&shared), "issued by a node");
            node.wait_for_log(NOT_A_CA);
        }
    }
}

#[test]
fn rejected_server_certificates_report_their_cause() {
    let ca = TestCa::new();
    let listed = TestCa::self_signed("other.example", CaMarking::False);
    let trusted = ca.pem() + &listed.pem();
    for (issued, cause) in [
        (listed.issue(HOST), NOT_A_CA),
        (ca.issue_client(HOST, &[], None), "has 127.0.0.1 only in its CN"),
        (issue_sha1(&ca), SHA1),
        (TestCa::self_signed(HOST, CaMarking::True).own_cert(), SELF_SIGNED),
    ] {
        let peer_files = [
            ("peer-tls-cert-file", &*issued.cert),
            ("peer-tls-key-file", &*issued.key),
            ("peer-tls-ca-file", &*trusted),
        ];
        let cluster = start_node(&issued, &peer_files);
        let ca_file = cluster.scratch("trusted.pem");
        fs::write(&ca_file, &trusted).unwrap();
        let urls = format!("--urls=https://{}", cluster.addrs()[0]);
        let error = run_err(&["whoami", &urls, &format!("--ca-file={}", ca_file.display())]);
        assert!(error.contains(cause), "{cause}: {error}");
        let error = whoami_with_system_store(&cluster, &trusted).expect_err(cause);
        assert!(error.contains(cause), "{cause}: {error}");
        cluster.nodes[0].wait_for_log(&format!("peer-tls-cert-file: it {cause}"));
    }

    let cluster = start_node(&ca.issue(HOST), &[]);
    let credentials = Credentials { authorization: None, tls: Some(tls_client_config(&ca)) };
    Request::get("/readyz").with(&credentials).expect_eventually(cluster.addrs()[0], 200);
    assert_eq!(whoami_with_system_store(&cluster, &trusted), Ok(()));
}

/// The error is the command's stderr.
fn whoami_with_system_store(cluster: &Cluster, trusted: &str) -> Result<(), String> {
    let store = cluster.scratch("system.pem");
    fs::write(&store, trusted).unwrap();
    let mut command = Command::new(&*SERVER);
    command.args(["whoami", &format!("--urls=https://{}", cluster.addrs()[0])]);
    let output = command.env_clear().env("SSL_CERT_FILE", store).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}
