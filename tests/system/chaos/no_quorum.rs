//! Quorum loss: the surviving node serves reads and reports their staleness, rejects writes, and expires no
//! leases.

use std::net::SocketAddr;
use std::time::Duration;

use rs_registry_testkit::{Document, Request, Response, until};

use super::LEASE;
use super::trial::Trial;

/// Well above the time within which a node must reject a write.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(15);

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leases_survive_quorum_loss() {
    let mut trial = Trial::start("no quorum");
    for _ in 0..2 {
        trial.with_fault(|trial| {
            let survivor = trial.cluster.follower();
            let addr = trial.cluster.addrs()[survivor];
            let others: Vec<usize> =
                (0..trial.cluster.nodes.len()).filter(|index| *index != survivor).collect();
            others.iter().for_each(|index| trial.cluster.nodes[*index].kill());
            let before = wait_for_leader_loss(addr);
            assert_writes_are_rejected(&trial.live_document(), addr);
            trial.hold(LEASE * 2);
            let after = wait_for_leader_loss(addr);
            assert!(after >= before + LEASE * 2, "last contact only went from {before:?} to {after:?}");
            others.iter().for_each(|index| trial.cluster.nodes[*index].start());
            others.iter().for_each(|index| trial.cluster.nodes[*index].wait_ready());
        });
    }
    trial.finish();
}

/// Waits until the node serves a read with no known leader. Returns the time since its last leader contact.
fn wait_for_leader_loss(addr: SocketAddr) -> Duration {
    until("a read reports no known leader", || {
        let read = Request::get("/eureka/apps").expect(addr);
        assert_eq!(read.status, 200);
        match read.header("x-registry-known-leader") {
            Some("false") => Ok(last_contact(&read)),
            other => Err(format!("{other:?}")),
        }
    })
}

fn last_contact(read: &Response) -> Duration {
    let millis = read.header("x-registry-last-contact").and_then(|millis| millis.parse().ok());
    Duration::from_millis(millis.unwrap_or_else(|| panic!("missing x-registry-last-contact: {read:?}")))
}

/// Asserts that writes are rejected. Avoids registering or canceling `live`, which would disturb the load.
fn assert_writes_are_rejected(live: &Document, addr: SocketAddr) {
    let unknown = Document::new("UNKNOWN", "i-1");
    let writes = [
        unknown.cancel(),
        unknown.renew(),
        live.renew(),
        Request::put(&format!("{}/status?value=UP", unknown.path())),
        Request::put(&format!("{}/metadata?k=v", unknown.path())),
    ];
    for write in writes {
        let response = write.clone().read_timeout(REJECTION_TIMEOUT).expect(addr);
        assert_eq!(response.status, 503, "{write:?}: {response:?}");
        assert_eq!(response.header("retry-after"), Some("1"), "{response:?}");
        assert!(response.body.is_empty(), "{response:?}");
    }
}
