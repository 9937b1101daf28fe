//! A node keeps serving, and can exit, while the reader of its stderr is stalled.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, MetricSamples, Node, Request, TestDir, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

const DROPPED_LINES: &str = "rs_registry_dropped_log_lines_total";

/// Returns the reader and the writer of a socket that is already full of newlines, so every write blocks.
pub fn stalled_collector() -> (UnixStream, OwnedFd) {
    let (reader, mut writer) = UnixStream::pair().expect("create socket pair");
    writer.set_nonblocking(true).expect("set nonblocking");
    let full = std::iter::repeat_with(|| writer.write(&[b'\n'; 1024])).find_map(Result::err);
    assert_eq!(full.map(|error| error.kind()), Some(ErrorKind::WouldBlock));
    writer.set_nonblocking(false).expect("set blocking");
    (reader, writer.into())
}

fn start_stalled(node: &mut Node) -> UnixStream {
    let (reader, writer) = stalled_collector();
    node.start_with_stderr(writer);
    reader
}

fn read_to_end(mut collector: UnixStream) -> String {
    let mut log = String::new();
    collector.read_to_string(&mut log).expect("read the log");
    log.trim_start().to_owned()
}

fn exit_code(node: &mut Node) -> Option<i32> {
    until("the node exits", || node.exited().ok_or_else(|| "still running".to_owned())).code()
}

fn unstarted_cluster(size: u64) -> Cluster {
    Cluster::configure_in(TestDir::temporary(), size, |_| ())
}

#[test]
fn cluster_serves_and_stops_while_no_log_is_read() {
    let mut cluster = unstarted_cluster(3);
    let _collectors: Vec<UnixStream> = cluster.nodes.iter_mut().map(start_stalled).collect();
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    for node in &cluster.nodes {
        let document = Document::new("ORDERS", &format!("i-{}", node.spec.id));
        document.register().expect_eventually(node.spec.http, 204);
        document.renew().expect_eventually(node.spec.http, 200);
        assert_eq!(document.read().expect(node.spec.http).status, 200);
        assert_eq!(Request::get("/livez").expect(node.spec.http).status, 200);
    }
    let leader = cluster.leader();
    assert_eq!(cluster.nodes[leader].terminate().code(), Some(0));
    let successor = cluster.leader();
    Document::new("ORDERS", "later").register().expect_eventually(cluster.nodes[successor].spec.http, 204);
}

#[test]
fn every_audit_record_is_written_or_counted_as_dropped() {
    let mut cluster = unstarted_cluster(1);
    let node = &mut cluster.nodes[0];
    let collector = start_stalled(node);
    node.wait_ready();
    // Long names fill the queue with few records.
    let deregistration = Document::new(&"A".repeat(1000), &"x".repeat(1000)).cancel();
    let (mut sent, mut dropped) = (0, 0.0);
    while dropped == 0.0 {
        assert!(sent < 5000, "the queue is not bounded");
        (0..100).for_each(|_| assert_eq!(deregistration.expect(node.spec.http).status, 404));
        sent += 100;
        dropped = MetricSamples::scrape(node.spec.http).value(DROPPED_LINES);
    }

    let reader = thread::spawn(move || read_to_end(collector));
    assert_eq!(node.terminate().code(), Some(0));
    let log = reader.join().expect("reader");
    let lines: Vec<Value> =
        log.lines().map(|line| serde_json::from_str(line).expect("a whole line")).collect();
    let written = lines.iter().filter(|line| line["target"] == "rs_registry::audit").count();
    assert_eq!(written as f64 + dropped, f64::from(sent));
    let reports = lines.iter().filter(|line| line["target"] == "rs_registry::logging");
    assert!(reports.filter_map(|report| report["lines"].as_f64()).sum::<f64>() >= dropped);
}

/// Runs `fail`, which must make the node exit with code 1, once with a reader that never resumes and once with
/// one that resumes soon. The latter must receive `message`.
fn assert_bounded_flush(node: &mut Node, message: &str, fail: impl Fn(&mut Node) -> UnixStream) {
    let _never_read = fail(node);
    assert_eq!(exit_code(node), Some(1));
    node.kill();

    let collector = fail(node);
    thread::sleep(Duration::from_millis(200));
    let log = read_to_end(collector);
    assert!(log.contains(message), "{log}");
    assert_eq!(exit_code(node), Some(1));
}

#[test]
fn fatal_error_is_flushed_with_a_bounded_wait() {
    let mut cluster = unstarted_cluster(1);
    let _occupied = TcpListener::bind(cluster.nodes[0].spec.http).expect("bind");
    assert_bounded_flush(&mut cluster.nodes[0], "rs-registry: http_addr: cannot listen", start_stalled);
}

#[test]
fn second_signal_is_flushed_with_a_bounded_wait() {
    let mut cluster = unstarted_cluster(1);
    assert_bounded_flush(&mut cluster.nodes[0], "while stopping: exiting immediately", |node| {
        let (reader, writer) = UnixStream::pair().expect("create socket pair");
        let mut filler = writer.try_clone().expect("clone socket");
        node.start_with_stderr(OwnedFd::from(writer));
        node.wait_ready();
        // Stall the log only now, and deliver both signals together.
        node.pause();
        filler.set_write_timeout(Some(Duration::from_millis(10))).expect("set timeout");
        while filler.write(&[b'\n'; 1024]).is_ok() {}
        filler.set_write_timeout(None).expect("clear timeout");
        let pid = i32::try_from(node.pid()).ok().and_then(Pid::from_raw).expect("process ID");
        for signal in [Signal::TERM, Signal::INT] {
            kill_process(pid, signal).expect("send signal");
        }
        node.resume();
        reader
    });
}
