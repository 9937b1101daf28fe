//! A node that knows that its data is stale sends its callers to the other nodes. Any other node keeps serving.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use domain::base::Message;
use domain::base::iana::Rcode;
use rs_registry_testkit::{Cluster, Document, Request, applications, free_addr, run_ok, until};

use super::data_loss::register;
use super::dns;

const READS: [&str; 5] = [
    "/eureka/apps",
    "/eureka/apps/delta",
    "/eureka/apps/DEMO/first",
    "/api/prometheus",
    "/readyz?exclude=quorum",
];

fn dns_rcode(server: SocketAddr) -> Rcode {
    let response = dns::send_udp(server, &dns::query("demo.eureka.internal")).expect("DNS response");
    Message::from_slice(&response).expect("valid DNS message").header().rcode()
}

fn wait_until_rejecting(http: SocketAddr, dns_addr: SocketAddr) {
    until("the node rejects reads", || match Request::get("/eureka/apps").send(http) {
        Ok(response) if response.status == 503 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    for path in READS {
        assert_eq!(Request::get(path).expect(http).status, 503, "{path}");
    }
    assert_eq!(dns_rcode(dns_addr), Rcode::SERVFAIL);
}

/// Asserts that each node responds to every fetch with `status` throughout `duration`.
fn assert_fetches(nodes: &[SocketAddr], status: u16, duration: Duration) {
    let started_at = Instant::now();
    while started_at.elapsed() < duration {
        for addr in nodes {
            let response = Request::get("/eureka/apps").expect(*addr);
            assert_eq!(response.status, status, "{addr} after {:?}", started_at.elapsed());
        }
        thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn node_that_was_removed_while_down_serves_no_caller() {
    let dns_addr = free_addr();
    let mut cluster =
        Cluster::start_prepared(3, |specs| specs[2].extra_flags = vec![format!("--dns-addr={dns_addr}")]);
    let [member, _, removed] = cluster.addrs()[..] else { unreachable!() };
    register(&cluster.nodes[2], "first");
    // A graceful shutdown stores the state, so that the node has something to serve after its restart.
    assert!(cluster.nodes[2].terminate().success());
    cluster.leader();
    run_ok(&["cluster", "remove", "3", &format!("--urls=http://{member}")]);

    cluster.nodes[2].start();
    until("the node knows of its removal", || {
        let ready =
            Request::get("/readyz?exclude=quorum").send(removed).map_err(|error| error.to_string())?;
        ready.text().contains("not a cluster member").then_some(()).ok_or(ready.text())
    });
    wait_until_rejecting(removed, dns_addr);
    assert_fetches(&[member], 200, Duration::from_millis(100));

    cluster.kill_together(&[0, 1]);
    assert_fetches(&[removed], 503, Duration::from_secs(7));
    let backup = cluster.scratch("local.backup").display().to_string();
    run_ok(&["backup", "--consistency=local", "--out", &backup, &format!("--urls=http://{removed}")]);
}

#[test]
fn node_with_a_full_disk_serves_only_while_no_peer_has_a_leader() {
    let dns_addr = free_addr();
    let mut cluster = Cluster::start_prepared(3, |specs| {
        // With SIGXFSZ ignored, a write past the limit fails as it would on a full disk.
        let script = "trap '' XFSZ && ulimit -Sf 512 && exec \"$0\" \"$@\"";
        specs[2].wrapper = ["bash", "-c", script].map(str::to_owned).into();
        specs[2].extra_flags = vec![format!("--dns-addr={dns_addr}")];
    });
    let [healthy, _, full] = cluster.addrs()[..] else { unreachable!() };
    register(&cluster.nodes[2], "first");
    for number in 0..150 {
        let document = Document::new("LARGE", &format!("i-{number}")).lease_secs(600);
        let document = document.set("metadata", serde_json::json!({"long": "x".repeat(6000)}));
        document.register().expect_eventually(healthy, 204);
    }
    cluster.nodes[2].wait_for_log("the log cannot be written");
    wait_until_rejecting(full, dns_addr);
    // An operator can still inspect its data.
    assert!(Request::get("/api/instances?app=DEMO").expect(full).text().contains("first"));
    run_ok(&["get", "overrides", &format!("--urls=http://{full}")]);

    cluster.nodes[1].kill();
    Request::get("/eureka/apps").expect_eventually(full, 200);
    assert!(applications(full)["DEMO"].contains_key("first"));
    assert_eq!(dns_rcode(dns_addr), Rcode::NOERROR);
}
