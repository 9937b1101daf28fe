//! TLS on the client-facing HTTP port.

use std::fs;
use std::time::Duration;

use rs_registry_testkit::certificates::{Files, trusting};
use rs_registry_testkit::test_ca::Authority;
use rs_registry_testkit::{Cluster, Connection, Credentials, Document, Request, until};

const LIMIT: Duration = Duration::from_secs(10);

/// Starts a node with a certificate issued by `ca`, and also returns the certificate files.
fn node(authority: &Authority, dir: &tempfile::TempDir) -> (Cluster, Files) {
    let files = Files::issued(authority, dir.path(), "node");
    let credentials = Credentials { tls: Some(trusting(authority)), authorization: None };
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials = credentials;
    });
    (cluster, files)
}

#[test]
fn clients_are_served_with_tls_only() {
    let (authority, dir) = (Authority::new(), tempfile::tempdir().expect("create temp dir"));
    let (cluster, _files) = node(&authority, &dir);
    let spec = &cluster.nodes[0].spec;
    let document = Document::new("TLS", "i-1");
    assert_eq!(document.register().with(&spec.credentials).expect(spec.http).status, 204);
    assert_eq!(document.read().with(&spec.credentials).expect(spec.http).status, 200);
    let in_clear = document.read().expect(spec.http);
    assert_eq!(
        (in_clear.status, &*in_clear.text()),
        (400, "this port requires HTTPS: use https:// in the URL\n")
    );
    let stranger = Credentials { tls: Some(trusting(&Authority::new())), authorization: None };
    assert!(document.read().with(&stranger).send(spec.http).is_err(), "untrusted certificate was accepted");
}

#[test]
fn a_new_certificate_is_loaded_and_open_connections_stay() {
    let (authority, dir) = (Authority::new(), tempfile::tempdir().expect("create temp dir"));
    let (cluster, files) = node(&authority, &dir);
    let spec = &cluster.nodes[0].spec;
    let before = spec.credentials.tls.as_ref().expect("TLS");
    let ready = Request::get("/readyz").bytes(spec.http);
    let mut open = Connection::open_tls(spec.http, LIMIT, before).expect("connect");
    let mut ask = || {
        open.send(&ready).expect("send request");
        open.receive("GET").expect("response").status
    };
    assert_eq!(ask(), 200);

    fs::write(&files.cert, "half of a certifi").expect("write truncated certificate");
    until("the reload failure is logged", || {
        if cluster.nodes[0].log().contains("keeping the previous version") {
            Ok(())
        } else {
            Err("not logged yet".to_owned())
        }
    });
    Request::get("/readyz").with(&spec.credentials).expect(spec.http);

    let other = Authority::new();
    files.issue_again(&other);
    let after = Credentials { tls: Some(trusting(&other)), authorization: None };
    until("the new certificate is served", || {
        Request::get("/readyz").with(&after).send(spec.http).map_err(|error| error.to_string())
    });
    assert!(Request::get("/readyz").with(&spec.credentials).send(spec.http).is_err(), "old cert is served");
    assert_eq!(ask(), 200);
}

#[test]
fn a_client_that_stalls_its_handshake_does_not_delay_others() {
    let (authority, dir) = (Authority::new(), tempfile::tempdir().expect("create temp dir"));
    let (cluster, _files) = node(&authority, &dir);
    let spec = &cluster.nodes[0].spec;
    let mut silent = Connection::open(spec.http, LIMIT).expect("connect");
    silent.send(b"\x16").expect("send first handshake byte");
    assert_eq!(Request::get("/readyz").with(&spec.credentials).expect(spec.http).status, 200);
    let error = silent.receive("GET").expect_err("no response");
    assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof, "connection was not closed: {error}");
}
