//! Clients never retry a deregistration, so the node retries for them if the leader fails to commit it.

use rs_registry_testkit::{Cluster, Document, Request, until};

#[test]
fn deregistration_is_retried_on_new_leader_if_old_one_hangs() {
    let mut cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let addr = cluster.addrs()[follower];
    until("the cluster is on format 2 or later", || {
        match &Request::get("/api/cluster").expect(addr).value()["format"] {
            format if format.as_u64() >= Some(2) => Ok(()),
            format => Err(format.to_string()),
        }
    });
    let document = Document::new("CANCELLED", "i-1").lease_secs(3_600);
    assert_eq!(document.register().expect(addr).status, 204);
    // The paused leader receives the forwarded deregistration but never commits it.
    cluster.nodes[leader].pause();
    assert_eq!(document.cancel().expect(addr).status, 200);
    assert_eq!(document.read().expect(addr).status, 404);
    cluster.nodes[leader].resume();
    cluster.assert_states_equal();
}
