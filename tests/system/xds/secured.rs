//! Tests xDS over TLS with token authentication, for Envoy and gRPC clients.

use std::path::Path;
use std::process::Command;

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{PASSWORD, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, NodeSpec, until};

use super::backend::Backend;
use super::caller::Caller;

/// Starts three nodes (as in the manual) with TLS and authentication, and writes their CA to `ca.pem`.
fn secured_cluster(dir: &Path, extra_users: &str) -> Cluster {
    let ca = TestCa::new();
    let (files, auth_file) = (CertFiles::issue(&ca, dir, "node"), dir.join("auth.toml"));
    write_auth_file(&auth_file, PASSWORD);
    let existing = std::fs::read_to_string(&auth_file).expect("failed to read the auth file");
    std::fs::write(&auth_file, existing + extra_users).expect("failed to write the auth file");
    std::fs::write(dir.join("ca.pem"), ca.pem()).expect("failed to write the CA file");
    let secure = |spec: &mut NodeSpec| {
        spec.extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        spec.credentials.tls = Some(tls_client_config(&ca));
        enable_auth(spec, &auth_file);
    };
    Cluster::start_prepared(3, |specs| specs.iter_mut().for_each(secure))
}

/// Waits until the caller has reached backend `a1`.
fn wait_for_backend_call(cluster: &Cluster, caller: &Caller) {
    until(&format!("{} calls the backend", caller.name), || {
        let calls = caller.calls_since(0);
        let is_called = calls.iter().any(|call| call.result == "a1");
        if is_called { Ok(()) } else { Err(format!("{:?} of {} nodes", calls.last(), cluster.nodes.len())) }
    });
}

fn register_backend(cluster: &Cluster) {
    let (backend, spec) = (Backend::start("a1", "a"), &cluster.nodes[0].spec);
    let registered = backend.document().register().with(&spec.credentials).expect(spec.http);
    assert_eq!(registered.status, 204);
}

#[test]
#[ignore = "needs clients: tests/system/xds/run.sh"]
fn envoy_connects_over_tls_with_a_token() {
    let dir = tempfile::tempdir().expect("failed to create a temp directory");
    let cluster = secured_cluster(dir.path(), "");
    register_backend(&cluster);
    let envoy = Caller::secured_envoy(&cluster, &dir.path().join("ca.pem"), &format!("ci.{PASSWORD}"));
    wait_for_backend_call(&cluster, &envoy);
}

/// gRPC clients reject tokens that are not JWTs.
#[test]
#[ignore = "needs clients: tests/system/xds/run.sh"]
fn grpc_clients_connect_over_tls_with_a_generated_token() {
    let dir = tempfile::tempdir().expect("failed to create a temp directory");
    let token = dir.path().join("xds.token");
    let mut hash = Command::new(env!("CARGO_BIN_EXE_rs-registry"));
    let output = hash.args(["hash", "--grpc-token", "billing", "--write"]).arg(&token).output();
    let output = output.expect("failed to run rs-registry hash");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let cluster = secured_cluster(dir.path(), &String::from_utf8(output.stdout).expect("text"));
    register_backend(&cluster);
    for caller in Caller::with_token(&cluster, &dir.path().join("ca.pem"), &token) {
        wait_for_backend_call(&cluster, &caller);
    }
}

/// An instance may accept only TLS connections.
#[test]
#[ignore = "needs clients: tests/system/xds/run.sh"]
fn envoy_uses_tls_for_tls_only_instances() {
    let cluster = Cluster::start(3);
    Backend::register_with_tls("a1", &TestCa::new().issue("a1.internal"), cluster.addrs()[0]);
    wait_for_backend_call(&cluster, &Caller::envoy(&cluster, "Envoy", false));
}
