//! Without a quorum, nodes serve reads marked as stale and reject writes quickly.

use std::net::SocketAddr;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, applications, until};

/// Well above the time within which a node must reject a write.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[test]
#[ignore = "slow: .ci/run"]
fn minority_node_serves_reads_and_rejects_writes() {
    // By default, reads would show the rejected writes provisionally.
    let mut cluster = Cluster::start_with_production_timers(3, &["--provisional-changes=false"]);
    let document = Document::new("ALONE", "i-1");
    let survivor = cluster.follower();
    let addr = cluster.addrs()[survivor];
    assert_eq!(document.register().expect_available(addr).status, 204);
    let before = applications(addr);
    let others: Vec<usize> = (0..3).filter(|other| *other != survivor).collect();
    others.iter().for_each(|other| cluster.nodes[*other].kill());

    assert_all_writes_rejected(&document, addr);
    assert_eq!(applications(addr), before);
    until("the node reports no known leader", || {
        let read = Request::get("/eureka/apps").expect(addr);
        match read.header("x-registry-known-leader") {
            Some("false") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    for read in [
        "/eureka/apps",
        "/eureka/apps/delta",
        &document.app_path(),
        &document.path(),
        &format!("/eureka/instances/{}", document.id),
        "/eureka/vips/vip",
        "/eureka/svips/vip",
        "/eureka/status",
        "/serverinfo/statusoverrides",
    ] {
        let linearizable = Request::get(&format!("{read}?consistency=linearizable"));
        let linearizable = linearizable.accept_json().read_timeout(READ_TIMEOUT).expect(addr);
        assert_eq!(linearizable.status, 503, "linearizable {read}");
        assert_eq!(linearizable.header("retry-after"), Some("1"), "linearizable {read}");
    }

    for other in others {
        cluster.nodes[other].start();
        cluster.nodes[other].wait_ready();
    }
    cluster.leader();
    assert_eq!(document.renew().expect_available(addr).status, 200);
    assert_eq!(document.cancel().expect(addr).status, 200);
    cluster.assert_states_equal();
}

#[test]
fn isolated_leader_rejects_writes_and_later_converges() {
    let mut cluster = Cluster::start_with_production_timers(3, &[]);
    let survivor = cluster.leader();
    let addr = cluster.addrs()[survivor];
    let committed = Document::new("ALONE", "kept");
    assert_eq!(committed.register().expect_available(addr).status, 204);
    let others: Vec<usize> = (0..3).filter(|other| *other != survivor).collect();
    others.iter().for_each(|other| cluster.nodes[*other].kill());
    // The write is in this leader's log, so it may or may not be committed later.
    assert_rejected(&Document::new("ALONE", "undecided").register(), addr);
    assert_eq!(committed.read().expect(addr).status, 200);

    for other in others {
        cluster.nodes[other].start();
        cluster.nodes[other].wait_ready();
    }
    cluster.leader();
    assert_eq!(committed.renew().expect_available(addr).status, 200);
    cluster.assert_states_equal();
    let registries: Vec<_> = cluster.addrs().into_iter().map(applications).collect();
    assert!(registries.iter().all(|registry| *registry == registries[0]), "{registries:?}");
}

fn assert_all_writes_rejected(document: &Document, addr: SocketAddr) {
    let writes = [
        document.register(),
        document.renew(),
        Request::put(&format!("{}/status?value=DOWN", document.path())),
        Request::delete(&format!("{}/status", document.path())),
        Request::put(&format!("{}/metadata?k=v", document.path())),
        document.cancel(),
        Document::new("ALONE", "unknown").renew(),
    ];
    for write in writes {
        assert_rejected(&write, addr);
    }
}

fn assert_rejected(write: &Request, addr: SocketAddr) {
    let response = write.clone().read_timeout(READ_TIMEOUT).expect(addr);
    assert_eq!(response.status, 503, "{write:?}: {response:?}");
    assert!(response.header("retry-after").is_some_and(|after| after.parse::<u32>().is_ok()), "{response:?}");
    assert!(response.body.is_empty(), "{response:?}");
}
