//! The notifications that a node sends to systemd (`sd_notify`).

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, NodeSpec, retry_on_eintr};

const READ_TIMEOUT: Duration = Duration::from_secs(60);

pub struct FakeSystemd(UnixDatagram);

impl FakeSystemd {
    /// Makes the node report to a new instance from its next start.
    pub fn supervise(spec: &mut NodeSpec, watchdog: Duration) -> Self {
        let path = spec.data_dir.with_file_name("notify");
        let socket = UnixDatagram::bind(&path).expect("bind notify socket");
        socket.set_read_timeout(Some(READ_TIMEOUT)).expect("set read timeout");
        spec.environment.push(("NOTIFY_SOCKET".to_owned(), path.display().to_string()));
        spec.environment.push(("WATCHDOG_USEC".to_owned(), watchdog.as_micros().to_string()));
        Self(socket)
    }

    /// Reads notifications until a line starts with `prefix`.
    pub fn wait_for(&self, prefix: &str) {
        let mut received = Vec::new();
        while !received.iter().any(|line: &String| line.starts_with(prefix)) {
            let mut message = [0; 1024];
            let length = retry_on_eintr(|| self.0.recv(&mut message))
                .unwrap_or_else(|error| panic!("{prefix}: {error}, after {received:?}"));
            received.extend(String::from_utf8_lossy(&message[..length]).lines().map(str::to_owned));
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "macOS drops notifications once a few are unread")]
fn systemd_is_notified_of_readiness_status_watchdog_and_stop() {
    let mut cluster = Cluster::start(2);
    for node in &mut cluster.nodes {
        node.kill();
    }
    let systemd = FakeSystemd::supervise(&mut cluster.nodes[0].spec, Duration::from_millis(400));

    // READY must not depend on a quorum, because systemd may wait for it before starting the next node.
    cluster.nodes[0].start();
    systemd.wait_for("READY=1");
    systemd.wait_for("WATCHDOG=1");
    cluster.nodes[1].start();
    cluster.nodes[0].wait_ready();
    let role_status =
        if cluster.leader() == 0 { "STATUS=leader in term" } else { "STATUS=follower of node 2" };
    systemd.wait_for(role_status);
    assert_eq!(cluster.nodes[0].terminate().code(), Some(0));
    systemd.wait_for("STOPPING=1");
}

#[test]
fn node_serves_and_stops_while_systemd_does_not_read() {
    let mut cluster = Cluster::start(1);
    let path = cluster.scratch("notify");
    let _systemd = UnixDatagram::bind(&path).expect("bind notify socket");
    // A sender's own buffer may fill first, so continue until a new one cannot send either.
    let mut fillers = Vec::new();
    loop {
        let filler = UnixDatagram::unbound().expect("create socket");
        filler.set_nonblocking(true).expect("set nonblocking");
        if std::iter::repeat_with(|| filler.send_to(b"x", &path)).take_while(Result::is_ok).count() == 0 {
            break;
        }
        fillers.push(filler);
    }
    let node = &mut cluster.nodes[0];
    node.spec.environment = vec![("NOTIFY_SOCKET".to_owned(), path.display().to_string())];
    node.restart();
    Document::new("ORDERS", "i-1").register().expect_eventually(node.spec.http, 204);
    assert_eq!(node.terminate().code(), Some(0));
}
