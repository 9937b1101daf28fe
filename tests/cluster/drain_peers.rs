//! A drain waits for the clients of Eureka peers and other sites, and reports that it cannot confirm them.

use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, Request, run};

use super::drain::{drain, register};

/// A cluster whose peer is another cluster at this path. Returns both.
pub fn with_peer(path: &str) -> (Cluster, Cluster) {
    let peer = Cluster::start(1);
    (Cluster::start_with(1, &["--eureka-peer", &format!("http://{}{path}", peer.addrs()[0])]), peer)
}

#[test]
fn a_drain_waits_for_peers_until_its_timeout() {
    for (path, worst_case_ms) in [("/eureka", 60_000), ("/eureka/lane-eu", 30_000)] {
        let (cluster, _peer) = with_peer(path);
        let addr = cluster.addrs()[0];
        let response = drain(&register(addr), "&settle=1s&timeout=2s").expect(addr);
        let body = response.value();
        assert_eq!(response.status, 200, "{body}");
        assert!(body["elapsed_ms"].as_u64() >= Some(3000), "{body}");
        assert_eq!(body["peers"]["worst_case_ms"], worst_case_ms, "{body}");
        assert!(response.text().contains("not covered"), "{body}");
    }
}

#[test]
fn the_command_waits_for_peers_and_reports_a_short_wait() {
    let (cluster, _peer) = with_peer("/eureka");
    let addr = cluster.addrs()[0];
    register(addr);
    let (start, urls) = (Instant::now(), format!("http://{addr}"));
    let output = run(&["drain", "ORDERS", "o-1", "--settle=0s", "--peer-wait=2s", "--urls", &urls]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    assert!((Duration::from_secs(2)..Duration::from_secs(60)).contains(&start.elapsed()), "{stderr}");
    assert!(stderr.contains("not covered: they may need 60 s") && stderr.contains("to 2 s"), "{stderr}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("no caller of this cluster"));
}

#[test]
fn an_instance_in_a_lane_does_not_wait_for_peers() {
    let (cluster, _peer) = with_peer("/eureka");
    let addr = cluster.addrs()[0];
    let register = Request::post("/eureka/lane-ann/apps/ORDERS").json(Document::new("ORDERS", "o-1").json());
    assert_eq!(register.expect(addr).status, 204);
    let path =
        "/eureka/lane-ann/apps/ORDERS/o-1/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout=2s";
    let body = Request::put(path).expect(addr).value();
    assert!(body["state"] == "drained" && body.get("peers").is_none(), "{body}");
}
