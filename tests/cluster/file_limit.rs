//! With a low file descriptor limit, clients have to wait but the log can still open files.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Connection, Document, MetricSamples, Node, Request, until};

/// File descriptor limit: enough for the log, but lower than the number of clients.
const MAX_OPEN_FILES: u64 = 256;
const IDLE_CLIENTS: usize = 280;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Metadata size per instance, large enough to fill the log's 1 MiB segments quickly.
const METADATA_BYTES: usize = 60_000;

/// Builds a wrapper that sets the open file limit: `-n` sets soft and hard limits, `-Sn` only the soft limit.
fn ulimit_wrapper(option: &str, files: u64) -> Vec<String> {
    let script = format!("ulimit {option} {files} && exec \"$0\" \"$@\"");
    ["sh".to_owned(), "-c".to_owned(), script].into()
}

fn idle_clients(addr: SocketAddr) -> Vec<TcpStream> {
    (0..IDLE_CLIENTS).map(|_| TcpStream::connect(addr).expect("connect")).collect()
}

/// Registers enough instances to make the log create several new segments.
fn fill_log(addrs: &[SocketAddr], app: &str) {
    for number in 0..40 {
        let addr = addrs[number % addrs.len()];
        let document = Document::new(app, &format!("i-{number}"));
        let document = document.set("metadata", serde_json::json!({"long": "x".repeat(METADATA_BYTES)}));
        document.register().retry_until(addr, &[204]);
    }
}

fn log_files(node: &Node) -> usize {
    let files = std::fs::read_dir(node.spec.data_dir.join("log")).expect("read log directory");
    files.filter(|file| file.as_ref().is_ok_and(|file| file.path().extension().is_some())).count()
}

#[test]
#[ignore = "slow"]
fn idle_clients_do_not_exhaust_file_descriptors() {
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs.iter_mut().for_each(|spec| spec.wrapper = ulimit_wrapper("-n", MAX_OPEN_FILES));
    });
    let addrs = cluster.addrs();
    let connections: Vec<_> = addrs.iter().map(|addr| idle_clients(*addr)).collect();
    fill_log(&addrs, "CROWDED");
    for node in &cluster.nodes {
        assert!(log_files(node) > 1, "log did not create a new segment");
        assert!(node.log().contains("raise the hard limit"), "missing connection limit warning");
    }
    drop(connections);
    cluster.assert_states_equal();
}

#[test]
fn node_raises_soft_file_limit() {
    let cluster =
        Cluster::start_prepared(1, |specs| specs[0].wrapper = ulimit_wrapper("-Sn", MAX_OPEN_FILES));
    let addr = cluster.addrs()[0];
    let served_client = |_| {
        let mut connection = Connection::open(addr, REQUEST_TIMEOUT).expect("connect");
        connection.send(&Request::get("/livez").bytes(addr)).expect("send request");
        assert_eq!(connection.receive("GET").expect("response").status, 200);
        connection
    };
    let _clients: Vec<_> = (0..IDLE_CLIENTS).map(served_client).collect();
    let samples = MetricSamples::scrape(addr);
    assert!(
        samples.value("rs_registry_http_connections") > MAX_OPEN_FILES as f64,
        "soft limit was not raised"
    );
    if cfg!(target_os = "linux") {
        assert!(samples.value("process_max_fds") > MAX_OPEN_FILES as f64, "soft limit was not raised");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux can change another process's limits")]
fn node_survives_and_reports_file_descriptor_exhaustion() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.follower();
    let addr = cluster.addrs()[follower];
    let others: Vec<_> = cluster.addrs().into_iter().filter(|other| *other != addr).collect();
    let files = log_files(&cluster.nodes[follower]);
    // Connect first, because the node cannot accept connections once it is at the limit.
    let mut probe = Connection::open(addr, REQUEST_TIMEOUT).expect("connect");
    let mut readiness = || {
        probe.send(&Request::get("/readyz").bytes(addr)).expect("send request");
        probe.receive("GET").expect("response")
    };
    assert_eq!(readiness().text(), "ready\n");

    let before = set_file_limit(&cluster.nodes[follower], Some(1));
    until("the node reports file descriptor exhaustion", || match readiness() {
        response if response.status == 200 && response.text().contains("no file can be opened") => Ok(()),
        response => Err(response.text()),
    });
    fill_log(&others, "WITHOUT");
    assert_eq!(log_files(&cluster.nodes[follower]), files);

    set_file_limit(&cluster.nodes[follower], before);
    until("the node can open files again", || match readiness().text() {
        text if text == "ready\n" => Ok(()),
        text => Err(text),
    });
    fill_log(&[addr], "AGAIN");
    assert!(log_files(&cluster.nodes[follower]) > files, "log did not create a new segment");
    cluster.assert_states_equal();
    cluster.nodes[follower].restart();
    cluster.assert_states_equal();
}

/// Sets the soft open file limit of a running node and returns the previous value.
#[cfg(target_os = "linux")]
fn set_file_limit(node: &Node, current: Option<u64>) -> Option<u64> {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

    let pid = Pid::from_raw(node.pid().cast_signed()).expect("valid pid");
    let maximum = getrlimit(Resource::Nofile).maximum;
    prlimit(Some(pid), Resource::Nofile, Rlimit { current, maximum }).expect("set file limit").current
}

#[cfg(not(target_os = "linux"))]
fn set_file_limit(_node: &Node, _current: Option<u64>) -> Option<u64> {
    panic!("this test needs prlimit, which only Linux has")
}
