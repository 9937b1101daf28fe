//! A leader that loses its quorum rejects writes. `tests/sim/quorum_loss.rs` has the rules for reads.

use std::net::SocketAddr;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, applications};

/// Well above the time within which a node must reject a write.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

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

fn assert_rejected(write: &Request, addr: SocketAddr) {
    let response = write.clone().read_timeout(READ_TIMEOUT).expect(addr);
    assert_eq!(response.status, 503, "{write:?}: {response:?}");
    assert!(response.header("retry-after").is_some_and(|after| after.parse::<u32>().is_ok()), "{response:?}");
    assert!(response.body.is_empty(), "{response:?}");
}
