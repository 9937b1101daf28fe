//! Shutdowns and restarts of real nodes.
//!
//! Graceful shutdown on SIGTERM. A leader transfers leadership first.

use rs_registry_testkit::{Cluster, Document, Request, applications};

#[test]
fn single_node_registry_survives_kill_and_shutdown() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    write_every_command_type(&cluster);
    let before = applications(addr);
    cluster.nodes[0].restart();
    assert_eq!(applications(addr), before, "after kill -9");
    cluster.nodes[0].terminate();
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    assert_eq!(applications(addr), before, "after SIGTERM");
}

#[test]
fn registry_survives_rolling_and_full_restart() {
    let mut cluster = Cluster::start(3);
    write_every_command_type(&cluster);
    cluster.assert_states_equal();
    let before = applications(cluster.addrs()[0]);
    for index in 0..cluster.nodes.len() {
        cluster.nodes[index].restart();
        cluster.assert_states_equal();
        assert_eq!(applications(cluster.addrs()[index]), before, "after restarting node {}", index + 1);
    }
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.nodes.iter_mut().for_each(|node| node.wait_ready());
    cluster.assert_states_equal();
    for addr in cluster.addrs() {
        assert_eq!(applications(addr), before, "at {addr} after restarting all nodes");
    }
}

/// Writes every kind of command to the log: register, renew, override and deregister.
fn write_every_command_type(cluster: &Cluster) {
    for (number, addr) in cluster.addrs().iter().cycle().take(12).enumerate() {
        let document = Document::new(&format!("RESTART-{}", number % 3), &format!("i-{number}"));
        let changes = [
            (204, document.register()),
            (200, document.renew()),
            (200, Request::put(&format!("{}/metadata?zone=z{number}", document.path()))),
            (200, Request::put(&format!("{}/status?value=OUT_OF_SERVICE", document.path()))),
        ];
        for (status, change) in changes {
            assert_eq!(change.expect_available(*addr).status, status, "{change:?}");
        }
        if number % 4 == 0 {
            assert_eq!(document.cancel().expect_available(*addr).status, 200);
        }
    }
}

#[test]
fn leader_logs_peer_disconnect_and_reconnect() {
    let mut cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.nodes[follower].kill();
    cluster.nodes[leader].wait_for_log("peer is unreachable");
    cluster.nodes[follower].start();
    cluster.nodes[leader].wait_for_log("peer is reachable again");
}

#[test]
fn leader_transfers_leadership_before_clean_exit() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let document = Document::new("STOP", "i-1");
    assert_eq!(document.register().expect_available(cluster.addrs()[leader]).status, 204);

    let status = cluster.nodes[leader].terminate();
    assert_eq!(status.code(), Some(0), "{status}");

    let next = cluster.leader();
    assert_ne!(next, leader);
    let addr = cluster.addrs()[next];
    assert_eq!(document.renew().expect_available(addr).status, 200);

    cluster.nodes[leader].start();
    cluster.nodes[leader].wait_ready();
    cluster.assert_states_equal();
    assert_eq!(document.read().expect(cluster.addrs()[leader]).status, 200);
}

#[test]
fn single_node_exits_cleanly() {
    let mut cluster = Cluster::start(1);
    let status = cluster.nodes[0].terminate();
    assert_eq!(status.code(), Some(0), "{status}");
}

#[test]
fn frozen_leader_catches_up_after_resume() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    cluster.nodes[leader].pause();
    let addrs = cluster.addrs();
    let other = addrs[(leader + 1) % addrs.len()];
    let document = Document::new("PAUSE", "i-1");
    document.register().retry_until(other, &[204]);
    cluster.nodes[leader].resume();
    cluster.assert_states_equal();
    assert_eq!(document.read().expect(addrs[leader]).status, 200);
}
