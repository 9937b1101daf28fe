//! Tests xDS over TLS with token authentication, for Envoy and gRPC clients.

use std::path::Path;
use std::process::Command;

use rs_registry_testkit::certificates::{Files, trusting};
use rs_registry_testkit::test_ca::Authority;
use rs_registry_testkit::users::{PASSWORD, know, write_file};
use rs_registry_testkit::{Cluster, NodeSpec, until};

use super::backend::Backend;
use super::caller::Caller;

/// Starts three nodes (as in the manual) with TLS and authentication, and writes their CA to `ca.pem`.
fn secured_cluster(dir: &Path, more_users: &str) -> Cluster {
    let authority = Authority::new();
    let (files, users) = (Files::issued(&authority, dir, "node"), dir.join("auth.toml"));
    write_file(&users, PASSWORD);
    let others = std::fs::read_to_string(&users).expect("failed to read the auth file");
    std::fs::write(&users, others + more_users).expect("failed to write the auth file");
    std::fs::write(dir.join("ca.pem"), authority.pem()).expect("failed to write the CA file");
    let secure = |spec: &mut NodeSpec| {
        spec.extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        spec.credentials.tls = Some(trusting(&authority));
        know(spec, &users);
    };
    Cluster::start_prepared(3, |specs| specs.iter_mut().for_each(secure))
}

/// Waits until the caller has reached backend `a1`.
fn calls_a_backend(cluster: &Cluster, caller: &Caller) {
    until(&format!("{} calls the backend", caller.name), || {
        let calls = caller.calls_since(0);
        let is_called = calls.iter().any(|call| call.answer == "a1");
        if is_called { Ok(()) } else { Err(format!("{:?} of {} nodes", calls.last(), cluster.nodes.len())) }
    });
}

fn register_a_backend(cluster: &Cluster) {
    let (backend, spec) = (Backend::start("a1", "a"), &cluster.nodes[0].spec);
    let registered = backend.document().register().with(&spec.credentials).expect(spec.http);
    assert_eq!(registered.status, 204);
}

#[test]
#[ignore = "needs clients: tests/xds/run.sh"]
fn an_envoy_comes_by_tls_with_a_token() {
    let dir = tempfile::tempdir().expect("failed to create a temp directory");
    let cluster = secured_cluster(dir.path(), "");
    register_a_backend(&cluster);
    let envoy = Caller::secured_envoy(&cluster, &dir.path().join("ca.pem"), &format!("ci.{PASSWORD}"));
    calls_a_backend(&cluster, &envoy);
}

/// gRPC clients reject tokens that are not JWTs.
#[test]
#[ignore = "needs clients: tests/xds/run.sh"]
fn grpc_programs_come_by_tls_with_a_token_that_we_make() {
    let dir = tempfile::tempdir().expect("failed to create a temp directory");
    let token = dir.path().join("xds.token");
    let mut hash = Command::new(env!("CARGO_BIN_EXE_rs-registry"));
    let made = hash.args(["hash", "--grpc-token", "billing", "--write"]).arg(&token).output();
    let made = made.expect("failed to run rs-registry hash");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let cluster = secured_cluster(dir.path(), &String::from_utf8(made.stdout).expect("text"));
    register_a_backend(&cluster);
    for caller in Caller::with_token(&cluster, &dir.path().join("ca.pem"), &token) {
        calls_a_backend(&cluster, &caller);
    }
}

/// An instance may accept only TLS connections.
#[test]
#[ignore = "needs clients: tests/xds/run.sh"]
fn an_envoy_calls_by_tls_where_it_has_to() {
    let cluster = Cluster::start(3);
    Backend::register_with_tls("a1", &Authority::new().issue("a1.internal"), cluster.addrs()[0]);
    calls_a_backend(&cluster, &Caller::envoy(&cluster, "Envoy", false));
}
