//! TLS on the client-facing HTTP port.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{PASSWORD, basic, bearer, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Connection, Credentials, Document, Request, TestDir, until};
use rustls::ClientConfig;
use tonic::Code;

use crate::xds::{XdsClient, XdsConnectOptions};

const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a node with a certificate issued by `ca`, and also returns the certificate files.
fn start_tls_node(ca: &TestCa, dir: &TestDir) -> (Cluster, CertFiles) {
    let files = CertFiles::issue(ca, dir.path(), "node");
    let credentials = Credentials { tls: Some(tls_client_config(ca)), authorization: None };
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials = credentials;
    });
    (cluster, files)
}

#[test]
fn clients_are_served_with_tls_only() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let (cluster, _files) = start_tls_node(&ca, &dir);
    let spec = &cluster.nodes[0].spec;
    let document = Document::new("TLS", "i-1");
    assert_eq!(document.register().with(&spec.credentials).expect(spec.http).status, 204);
    assert_eq!(document.read().with(&spec.credentials).expect(spec.http).status, 200);
    let plaintext = document.read().expect(spec.http);
    assert_eq!(
        (plaintext.status, &*plaintext.text()),
        (400, "this port requires HTTPS: use https:// in the URL\n")
    );
    let wrong_ca = Credentials { tls: Some(tls_client_config(&TestCa::new())), authorization: None };
    assert!(document.read().with(&wrong_ca).send(spec.http).is_err(), "untrusted certificate was accepted");
}

#[test]
fn certificate_reload_keeps_existing_connections() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let (cluster, files) = start_tls_node(&ca, &dir);
    let spec = &cluster.nodes[0].spec;
    let before = spec.credentials.tls.as_ref().expect("TLS");
    let ready = Request::get("/readyz").bytes(spec.http);
    let mut open = Connection::open_tls(spec.http, IO_TIMEOUT, before).expect("connect");
    let mut probe = || {
        open.send(&ready).expect("send request");
        open.receive("GET").expect("response").status
    };
    assert_eq!(probe(), 200);

    fs::write(&files.cert, "half of a certifi").expect("write truncated certificate");
    cluster.nodes[0].wait_for_log("keeping the previous version");
    Request::get("/readyz").with(&spec.credentials).expect(spec.http);

    let other = TestCa::new();
    files.reissue(&other);
    let after = Credentials { tls: Some(tls_client_config(&other)), authorization: None };
    until("the new certificate is served", || {
        Request::get("/readyz").with(&after).send(spec.http).map_err(|error| error.to_string())
    });
    assert!(Request::get("/readyz").with(&spec.credentials).send(spec.http).is_err(), "old cert is served");
    assert_eq!(probe(), 200);
}

#[test]
fn stalled_handshake_does_not_delay_other_clients() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let (cluster, _files) = start_tls_node(&ca, &dir);
    let spec = &cluster.nodes[0].spec;
    let mut stalled = Connection::open(spec.http, IO_TIMEOUT).expect("connect");
    stalled.send(b"\x16").expect("send first handshake byte");
    assert_eq!(Request::get("/readyz").with(&spec.credentials).expect(spec.http).status, 200);
    let error = stalled.receive("GET").expect_err("no response");
    assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof, "connection was not closed: {error}");
}

/// xDS clients with TLS and token authentication.
#[test]
fn grpc_stream_over_tls_closes_when_token_is_revoked() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let (files, users) = (CertFiles::issue(&ca, dir.path(), "node"), dir.path().join("auth.toml"));
    write_auth_file(&users, PASSWORD);
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials.tls = Some(tls_client_config(&ca));
        enable_auth(&mut specs[0], &users);
    });
    let spec = &cluster.nodes[0].spec;
    let registered = Document::new("ORDERS", "o-1").register().with(&spec.credentials).expect(spec.http);
    assert_eq!(registered.status, 204);

    let mut tls = ClientConfig::clone(&tls_client_config(&ca));
    // gRPC clients only offer HTTP/2.
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let tls = Some(Arc::new(tls));
    let open = |authorization| {
        XdsClient::open(spec.http, "orders", &XdsConnectOptions { tls: tls.clone(), authorization })
    };
    let token = || bearer(&format!("ci.{PASSWORD}")).authorization;
    for wrong in [None, bearer("ci.wrong").authorization] {
        assert_eq!(open(wrong).err().map(|status| status.code()), Some(Code::Unauthenticated));
    }
    let mut client = open(token()).expect("open stream");
    assert_eq!(client.next().expect("endpoints").0, [8080]);

    write_auth_file(&users, "another password");
    assert_eq!(client.next().expect_err("stream should close").code(), Code::Unavailable);
    assert_eq!(open(token()).err().map(|status| status.code()), Some(Code::Unauthenticated));
}

/// All security features together: three nodes with peer TLS, client TLS, users and tokens.
#[test]
fn secured_cluster_survives_leader_failure() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let (ca_file, auth_file) = (dir.path().join("ca.pem"), dir.path().join("auth.toml"));
    std::fs::write(&ca_file, ca.pem()).expect("write CA certificate");
    write_auth_file(&auth_file, PASSWORD);
    let tls = Some(tls_client_config(&ca));
    let mut cluster = Cluster::start_prepared(3, |specs| {
        for spec in specs {
            let files = CertFiles::issue(&ca, dir.path(), &format!("node-{}", spec.id));
            spec.extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
            spec.extra_flags.extend(files.flags("--peer-tls-cert-file", "--peer-tls-key-file"));
            spec.extra_flags.extend(["--peer-tls-ca-file".to_owned(), ca_file.display().to_string()]);
            enable_auth(spec, &auth_file);
            spec.credentials.tls.clone_from(&tls);
        }
    });
    let user = Credentials { tls: tls.clone(), ..basic("writer", PASSWORD) };
    let token = Credentials { tls, ..bearer(&format!("ci.{PASSWORD}")) };
    let document = Document::new("WHOLE", "i-1").lease_secs(3_600);
    for addr in cluster.addrs() {
        assert_eq!(document.register().with(&user).expect(addr).status, 204);
        assert_eq!(document.read().with(&token).expect(addr).status, 200);
    }
    let leader = cluster.leader();
    cluster.nodes[leader].kill();
    let survivor = cluster.leader();
    assert_eq!(document.renew().with(&token).expect(cluster.addrs()[survivor]).status, 200);
    cluster.nodes[leader].start();
    cluster.nodes[leader].wait_ready();
    cluster.assert_states_equal();
    assert_eq!(document.cancel().with(&user).expect(cluster.addrs()[leader]).status, 200);
}
