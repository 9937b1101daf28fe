//! Tests xDS over TLS with token authentication, for Envoy and gRPC clients.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{PASSWORD, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, NodeSpec, until};
use rustls::version::{TLS12, TLS13};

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
    let mut hash = Command::new(&*rs_registry_testkit::SERVER);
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
fn envoy_calls_only_tls_instances_with_a_valid_certificate() {
    let ca = TestCa::new();
    let other_ca = TestCa::new();
    let cluster = Cluster::start(3);
    for (name, host_name, issued) in [
        ("name", "a.internal", ca.issue("a.internal")),
        ("wildcard", "a.shop.internal", ca.issue("*.shop.internal")),
        ("ip", "127.0.0.1", ca.issue("127.0.0.1")),
        ("wrong-name", "b.internal", ca.issue("a.internal")),
        ("wrong-ip", "127.0.0.1", ca.issue("127.0.0.2")),
        ("wrong-ca", "a.internal", other_ca.issue("a.internal")),
        ("wrong-ca-ip", "127.0.0.1", other_ca.issue("127.0.0.1")),
        ("expired", "a.internal", ca.issue_until("a.internal", SystemTime::now() - Duration::from_secs(60))),
    ] {
        Backend::register_with_tls(name, host_name, &issued, &TLS13, cluster.addrs()[0]);
    }
    Backend::register_with_tls("tls-1.2", "a.internal", &ca.issue("a.internal"), &TLS12, cluster.addrs()[0]);
    let ca_file = cluster.scratch("services-ca.pem");
    std::fs::write(&ca_file, ca.pem()).expect("failed to write the CA file");
    for envoy in Caller::envoys_with_upstream_ca(&cluster, &ca_file) {
        assert_eq!(called_backends(&envoy), ["ip", "name", "tls-1.2", "wildcard"], "{}", envoy.name);
    }
    let with_public_cas = Caller::envoy(&cluster, "Envoy", false);
    assert_eq!(called_backends(&with_public_cas), [""; 0]);
}

/// Waits for enough calls that round robin has tried every backend many times. Returns those that responded.
fn called_backends(caller: &Caller) -> Vec<String> {
    let calls = until(&format!("{} makes 100 calls", caller.name), || {
        let calls = caller.calls_since(0);
        if calls.len() >= 100 { Ok(calls) } else { Err(format!("{:?}", calls.last())) }
    });
    let names: BTreeSet<String> =
        calls.into_iter().filter(|call| !call.has_failed()).map(|call| call.result).collect();
    names.into_iter().collect()
}
