//! xDS clients with TLS and token authentication.

use std::sync::Arc;

use rs_registry_testkit::certificates::{Files, trusting};
use rs_registry_testkit::test_ca::Authority;
use rs_registry_testkit::users::{PASSWORD, bearer, know, write_file};
use rs_registry_testkit::{Cluster, Document};
use rustls::ClientConfig;
use tonic::Code;

use crate::xds::{Access, Client};

#[test]
fn a_grpc_program_comes_by_tls_with_a_token_until_that_is_taken_away() {
    let (authority, dir) = (Authority::new(), tempfile::tempdir().expect("create temp dir"));
    let (files, users) = (Files::issued(&authority, dir.path(), "node"), dir.path().join("auth.toml"));
    write_file(&users, PASSWORD);
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials.tls = Some(trusting(&authority));
        know(&mut specs[0], &users);
    });
    let spec = &cluster.nodes[0].spec;
    let registered = Document::new("ORDERS", "o-1").register().with(&spec.credentials).expect(spec.http);
    assert_eq!(registered.status, 204);

    let mut tls = ClientConfig::clone(&trusting(&authority));
    // gRPC clients only offer HTTP/2.
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let tls = Some(Arc::new(tls));
    let open = |authorization| Client::open(spec.http, "orders", &Access { tls: tls.clone(), authorization });
    let token = || bearer(&format!("ci.{PASSWORD}")).authorization;
    for wrong in [None, bearer("ci.wrong").authorization] {
        assert_eq!(open(wrong).err().map(|refusal| refusal.code()), Some(Code::Unauthenticated));
    }
    let mut client = open(token()).expect("open stream");
    assert_eq!(client.next().expect("endpoints").0, [8080]);

    write_file(&users, "another password");
    assert_eq!(client.next().expect_err("stream should close").code(), Code::Unavailable);
    assert_eq!(open(token()).err().map(|refusal| refusal.code()), Some(Code::Unauthenticated));
}
