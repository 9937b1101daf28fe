//! A node that cannot start prints a one-line error and exits with status 1.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Output};

use rs_registry_testkit::{Cluster, Node, NodeSpec, SERVER, free_addr};

#[test]
fn fails_if_http_port_is_in_use() {
    let (cluster, mut spec) = setup();
    let taken = TcpListener::bind(free_addr()).expect("bind");
    spec.http = taken.local_addr().expect("local address");
    assert_startup_fails(&spec, &spec.http.to_string());
    drop(cluster);
}

#[test]
fn fails_if_peer_port_is_in_use() {
    let (cluster, mut spec) = setup();
    let taken = TcpListener::bind(free_addr()).expect("bind");
    spec.peer = taken.local_addr().expect("local address");
    spec.initial_cluster = format!("{}={}", spec.id, spec.peer);
    assert_startup_fails(&spec, &spec.peer.to_string());
    drop(cluster);
}

#[test]
fn fails_if_data_dir_is_a_file() {
    let (cluster, mut spec) = setup();
    spec.data_dir = cluster.scratch("a-file");
    fs::write(&spec.data_dir, "not a directory").expect("write file");
    assert_startup_fails(&spec, "a-file");
}

#[test]
fn fails_if_data_dir_belongs_to_another_node() {
    let (mut cluster, mut spec) = setup();
    spec.data_dir = cluster.nodes[0].spec.data_dir.clone();
    cluster.nodes[0].kill();
    spec.id = 7;
    spec.initial_cluster = format!("7={}", spec.peer);
    assert_startup_fails(&spec, &spec.data_dir.display().to_string());
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
}

#[test]
fn fails_if_data_dir_is_in_use() {
    let (cluster, mut spec) = setup();
    spec.data_dir = cluster.nodes[0].spec.data_dir.clone();
    assert_startup_fails(&spec, &spec.data_dir.display().to_string());
    assert_eq!(rs_registry_testkit::Request::get("/readyz").expect(cluster.addrs()[0]).status, 200);
}

#[test]
#[ignore = "needs strace, and permission to trace processes"]
fn fails_and_keeps_the_stored_state_if_it_cannot_be_locked() {
    let mut cluster = Cluster::start(1);
    assert!(cluster.nodes[0].terminate().success());
    let mut spec = cluster.nodes[0].spec.clone();
    let store = format!("--trace-path={}", spec.data_dir.join("state/db").display());
    let strace = ["strace", "--follow-forks", "--output=/dev/null", "--inject=flock:error=ENOLCK", &store];
    spec.extra_flags.push("--log-filter=warn".to_owned());
    spec.wrapper = strace.map(str::to_owned).into();
    assert_startup_fails(&spec, "cannot be locked: No locks available");
    assert!(!spec.data_dir.join("state.damaged").exists());
}

#[test]
fn fails_if_node_is_not_in_initial_cluster() {
    let (cluster, mut spec) = setup();
    spec.initial_cluster = format!("8={}", spec.peer);
    assert_startup_fails(&spec, &spec.initial_cluster);
    drop(cluster);
}

#[test]
fn fails_only_for_a_near_miss_of_a_security_variable() {
    let (_cluster, mut spec) = setup();
    let config_check = |spec: &NodeSpec| {
        let mut command = Command::new(&*SERVER);
        command.args(["config", "check", "--settings-only"]).env_clear().envs(spec.environment.clone());
        command.output().expect("run config check")
    };
    spec.environment = vec![("RS_REGISTRY_AUTHFILE".to_owned(), "auth.toml".to_owned())];
    let checked = config_check(&spec);
    assert_eq!(checked.status.code(), Some(1), "{checked:?}");
    assert!(String::from_utf8_lossy(&checked.stderr).contains("RS_REGISTRY_AUTH_FILE"), "{checked:?}");
    assert_startup_fails(&spec, "RS_REGISTRY_AUTH_FILE");

    let harmless = [
        ("LEASE_TICK", "1"),
        ("PORT", "tcp://127.0.0.1:1"),
        ("SERVICE_HOST", "127.0.0.1"),
        ("CA_FILE", "ca.pem"),
        ("CERT_FILE", "client.pem"),
        ("KEY_FILE", "client.key"),
    ];
    spec.environment = harmless.map(|(name, value)| (format!("RS_REGISTRY_{name}"), value.to_owned())).into();
    let checked = config_check(&spec);
    assert!(checked.status.success(), "{checked:?}");
    assert_eq!(String::from_utf8_lossy(&checked.stderr).matches("has no effect").count(), 1, "{checked:?}");
    Node::spawn(spec).wait_ready();
}

/// Starts a node and returns it with the spec of a second, non-conflicting node.
fn setup() -> (Cluster, NodeSpec) {
    let cluster = Cluster::start(1);
    let peer = free_addr();
    let spec = NodeSpec {
        http: free_addr(),
        peer,
        data_dir: cluster.scratch("fresh"),
        initial_cluster: format!("1={peer}"),
        // With logging off, stderr contains only the fatal error.
        extra_flags: vec!["--log-filter".to_owned(), "off".to_owned()],
        ..cluster.nodes[0].spec.clone()
    };
    (cluster, spec)
}

fn assert_startup_fails(spec: &NodeSpec, expected: &str) {
    let output = run(spec);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{}: {stderr}", output.status);
    let reported: Vec<&str> = stderr.lines().filter(|line| !line.trim().is_empty()).collect();
    assert_eq!(reported.len(), 1, "expected one line on stderr: {reported:#?}");
    assert!(reported[0].contains(expected), "{expected} not found in {}", reported[0]);
}

/// Runs a server that is expected to exit, and kills it if it does not.
fn run(spec: &NodeSpec) -> Output {
    let child =
        spec.command().stdout(std::process::Stdio::null()).stderr(std::process::Stdio::piped()).spawn();
    let mut child = child.expect("spawn server");
    let exited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        rs_registry_testkit::until("the server exits", || {
            child.try_wait().expect("poll child").ok_or_else(|| "still running".to_owned())
        })
    }));
    if exited.is_err() {
        child.kill().expect("kill server");
    }
    let output = child.wait_with_output().expect("read server output");
    assert!(exited.is_ok(), "server did not exit: {}", String::from_utf8_lossy(&output.stderr));
    output
}
